// MessagePack, the format of bodies and of encrypted values. Unlike JSON, it keeps bytes and
// integers of 64 bits. Each value gets its shortest form, as in Python, so that equal values that
// are encrypted deterministically look equal.

export type Plain = null | boolean | number | bigint | string | Uint8Array | Plain[] | Members;
export type Members = { [key: string]: Plain };
export type Bytes = ReturnType<typeof Uint8Array.of>;

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const SHORT_TEXT_MAX = 64; // Up to this length, a loop copies ASCII faster than the two above.

export function isMembers(value: unknown): value is Members {
	return Object.prototype.toString.call(value) === "[object Object]";
}

/** Unlike an assignment, this keeps a key named `__proto__`. */
export function put(members: Members, key: string, value: Plain): void {
	if (key !== "__proto__") members[key] = value;
	else Object.defineProperties(members, Object.getOwnPropertyDescriptors({ [key]: value }));
}

/** With `sorts`, the keys of objects are written in the order of their code points. */
export function pack(value: Plain, { sorts = false } = {}): Bytes {
	const writer = new Writer(sorts);
	writer.value(value);
	return writer.bytes.slice(0, writer.size);
}

/** The array of up to 65,535 items that are packed already. */
export function packedArray(items: Uint8Array[]): Bytes {
	const bytes = new Uint8Array(items.reduce((size, item) => size + item.length, 3));
	bytes.set([0xdc, items.length >> 8, items.length & 0xff]);
	let at = 3;
	for (const item of items) {
		bytes.set(item, at);
		at += item.length;
	}
	return bytes;
}

/** An integer that a number cannot hold exactly becomes a bigint. */
export function unpack(bytes: Uint8Array): Plain {
	return new Reader(bytes).value();
}

class Writer {
	bytes = new Uint8Array(256);
	size = 0;
	#view = new DataView(this.bytes.buffer);
	#sorts: boolean;

	constructor(sorts: boolean) {
		this.#sorts = sorts;
	}

	value(value: Plain): void {
		if (value === null) this.#head(0xc0);
		else if (typeof value === "boolean") this.#head(value ? 0xc3 : 0xc2);
		else if (typeof value === "bigint") this.#integer(value);
		else if (typeof value === "number") this.#number(value);
		else if (typeof value === "string") this.#text(value);
		else if (value instanceof Uint8Array) this.#content(value);
		else if (Array.isArray(value)) {
			this.#count(0x90, 0xdc, value.length);
			for (const item of value) this.value(item);
		} else this.#members(value);
	}

	#members(members: Members): void {
		const keys = Object.keys(members);
		if (this.#sorts) keys.sort((one, other) => compare(encoder.encode(one), encoder.encode(other)));
		this.#count(0x80, 0xde, keys.length);
		for (const key of keys) {
			this.#text(key);
			this.value(members[key] as Plain);
		}
	}

	#number(value: number): void {
		if (Number.isSafeInteger(value) && !Object.is(value, -0)) this.#integer(BigInt(value));
		else {
			this.#head(0xcb, 8);
			this.#view.setFloat64(this.size - 8, value);
		}
	}

	#integer(value: bigint): void {
		if (value >= -32 && value < 128) {
			this.#head(Number(value) & 0xff);
			return;
		}
		const cut = value < 0 ? BigInt.asIntN : BigInt.asUintN;
		const power = [8, 16, 32, 64].findIndex((bits) => cut(bits, value) === value);
		this.#head((value < 0 ? 0xd0 : 0xcc) + power, 1 << power, value);
	}

	#text(text: string): void {
		const isShort = text.length <= SHORT_TEXT_MAX && /^[ -~]*$/.test(text);
		const encoded = isShort ? undefined : encoder.encode(text);
		const { length } = encoded ?? text;
		if (length < 32) this.#head(0xa0 + length, length);
		else this.#reserve(0xd9, length);
		const start = this.size - length;
		if (encoded !== undefined) this.bytes.set(encoded, start);
		else for (let at = 0; at < length; at++) this.bytes[start + at] = text.charCodeAt(at);
	}

	#content(content: Uint8Array): void {
		this.#reserve(0xc4, content.length);
		this.bytes.set(content, this.size - content.length);
	}

	#reserve(first: number, length: number): void {
		const power = length < 0x100 ? 0 : length < 0x10000 ? 1 : 2;
		this.#head(first + power, 1 << power, BigInt(length));
		this.#grow(length);
	}

	#count(short: number, long: number, count: number): void {
		if (count < 16) this.#head(short + count);
		else if (count < 0x10000) this.#head(long, 2, BigInt(count));
		else this.#head(long + 1, 4, BigInt(count));
	}

	/** Write a type's byte, and then `width` bytes with `number`. */
	#head(type: number, width = 0, number = 0n): void {
		this.#grow(1 + width);
		this.bytes[this.size - width - 1] = type;
		for (let at = 1, rest = number; at <= width && rest !== 0n; at++, rest >>= 8n) {
			this.bytes[this.size - at] = Number(rest & 0xffn);
		}
	}

	#grow(count: number): void {
		this.size += count;
		if (this.size <= this.bytes.length) return;
		const larger = new Uint8Array(2 * this.size);
		larger.set(this.bytes);
		this.bytes = larger;
		this.#view = new DataView(larger.buffer);
	}
}

function compare(one: Uint8Array, other: Uint8Array): number {
	const at = one.findIndex((byte, index) => byte !== other[index]);
	return at < 0 ? one.length - other.length : (one[at] ?? 0) - (other[at] ?? -1);
}

class Reader {
	#bytes: Uint8Array;
	#view: DataView;
	#at = 0;

	constructor(bytes: Uint8Array) {
		this.#bytes = bytes;
		this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
	}

	value(): Plain {
		const type = this.#view.getUint8(this.#skip(1));
		if (type < 0x80) return type;
		if (type < 0x90) return this.#members(type - 0x80);
		if (type < 0xa0) return this.#items(type - 0x90);
		if (type < 0xc0) return this.#text(type - 0xa0);
		if (type >= 0xe0) return type - 0x100;
		if (type >= 0xde) return this.#members(this.#length(type - 0xdd));
		if (type >= 0xdc) return this.#items(this.#length(type - 0xdb));
		if (type >= 0xd9) return this.#text(this.#length(type - 0xd9));
		if (type >= 0xcc && type <= 0xd3) return this.#integer(type);
		if (type >= 0xc4 && type <= 0xc6) return this.#take(this.#length(type - 0xc4)).slice();
		if (type === 0xca) return this.#view.getFloat32(this.#skip(4));
		if (type === 0xcb) return this.#view.getFloat64(this.#skip(8));
		if (type === 0xc2 || type === 0xc3) return type === 0xc3;
		if (type === 0xc0) return null;
		throw new RangeError(`unknown type ${type} in MessagePack`);
	}

	#text(length: number): string {
		const start = this.#skip(length);
		const codes: number[] = [];
		for (let at = start; length <= SHORT_TEXT_MAX && at < this.#at; at++) {
			const code = this.#bytes[at] as number;
			if (code >= 0x80) break;
			codes.push(code);
		}
		if (codes.length === length) return String.fromCharCode(...codes);
		return decoder.decode(this.#bytes.subarray(start, this.#at));
	}

	#integer(type: number): number | bigint {
		if (type < 0xcf) return this.#length(type & 3);
		const width = 1 << (type & 3);
		const bits = this.#take(width).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
		const value = type >= 0xd0 ? BigInt.asIntN(8 * width, bits) : bits;
		return Number.isSafeInteger(Number(value)) ? Number(value) : value;
	}

	#items(count: number): Plain[] {
		const items: Plain[] = [];
		while (items.length < count) items.push(this.value());
		return items;
	}

	#members(count: number): Members {
		const members: Members = {};
		for (let left = count; left > 0; left--) put(members, this.value() as string, this.value());
		return members;
	}

	#length(power: number): number {
		const at = this.#skip(1 << power);
		if (power === 0) return this.#view.getUint8(at);
		return power === 1 ? this.#view.getUint16(at) : this.#view.getUint32(at);
	}

	#take(count: number): Uint8Array {
		return this.#bytes.subarray(this.#skip(count), this.#at);
	}

	#skip(count: number): number {
		this.#at += count;
		if (this.#at > this.#bytes.length) throw new RangeError("MessagePack ends early");
		return this.#at - count;
	}
}
