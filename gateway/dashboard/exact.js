// Parse JSON without changing a user's numbers. JavaScript rounds 9007199254740993, and turns 1.0
// into 1. Such numbers become raw JSON here, which `JSON.stringify` writes as it was.

// Finds a number with 16 digits or more, with `.0`, or with an exponent.
const MAY_CHANGE = /[:,[]\s*-?(\d{16}|\d+\.0\b|[\d.]+e)/i;
// The fields of responses that have a user's values.
const VALUES = /^(data|result|value|progress|last_progress|checkpoint|attributes)$/;

/** A reviver for `JSON.parse`. Browsers without raw JSON pass no `context`. */
const keeping = (_, value, context) =>
	typeof value === "number" && context && context.source !== String(value)
		? JSON.rawJSON(context.source)
		: value;

/** A number to calculate with. Any other value stays as it is. */
export const rounded = (value) => (JSON.isRawJSON?.(value) ? Number(value.rawJSON) : value);

/** A user's value with indentation, if this browser can do that exactly. */
export const indented = (text) =>
	JSON.rawJSON ? JSON.stringify(JSON.parse(text, keeping), null, 2) : text;

/** Parse a user's value. */
export const parseExactly = (text) => JSON.parse(text, keeping);

/** Parse a response of the node. Numbers stay exact only in the fields that match `VALUES`. */
export const parsed = (text) =>
	MAY_CHANGE.test(text) ? withOwnNumbers(JSON.parse(text, keeping)) : JSON.parse(text);

/** Turn raw JSON back into numbers, in place, except within a user's values. */
function withOwnNumbers(value) {
	if (value === null || typeof value !== "object" || JSON.isRawJSON?.(value)) return rounded(value);
	for (const name of Object.keys(value))
		if (!VALUES.test(name)) value[name] = withOwnNumbers(value[name]);
	return value;
}
