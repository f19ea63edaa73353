// Reads the values that Python has stored, as a client and a worker do, and writes them again.
// It prints each as the source of a literal, and in the form that the cluster would get.

import { readFileSync } from "node:fs";

const inPackage = (name: string) => import(new URL(name, import.meta.resolve("quorate")).href);
const { converted } = await inPackage("values.js");
const { pack, unpack } = await inPackage("msgpack.js");
const { tasks, definitions, values } = unpack(new Uint8Array(readFileSync("samples.msgpack")));

function literal(value: unknown): string {
	if (typeof value === "bigint") return `${value}n`;
	if (value instanceof Uint8Array) return `Uint8Array.of(${value})`;
	if (Array.isArray(value)) return `[${value.map(literal)}]`;
	if (typeof value !== "object" || value === null) return JSON.stringify(value);
	return `{${Object.entries(value).map(([key, item]) => `${literal(key)}: ${literal(item)}`)}}`;
}

for (const [name, kind, stored] of values) {
	const convert = (value: unknown, isSent: boolean) =>
		converted(value, tasks[name][kind].schema, kind, { definitions, isSent });
	try {
		const read = convert(stored, false);
		console.log(JSON.stringify({ literal: literal(read), sent: [...pack(convert(read, true))] }));
	} catch (error) {
		console.log(JSON.stringify({ error: String(error) }));
	}
}
