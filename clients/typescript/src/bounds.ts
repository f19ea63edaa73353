// The rules of a schema beyond types, as pydantic's `Field` declares them.

import type { Plain } from "./msgpack.js";

/** A limit is text if a number cannot hold it exactly. */
type Limit = number | string;

export interface Bounds {
	gt?: Limit;
	ge?: Limit;
	lt?: Limit;
	le?: Limit;
	multipleOf?: Limit;
	decimalPlaces?: number;
	maxDigits?: number;
	minLength?: number;
	maxLength?: number;
	pattern?: string;
	hasOffset?: boolean;
}

const SHIFT_MAX = 1_000; // An exponent may be too large to write its zeros out.

/** What a value of the right type must be instead, if it breaks a bound. */
export function brokenBound(value: Plain, bounds: Bounds): string | undefined {
	const { gt, ge, lt, le, multipleOf, minLength, maxLength, pattern, hasOffset } = bounds;
	const text = typeof value === "object" ? "" : String(value);
	if (gt !== undefined && excess(text, gt) <= 0) return `greater than ${gt}`;
	if (ge !== undefined && excess(text, ge) < 0) return `at least ${ge}`;
	if (lt !== undefined && excess(text, lt) >= 0) return `less than ${lt}`;
	if (le !== undefined && excess(text, le) > 0) return `at most ${le}`;
	if (multipleOf) {
		const [own, step] = aligned(text, multipleOf);
		if (own % step !== 0n) return `a multiple of ${multipleOf}`;
	}
	if (minLength && lengthOf(value) < minLength) return `of length ${minLength} or more`;
	if (maxLength !== undefined && lengthOf(value) > maxLength)
		return `of length ${maxLength} or less`;
	if (pattern !== undefined && !mayMatch(text, pattern)) return `text that matches ${pattern}`;
	if (hasOffset !== undefined && hasOffset !== /:.*[Z+-]/i.test(text)) {
		return hasOffset
			? 'a time with an offset, such as "2030-01-31T12:00:00Z"'
			: 'a string without an offset, such as "2030-01-31T12:00:00"';
	}
	return (bounds.decimalPlaces ?? bounds.maxDigits) === undefined
		? undefined
		: brokenDigits(text, bounds);
}

function brokenDigits(text: string, { decimalPlaces, maxDigits = Infinity }: Bounds) {
	const { digits, exponent } = decimal(text);
	const places = Math.max(0, -exponent);
	if (places > (decimalPlaces ?? maxDigits)) {
		return `a number with at most ${decimalPlaces ?? maxDigits} decimal places`;
	}
	const most = maxDigits - (decimalPlaces ?? places);
	if (digits.length + exponent <= most) return undefined;
	return `a number with at most ${most} digits before the point`;
}

/** Its sign says whether the number is above or below the limit. */
function excess(text: string, limit: Limit): number | bigint {
	const rough = Number(text) - Number(limit);
	if (rough !== 0) return rough;
	const [own, other] = aligned(text, limit);
	return own - other;
}

/** Both numbers as integers of the same unit. */
function aligned(text: string, limit: Limit): [bigint, bigint] {
	const both = [decimal(text), decimal(String(limit))];
	const unit = Math.min(...both.map((each) => each.exponent));
	return both.map(({ sign, digits, exponent }) =>
		BigInt(`${sign}0${digits}${"0".repeat(Math.min(exponent - unit, SHIFT_MAX))}`),
	) as [bigint, bigint];
}

/** The digits have no zeros at either end. */
function decimal(text: string) {
	const [, sign = "", whole = "", fraction = "", power = 0] =
		/^([+-]?)(\d*)\.?(\d*)(?:e(.+))?$/i.exec(text) ?? [];
	const all = (whole + fraction).replace(/^0+/, "");
	const digits = /^\d*[1-9]/.exec(all)?.[0] ?? "";
	const exponent = digits ? Number(power) - fraction.length + all.length - digits.length : 0;
	return { sign, digits, exponent };
}

function lengthOf(value: Plain): number {
	if (typeof value === "string") return [...value].length;
	return value instanceof Uint8Array ? value.length : Object.keys(value ?? {}).length;
}

/** Pydantic's patterns have more syntax, and their classes such as `\w` cover all of Unicode. */
function mayMatch(text: string, pattern: string): boolean {
	if (/\\[wdb]/i.test(pattern) && /\P{ASCII}/u.test(text)) return true;
	try {
		return new RegExp(pattern, "u").test(text);
	} catch {
		return true;
	}
}
