// Masks the worker's own tokens and encryption keys in what it stores or logs.

import { Buffer } from "node:buffer";
import { type Places, placesAt } from "./encryption.js";
import { isMembers, type Plain } from "./msgpack.js";

const CHARACTERS_MIN = 24; // No node accepts a shorter token, which could occur in data by chance.
const TOKENS_MAX = 8; // A function may renew the token again and again.
// As Node.js, Bun and Deno quote it. A key that was read from a file may have several lines.
const REFUSED_HEADER =
	/(Headers\.\w+: "|has invalid value: '|Invalid header value: ")[\s\S]*?(" is an invalid header|['"]$)/gm;

export class OwnSecrets {
	#keys: string[];
	#tokens: string[] = [];
	#all: string[];

	constructor(encryptionKeys: string) {
		this.#all = this.#keys = encryptionKeys.match(/[0-9a-fA-F]{64}/g) ?? [];
	}

	addToken(token: string | undefined): void {
		if (token === undefined || token.length < CHARACTERS_MIN || this.#all.includes(token)) return;
		this.#tokens = [token, ...this.#tokens].slice(0, TOKENS_MAX);
		this.#all = [...this.#keys, ...this.#tokens];
	}

	/** An error's text, without these secrets, and without a header that `fetch` has refused. */
	masked(text: string): string {
		return this.#overwritten(text).replace(REFUSED_HEADER, "$1***$2");
	}

	#overwritten(text: string): string {
		return this.#all.reduce((rest, each) => rest.replaceAll(each, "*".repeat(each.length)), text);
	}

	/** The parts that will be encrypted stay as they are. */
	maskedValue(value: Plain, encrypted: Places): Plain {
		if (encrypted === true || this.#all.length === 0) return value;
		if (typeof value === "string") return this.#overwritten(value);
		if (value instanceof Uint8Array) {
			const text = Buffer.from(value).toString("latin1");
			const masked = this.#overwritten(text);
			return masked === text ? value : new Uint8Array(Buffer.from(masked, "latin1"));
		}
		const inner = (item: Plain, key: string | number) =>
			this.maskedValue(item, placesAt(encrypted, key));
		if (Array.isArray(value)) return value.map(inner);
		if (!isMembers(value)) return value;
		const entries = Object.entries(value);
		return Object.fromEntries(
			entries.map(([key, item]) => [this.#overwritten(key), inner(item, key)]),
		);
	}
}
