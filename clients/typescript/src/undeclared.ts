// Fields that an object's class does not declare. In a union, they may show that the object is a
// faulty one of another class. quorate/conversion/union_members.py has that rule for Python.

import type { Schema } from "./values.js";

type Fields = Record<string, unknown>;
type Definitions = Record<string, Schema>;

/** A part of a value, with the way to it. */
export interface Located {
	value: unknown;
	within?: { parent: Located; key: string | number };
	placeOf(key: string): string;
}

/** An object that fits a class, apart from undeclared fields. */
export interface Surplus {
	part: Located;
	schema: Schema;
	keys: string[];
	/** Whether Python's class expects such keys. */
	isExpected: boolean;
	/** These are not sent. */
	getters: string[];
	/** A required field that has got its default. */
	lacking: string | undefined;
}

const WARNINGS_MAX = 20; // For each class.
const warned = new WeakMap<object, Set<string>>();

/** For the fields that are still sent: those of a result or a signal, and expected ones. */
export function warnOf({ part, schema, keys }: Surplus): void {
	for (const key of keys) {
		warnOnce(
			schema,
			key,
			`${part.placeOf(key)} is not declared, so the cluster stores it, but Python ` +
				"drops it. Declare it, or leave it out",
		);
	}
}

export function warnOnce(owner: object, key: string, message: string): void {
	const known = warned.get(owner) ?? new Set();
	if (known.has(key) || known.size >= WARNINGS_MAX) return;
	warned.set(owner, known.add(key));
	console.warn(`quorate: ${message}`);
}

export function gettersOf(given: object): string[] {
	const parent = Object.getPrototypeOf(given);
	if (parent === null || Object.getPrototypeOf(parent) === null) return [];
	const own = Object.entries(Object.getOwnPropertyDescriptors(parent));
	return [...own.filter(([, each]) => each.get).map(([key]) => key), ...gettersOf(parent)];
}

/** Another option of the union at `root` than the one that fits best. */
export class Rival {
	constructor(
		readonly option: Schema,
		readonly root: Located,
		readonly definitions: Definitions,
	) {}

	/** Why the object may be of another class, if it may. */
	doubt({ part, schema, keys, getters, lacking }: Surplus, mayBeMisspelt: boolean) {
		const given = part.value as Fields;
		const has = (key: string) => given[key] !== undefined;
		const used = Object.keys(schema.properties ?? {}).filter(has);
		const tags = used.filter((key) => this.#choices(schema, key));
		for (const other of this.#at(part)) {
			if (!other.properties || other === schema || this.#excludes(other, given, tags)) continue;
			const fields = Object.keys(other.properties);
			const covers = used.every((key) => fields.includes(key));
			const lost = [...keys, ...getters].find((key) => fields.includes(key) && has(key));
			if (lost !== undefined && (covers || (other.required ?? []).every(has))) {
				return { reason: `${part.placeOf(lost)} belongs to another type of its union`, lost };
			}
			if (keys[0] === undefined) continue;
			const unknown = `${part.placeOf(keys[0])} is unknown, and`;
			const omitted = fields.find((key) => !(key in given) && !schema.properties?.[key]);
			if (mayBeMisspelt && covers && omitted !== undefined) {
				return { reason: `${unknown} may be a misspelling of the omitted '${omitted}'` };
			}
			if (lacking !== undefined) {
				return {
					reason: `${unknown} '${lacking}' is missing: the generated file may be out of date`,
				};
			}
		}
		return undefined;
	}

	/** The schemas that this option has for a part. */
	#at(part: Located): Schema[] {
		if (part === this.root || !part.within) return this.#resolved(this.option);
		const { parent, key } = part.within;
		const given = parent.value as Fields;
		const inner = this.#at(parent).flatMap((outer) => {
			if (typeof key === "number") return this.#resolved(outer.prefixItems?.[key] ?? outer.items);
			if (outer.required?.some((name) => given[name] === undefined)) return [];
			if (this.#excludes(outer, given, Object.keys(outer.properties ?? {}))) return [];
			return this.#resolved(outer.properties?.[key] ?? outer.additionalProperties);
		});
		return [...new Set(inner)];
	}

	#excludes(schema: Schema, given: Fields, tags: string[]): boolean {
		return tags.some(
			(key) =>
				given[key] !== undefined && this.#choices(schema, key)?.includes(given[key]) === false,
		);
	}

	#choices(schema: Schema, key: string): unknown[] | undefined {
		const options = this.#resolved(schema.properties?.[key]);
		return options.length === 1 ? options[0]?.enum : undefined;
	}

	#resolved(schema: Schema | boolean | undefined): Schema[] {
		if (typeof schema !== "object") return [];
		if (schema.$ref !== undefined) return this.#resolved(this.definitions[schema.$ref]);
		return schema.anyOf?.flatMap((each) => this.#resolved(each)) ?? [schema];
	}
}
