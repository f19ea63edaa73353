// Encrypted values, in the format of docs/reference/encryption.md. No message shows a key.

import { EncryptionError } from "./errors.js";
import { type Bytes, isMembers, type Plain, pack, unpack } from "./msgpack.js";

/** Where a value is encrypted: as a whole, nowhere, or in some of its parts. */
export type Places =
	| boolean
	| { items?: Places; values?: Places; members?: Record<string, Places> };

/** With `same` and `sorted`, equal values give equal bytes; with `sorted`, in any order of keys. */
export type Method = "random" | "same" | "sorted";

interface Key {
	gcm: CryptoKey;
	mac: CryptoKey;
	counter: CryptoKey;
}

const TAG = "$encrypted";
const VARIABLE = "QUORATE_ENCRYPTION_KEYS";
const BLOCK = 16;
const NONCE = 12;

export class Keys {
	#secrets = new Map<string, string>();
	#keys = new Map<string, Promise<Key>>();

	constructor(text: string) {
		for (const [at, written] of (text.match(/[^,\s]+/g) ?? []).entries()) {
			const [, id, secret] = /^([0-9a-z]{1,8}):([0-9a-fA-F]{64})$/.exec(written) ?? [];
			if (id === undefined || secret === undefined) {
				throw new EncryptionError(
					`encryption key ${at + 1} must be an id of up to 8 small letters or digits, a colon ` +
						"and 64 hexadecimal digits: `quorate encryption-key` prints one",
				);
			}
			if ((this.#secrets.get(id) ?? secret) !== secret) {
				throw new EncryptionError(`there are two encryption keys with the id '${id}'`);
			}
			this.#secrets.set(id, secret);
		}
	}

	get isEmpty(): boolean {
		return this.#secrets.size === 0;
	}

	/** The id of the key that encrypts. It throws if there is none. */
	first(): string {
		for (const id of this.#secrets.keys()) return id;
		throw new EncryptionError(`an encrypted value needs a key, but ${VARIABLE} is not set`);
	}

	/** Encrypt the `places` of a value. A part that they do not describe is encrypted too. */
	async encrypt(value: Plain, places: Places = false, method: Method = "random"): Promise<Plain> {
		if (places === true) return { [TAG]: await this.#seal(value, method) };
		if (places === false || value === null) return value;
		if (isWhole(value, places)) return this.encrypt(value, true, method);
		const inner = (item: Plain, key: string | number) =>
			this.encrypt(item, placesAt(places, key), method);
		if (Array.isArray(value)) return Promise.all(value.map(inner));
		return mapMembers(value as Record<string, Plain>, inner);
	}

	/** Decrypt all encrypted values in `value`, at any depth. */
	async decrypt(value: Plain): Promise<Plain> {
		if (!hasEncrypted(value)) return value;
		if (isEnvelope(value)) return this.#open(String(value[TAG]));
		if (Array.isArray(value)) return Promise.all(value.map((item) => this.decrypt(item)));
		return mapMembers(value as Record<string, Plain>, (item) => this.decrypt(item));
	}

	async #seal(value: Plain, method: Method): Promise<string> {
		if (method === "sorted" && this.#secrets.size > 1) {
			throw new EncryptionError(
				"unique tasks and debouncing cannot compare encrypted arguments while there are several " +
					"encryption keys, because each key encrypts them differently: give a unique_key that " +
					"is no secret, such as the id of a record",
			);
		}
		const id = this.first();
		const clear = pack(value, { sorts: method === "sorted" });
		const key = await this.#key(id);
		if (method !== "random") {
			const iv = await syntheticIv(key, clear);
			return `siv:${id}:${toBase64(joined(iv, await withCounter(key, iv, clear)))}`;
		}
		const iv = crypto.getRandomValues(new Uint8Array(NONCE));
		return `gcm:${id}:${toBase64(joined(iv, await run({ name: "AES-GCM", iv }, key.gcm, clear)))}`;
	}

	async #open(text: string): Promise<Plain> {
		const [, method, id, encoded] = /^(gcm|siv):([0-9a-z]{1,8}):(.*)$/.exec(text) ?? [];
		if (id === undefined || encoded === undefined) {
			throw new EncryptionError(`${TAG} must be gcm:ID:BASE64 or siv:ID:BASE64`);
		}
		const key = await this.#key(id);
		try {
			const body = fromBase64(encoded);
			return unpack(await (method === "gcm" ? openGcm(key, body) : openSiv(key, body)));
		} catch {
			throw new EncryptionError(
				`the key '${id}' cannot decrypt the value: the value was changed, or its writer has ` +
					"another key with this id",
			);
		}
	}

	#key(id: string): Promise<Key> {
		const secret = this.#secrets.get(id);
		if (secret === undefined) {
			throw new EncryptionError(`the key '${id}' is needed, but ${VARIABLE} lacks it`);
		}
		const key = this.#keys.get(id) ?? derived(secret);
		this.#keys.set(id, key);
		return key;
	}
}

/** Whether a value is encrypted as a whole, with its keys. */
export function isWhole(value: unknown, places: Places): boolean {
	if (typeof places === "boolean") return places;
	if (Array.isArray(value)) return places.items === undefined;
	return !isMembers(value) || (places.members ?? places.values) === undefined;
}

/** The places within an item or a member. */
export function placesAt(places: Places, key: string | number): Places {
	if (typeof places === "boolean") return places;
	const { items = true, values = true, members } = places;
	if (typeof key === "number") return items;
	return members === undefined ? values : !Object.hasOwn(members, key) || (members[key] as Places);
}

export function hasEncrypted(value: Plain): boolean {
	if (Array.isArray(value)) return value.some(hasEncrypted);
	return isMembers(value) && (Object.values(value).some(hasEncrypted) || isEnvelope(value));
}

export function isEnvelope(value: Plain): value is { [TAG]: Plain } {
	return isMembers(value) && Object.hasOwn(value, TAG) && Object.keys(value).length === 1;
}

async function mapMembers(
	members: Record<string, Plain>,
	change: (item: Plain, key: string) => Promise<Plain>,
): Promise<Plain> {
	const entries = Object.entries(members).map(async ([key, item]) => [
		key,
		await change(item, key),
	]);
	return Object.fromEntries(await Promise.all(entries));
}

async function derived(hexadecimal: string): Promise<Key> {
	const { subtle } = crypto;
	const secret = Uint8Array.from(hexadecimal.match(/../g) ?? [], (two) => Number(`0x${two}`));
	const hmac = async (hash: string, text: string) => {
		const key = await subtle.importKey("raw", secret, { name: "HMAC", hash }, false, ["sign"]);
		return subtle.sign("HMAC", key, new TextEncoder().encode(text));
	};
	const aes = (name: string, key: ArrayBuffer) =>
		subtle.importKey("raw", key, name, false, ["encrypt", "decrypt"]);
	const siv = await hmac("SHA-512", "quorate-siv");
	return {
		gcm: await aes("AES-GCM", await hmac("SHA-256", "quorate-gcm")),
		mac: await aes("AES-CBC", siv.slice(0, 32)),
		counter: await aes("AES-CTR", siv.slice(32)),
	};
}

async function openGcm(key: Key, body: Bytes): Promise<Bytes> {
	const cipher = { name: "AES-GCM", iv: body.slice(0, NONCE) };
	return new Uint8Array(await crypto.subtle.decrypt(cipher, key.gcm, body.slice(NONCE)));
}

// Web Crypto has no AES-SIV, so the following functions build it from AES-CBC and AES-CTR.

async function openSiv(key: Key, body: Bytes): Promise<Bytes> {
	const iv = body.slice(0, BLOCK);
	const clear = await withCounter(key, iv, body.slice(BLOCK));
	const difference = xorEnd(await syntheticIv(key, clear), iv).reduce((all, byte) => all | byte);
	if (difference !== 0) throw new RangeError("the synthetic IV differs");
	return clear;
}

/** S2V of RFC 5297, §2.4, without associated data. */
async function syntheticIv(key: Key, clear: Bytes): Promise<Bytes> {
	const first = await cmac(key, new Uint8Array(BLOCK));
	const isShort = clear.length < BLOCK;
	return cmac(key, isShort ? xorEnd(padded(clear), doubled(first)) : xorEnd(clear, first));
}

/** RFC 5297, §2.5. */
function withCounter(key: Key, iv: Bytes, content: Bytes): Promise<Bytes> {
	const counter = iv.map((byte, at) => (at === 8 || at === 12 ? byte & 0x7f : byte));
	return run({ name: "AES-CTR", counter, length: 128 }, key.counter, content);
}

/** RFC 4493, for a message that is not empty. */
async function cmac(key: Key, message: Bytes): Promise<Bytes> {
	const lastBlock = async (blocks: Bytes) => {
		const chained = await run({ name: "AES-CBC", iv: new Uint8Array(BLOCK) }, key.mac, blocks);
		return chained.slice(blocks.length - BLOCK, blocks.length);
	};
	const subkey = doubled(await lastBlock(new Uint8Array(BLOCK)));
	const isWhole = message.length % BLOCK === 0;
	return lastBlock(isWhole ? xorEnd(message, subkey) : xorEnd(padded(message), doubled(subkey)));
}

function doubled(block: Bytes): Bytes {
	const carry = ((block[0] ?? 0) >> 7) * 0x87;
	return block.map((byte, at) => (byte << 1) ^ (at < 15 ? (block[at + 1] ?? 0) >> 7 : carry));
}

function padded(message: Bytes): Bytes {
	const padding = new Uint8Array(BLOCK - (message.length % BLOCK));
	return joined(message, padding.fill(0x80, 0, 1));
}

function xorEnd(message: Bytes, block: Bytes): Bytes {
	const end = message.slice(-BLOCK).map((byte, at) => byte ^ (block[at] ?? 0));
	return joined(message.slice(0, -BLOCK), end);
}

async function run(
	cipher: AesGcmParams | AesCtrParams | AesCbcParams,
	key: CryptoKey,
	content: Bytes,
): Promise<Bytes> {
	return new Uint8Array(await crypto.subtle.encrypt(cipher, key, content));
}

function joined(first: Bytes, second: Bytes): Bytes {
	const both = new Uint8Array(first.length + second.length);
	both.set(first);
	both.set(second, first.length);
	return both;
}

function toBase64(bytes: Bytes): string {
	let text = "";
	for (let at = 0; at < bytes.length; at += 4096) {
		text += String.fromCharCode(...bytes.subarray(at, at + 4096));
	}
	return btoa(text);
}

export function fromBase64(encoded: string): Bytes {
	const text = atob(encoded);
	return new Uint8Array(text.length).map((_, at) => text.charCodeAt(at));
}
