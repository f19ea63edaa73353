// Checking and packing values. The tests that need Python or a cluster are in tests/typescript.

import assert from "node:assert/strict";
import { test } from "node:test";
import { pack, unpack } from "../dist/msgpack.js";
import { checkOptions } from "../dist/sizes.js";
import { converted } from "../dist/values.js";

const record = (properties) => ({ type: "object", properties, required: Object.keys(properties) });
const paid = record({ paid: { type: "boolean", default: true } });
const declined = record({ reason: { type: "string" }, code: { type: "integer", default: 0 } });
const payment = { anyOf: [paid, declined] };

function read(value, schema, definitions = {}) {
	return converted(value, schema, "result", { definitions, isSent: false });
}

test("an older result gets the defaults of its own class", () => {
	assert.deepEqual(read({ reason: "expired" }, payment), { reason: "expired", code: 0 });
});

test("a newer result keeps its further fields", () => {
	const newer = { reason: "expired", code: 1, bank: "A" };
	assert.deepEqual(read(newer, payment), newer);
});

test("a class that the generated file lacks gets no defaults of another one", () => {
	assert.throws(() => read({ eta: 5 }, payment), /result.eta is unknown, and 'paid' is missing/);
});

test("a result whose class is certain gets its defaults beside an unknown field", () => {
	for (const schema of [paid, ...["null", "string"].map((type) => ({ anyOf: [paid, { type }] }))]) {
		assert.deepEqual(read({ eta: 5 }, schema), { eta: 5, paid: true });
	}
	const anyOf = ["a", "b"].map((tag) => record({ tag: { enum: [tag] }, ...paid.properties }));
	assert.deepEqual(read({ tag: "b", eta: 5 }, { anyOf }), { tag: "b", eta: 5, paid: true });
});

test("a value that could get the defaults of two classes is refused", () => {
	const refunded = record({ refunded: { type: "boolean", default: true } });
	assert.throws(() => read({}, { anyOf: [paid, refunded] }), /tell the types of its union apart/);
});

const full = record({ charge: { type: "string" } });
const refund = { anyOf: [full, record({ ...full.properties, cents: { type: "integer" } })] };

function send(value, schema) {
	return converted(value, schema, "result", { definitions: {}, isSent: true });
}

test("an invalid field of one class is not dropped to fit another class", () => {
	assert.throws(() => send({ charge: "c", cents: 0.5 }, refund), /cents must be an integer/);
});

test("any unknown key that is sent may be a misspelt field of another class", () => {
	for (const key of ["cent", "note"]) {
		const message = `result.${key} is unknown, and may be a misspelling of the omitted 'cents'`;
		assert.throws(() => send({ charge: "c", [key]: 5 }, refund), { message });
	}
});

test("an unknown key in a result that is read is not taken for a misspelling", () => {
	assert.deepEqual(read({ charge: "c", cent: 5 }, refund), { charge: "c", cent: 5 });
});

test("a scalar is converted only if no option has its type", () => {
	const decimal = { type: "string", format: "decimal" };
	assert.equal(read(5, { anyOf: [decimal, { type: "integer" }] }), 5);
	assert.equal(read(5, { anyOf: [decimal, { type: "boolean" }] }), "5");
});

test("a fault deep in a recursive union is named once", () => {
	const inner = { anyOf: [{ $ref: "and" }, { $ref: "or" }] };
	const [and, or] = ["and", "or"].map((op) => record({ inner, op: { enum: [op] } }));
	let filter = 7;
	for (let terms = 0; terms < 60; terms++) filter = { inner: filter, op: "or" };
	const message = `result${".inner".repeat(60)} must be an object, not 7`;
	assert.throws(() => read(filter, inner, { and, or }), { name: "InvalidValue", message });
});

test("values at the limits of each form in MessagePack come back equal", () => {
	const sizes = [0, 15, 16, 31, 32, 64, 65, 127, 128, 255, 256, 65_535, 65_536];
	const values = sizes.map((n) => [n, -n - 1, n * n, "a".repeat(n), `${"a".repeat(n)}ä\n`]);
	values.push([2 ** 32 - 1, 2n ** 64n - 1n, JSON.parse('{ "__proto__": { "a": 1 } }')]);
	assert.deepEqual(unpack(pack(values)), values);
});

test("a value far past the limit is refused before it is converted", () => {
	const rows = new Array(20_000_000).fill({ id: 1_000_000, name: "Ann" });
	for (const value of [rows, { image: new Uint8Array(500_000_000) }]) {
		const send = () => converted(value, {}, "data", { definitions: {}, isSent: true });
		assert.throws(send, /data has more than 83886080 bytes, the limit is 67108864/);
	}
});

test("a huge option is refused with its name and its limit", () => {
	const [key, ids] = ["x".repeat(500_000_000), new Array(2_000_000)];
	assert.throws(() => checkOptions({ key }), /key has 500000000 characters, .* is 255$/);
	assert.throws(() => checkOptions({ depends_on: ids }), /has 2000000 items, .* is 10000$/);
});
