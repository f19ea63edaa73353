// Refuses a value that is far past the limit of a task, before anything converts all of it.
// It is no exact check: a node makes that.

import { InvalidValue } from "./errors.js";

const BYTES_MAX = 64 * 1024 * 1024;
const FAR_BYTES = BYTES_MAX + 16 * 1024 * 1024;
const DEPTH_MAX = 64;
const FAR_LENGTH = 1024 * 1024; // More than any valid option has.

// The most characters or items of an option. `make reference` writes this table.
const LENGTHS: Record<string, number> = {
	type: 255,
	requires: 32,
	idempotency_key: 255,
	key: 255,
	tenant: 128,
	unique_key: 255,
	depends_on: 10000,
};

export function checkOptions(options: Record<string, unknown>): void {
	for (const name in options) {
		const [value, limit] = [options[name], LENGTHS[name]];
		if (!(typeof value === "string" || Array.isArray(value))) continue;
		if (limit === undefined || value.length <= FAR_LENGTH) continue;
		const unit = typeof value === "string" ? "characters" : "items";
		throw new InvalidValue(`${name} has ${value.length} ${unit}, the limit is ${limit}`);
	}
}

export function checkSize(value: unknown, place: string): void {
	// The size is NaN if the value contains itself. The conversion says so.
	if (!(added(0, value, 0) > FAR_BYTES)) return;
	throw new InvalidValue(`${place} has more than ${FAR_BYTES} bytes, the limit is ${BYTES_MAX}`);
}

/** `bytes` plus a lower bound for the packed size of `value`. It stops beyond `FAR_BYTES`. */
function added(bytes: number, value: unknown, depth: number): number {
	if (typeof value === "string" || value instanceof Uint8Array) return bytes + 1 + value.length;
	if (typeof value === "number") {
		return bytes + (!Number.isInteger(value) ? 9 : Math.abs(value) > 65_535 ? 5 : 1);
	}
	if (typeof value !== "object" || value === null || "toJSON" in value) return bytes + 1;
	if (depth > DEPTH_MAX) return Number.NaN;
	let sum = bytes + 1;
	if (Array.isArray(value)) {
		for (let at = 0; at < value.length && sum <= FAR_BYTES; at++) {
			sum = added(sum, value[at], depth + 1);
		}
		return sum;
	}
	for (const key of Object.keys(value)) {
		const part = (value as Record<string, unknown>)[key];
		if (part !== undefined && sum <= FAR_BYTES) sum = added(sum + 1 + key.length, part, depth + 1);
	}
	return sum;
}
