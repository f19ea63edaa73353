// Fields that an object's class does not declare. In a union, they may show that the object is a
// faulty one of another class. quorate/conversion/union_members.py has the rules for Python.
//
// The examples use the union of `Full { charge }` and `Partial { charge, cents }`.

import type { Schema } from "./values.js";
import { warnOnce } from "./warnings.js";

type Fields = Record<string, unknown>;
type Definitions = Record<string, Schema>;

/** A part of a value, and its position in that value. */
export interface Located {
	value: unknown;
	within?: { parent: Located; key: string | number };
	placeOf(key: string): string;
}

/** An object that fits a class, apart from undeclared fields. */
export interface Surplus {
	part: Located;
	schema: Schema;
	/** The object's own keys that the class does not declare. */
	keys: string[];
	/** Whether Python's class expects such keys. */
	isExpected: boolean;
	/** The object's getters that the class does not declare. Unlike `keys`, they are never sent. */
	getters: string[];
	/** The first required field that the object lacks. The class's default is used for it. */
	lacking: string | undefined;
}

/** Why an object may be meant for another class than the one that fits it best. */
export interface Doubt {
	reason: string;
	/** The field of the other class that would be dropped, if the object has one. */
	lost?: string;
}

/** An object, the class that fits it best, and another class that it may be meant for. */
interface Comparison extends Surplus {
	given: Fields;
	other: Schema;
	otherFields: string[];
	/** Whether the other class declares every field of the best class that the object has. */
	isCovered: boolean;
}

/** Warn of undeclared fields that are sent: those of a result or a signal, and expected ones. */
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

/** An option of the union at `root` that was not chosen, because another one fits better. */
export class Rival {
	constructor(
		readonly option: Schema,
		readonly root: Located,
		readonly definitions: Definitions,
	) {}

	/** Why the object may be meant for a class of this option. Undefined if no rule applies. */
	doubt(surplus: Surplus, mayBeMisspelt: boolean): Doubt | undefined {
		const { part, schema } = surplus;
		const given = part.value as Fields;
		const used = Object.keys(schema.properties ?? {}).filter((key) => given[key] !== undefined);
		const tags = used.filter((key) => this.#choices(schema, key));
		for (const other of this.#at(part)) {
			if (!other.properties || other === schema || this.#excludes(other, given, tags)) continue;
			const otherFields = Object.keys(other.properties);
			const isCovered = used.every((key) => otherFields.includes(key));
			const comparison = { ...surplus, given, other, otherFields, isCovered };
			const doubt =
				fieldOfOtherClass(comparison) ??
				(mayBeMisspelt ? misspeltField(comparison) : undefined) ??
				unknownClass(comparison);
			if (doubt !== undefined) return doubt;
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

	/** Whether one of the `tags` has a value that `schema` does not allow. */
	#excludes(schema: Schema, given: Fields, tags: string[]): boolean {
		return tags.some(
			(key) =>
				given[key] !== undefined && this.#choices(schema, key)?.includes(given[key]) === false,
		);
	}

	/** The values that a field may have, if it is a `Literal` or an `Enum`. */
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

/**
 * An undeclared field is a field of the other class, and that class suits the rest of the object:
 * it declares the fields in use, or the object has all that it requires.
 *
 * `{ charge: "c", cents: 0.5 }` fits only `Full`, but is a `Partial` with invalid cents.
 */
function fieldOfOtherClass(comparison: Comparison): Doubt | undefined {
	const { part, keys, getters, given, other, otherFields, isCovered } = comparison;
	const has = (key: string) => given[key] !== undefined;
	const lost = [...keys, ...getters].find((key) => otherFields.includes(key) && has(key));
	if (lost === undefined || !(isCovered || (other.required ?? []).every(has))) return undefined;
	return { reason: `${part.placeOf(lost)} belongs to another type of its union`, lost };
}

/**
 * The object has an unknown key, and omits a field that only the other class declares.
 *
 * `{ charge: "c", cent: 5 }` fits only `Full`, but may be a `Partial` with a misspelt `cents`.
 *
 * This is stricter than Python, which refuses only a key that resembles the omitted field, and
 * otherwise warns. Names are not compared here, so the reason has the first omitted field.
 */
function misspeltField(comparison: Comparison): Doubt | undefined {
	const { part, schema, keys, given, otherFields, isCovered } = comparison;
	const omitted = otherFields.find((key) => !(key in given) && !schema.properties?.[key]);
	if (keys[0] === undefined || !isCovered || omitted === undefined) return undefined;
	const suspicion = `may be a misspelling of the omitted '${omitted}'`;
	return { reason: `${part.placeOf(keys[0])} is unknown, and ${suspicion}` };
}

/**
 * The object has an unknown key, and fits its class only with a default. It may be of a class that
 * was added to the union after the file was generated. Python has no such file, and no such rule.
 *
 * If `charge` has a default, `{ voucher: "v" }` fits `Full`, but is probably of a third class.
 */
function unknownClass({ part, keys, lacking }: Comparison): Doubt | undefined {
	if (keys[0] === undefined || lacking === undefined) return undefined;
	const suspicion = `'${lacking}' is missing: the generated file may be out of date`;
	return { reason: `${part.placeOf(keys[0])} is unknown, and ${suspicion}` };
}
