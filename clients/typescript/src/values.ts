// Checks values against their JSON Schemas, and converts them to and from plain values.
// A value arrives exactly, or an `InvalidValue` says why not. Rules beyond types, such as a minimum
// or a pattern, are left to Python.

import { InvalidValue } from "./errors.js";
import { isMembers, type Plain } from "./msgpack.js";

/** The part of JSON Schema that `quorate codegen` writes into a TypeScript file. */
export interface Schema {
	$ref?: string;
	anyOf?: Schema[];
	enum?: unknown[];
	type?: string;
	format?: string;
	default?: unknown;
	items?: Schema;
	prefixItems?: Schema[];
	minItems?: number;
	properties?: Record<string, Schema>;
	required?: string[];
	additionalProperties?: Schema | boolean;
	propertyNames?: Schema;
}

export interface Setting {
	definitions: Record<string, Schema>;
	/** Whether the value comes from the program, and not from the cluster. */
	isSent: boolean;
	/** Whether messages must not quote the value. */
	isSecret: boolean;
}

const DEPTH_MAX = 63;
const INTEGER_MIN = -(2n ** 63n);
const INTEGER_MAX = 2n ** 64n - 1n;
const SHOWN_CHARACTERS_MAX = 100;
const KINDS: Record<string, string> = {
	null: "null",
	boolean: "a boolean",
	integer: "an integer",
	number: "a number",
	string: "a string",
	array: "an array",
	object: "an object",
};
// Python has microseconds, and would drop further digits.
const FORMATS: Record<string, [RegExp, string]> = {
	"date-time": [
		/^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d{1,6}0*)?)?(Z|[+-]\d\d:?\d\d)?$/,
		'a Date, or a string such as "2030-01-31T12:00:00.000001Z"',
	],
	date: [/^\d{4}-\d\d-\d\d$/, 'a string such as "2030-01-31"'],
	time: [
		/^([01]\d|2[0-3]):[0-5]\d(:[0-5]\d(\.\d{1,6}0*)?)?(Z|[+-]\d\d:?\d\d)?$/,
		'a string such as "12:30:00"',
	],
	duration: [
		/^-?P(?!$)(\d+Y)?(\d+M)?(\d+W)?(\d+D)?(T(?!$)(\d+H)?(\d+M)?(\d+(\.\d{1,6}0*)?S)?)?$/,
		'a duration such as "PT1H30M"',
	],
	integer: [/^-?\d+$/, "an integer"],
	decimal: [/^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i, 'a string such as "9.90"'],
	uuid: [/^[0-9a-f]{8}(-?[0-9a-f]{4}){4}[0-9a-f]{8}$/i, "a UUID"],
};

/** Convert a value that has no declared type. `place` names it in messages. */
export function plain(value: unknown, place: string): Plain {
	return converted(value, {}, place, { definitions: {}, isSent: true, isSecret: false });
}

export function converted(value: unknown, schema: Schema, place: string, setting: Setting): Plain {
	return new Part(value ?? null, place, 0, setting).as(schema);
}

/** A value, or a part of one. */
class Part {
	constructor(
		readonly value: unknown,
		readonly place: string,
		readonly depth: number,
		readonly setting: Setting,
	) {}

	as(schema: Schema): Plain {
		const { value, setting } = this;
		if (schema.$ref !== undefined) return this.as(setting.definitions[schema.$ref] ?? {});
		if (schema.anyOf !== undefined) return this.#asAnyOf(schema.anyOf);
		if (schema.enum?.includes(value) === false) {
			throw this.#misfit(schema.enum.map((each) => JSON.stringify(each)).join(" or "));
		}
		const isOpen = schema.type === undefined;
		if (isOpen && !setting.isSent) return value as Plain;
		if (schema.format === "bytes" || (isOpen && value instanceof Uint8Array)) {
			if (value instanceof Uint8Array) return new Uint8Array(value);
			throw this.#misfit("a Uint8Array");
		}
		if (value instanceof Date) return this.#asDate(value, schema);
		if (hasToJson(value))
			return new Part(value.toJSON(), this.place, this.depth, setting).as(schema);
		return this.#asType(schema.type ?? typeOf(value), schema);
	}

	#asType(type: string, schema: Schema): Plain {
		const { value } = this;
		const found = typeOf(value);
		if (found === "number" && (type === "number" || type === "integer")) {
			return this.#asNumber(value as number | bigint, schema);
		}
		if (found !== type || !(type in KINDS)) {
			const wanted = FORMATS[schema.format ?? ""]?.[1] ?? KINDS[type];
			throw this.#misfit(wanted ?? "a value of JSON, a bigint, a Date or a Uint8Array");
		}
		if (type === "string") return this.#asString(value as string, schema);
		if (type === "array") return this.#asArray([...(value as Iterable<unknown>)], schema);
		if (type === "object") return this.#asObject(value as Record<string, unknown>, schema);
		return value as null | boolean;
	}

	#asAnyOf(options: Schema[]): Plain {
		const reasons = new Set<string>();
		for (const option of options) {
			try {
				return this.as(option);
			} catch (error) {
				if (!(error instanceof InvalidValue)) throw error;
				if (option.type !== "null") reasons.add(error.message);
			}
		}
		throw new InvalidValue([...reasons].join("; or "));
	}

	#asNumber(value: number | bigint, { type, format }: Schema): number | bigint {
		const number = Number(value);
		if (typeof value === "bigint" && (value < INTEGER_MIN || value > INTEGER_MAX)) {
			throw this.#misfit("an integer of at most 64 bits");
		}
		if (!Number.isFinite(number)) throw this.#misfit("a finite number");
		if (type === "integer" && !Number.isInteger(number)) throw this.#misfit("an integer");
		if (Number.isSafeInteger(number)) return format === "int64" ? BigInt(value) : number;
		if (typeof value === "number") {
			const isRounded = Number.isInteger(value) && Math.abs(value) <= INTEGER_MAX;
			if (type === "integer" || (type === undefined && isRounded)) {
				throw this.#invalid(`is ${this.#shown()}, which may have been rounded: use a bigint`);
			}
			return value;
		}
		if (type === "number" && BigInt(number) === value) return number;
		if (type !== "number" && (format === "int64" || this.setting.isSent)) return value;
		throw this.#invalid(
			`is ${this.#shown()}, which a number cannot hold exactly: to get a bigint, annotate it ` +
				"in Python with Annotated[int, Field(lt=2**64)]",
		);
	}

	#asString(value: string, schema: Schema): string {
		if (!this.setting.isSent) return value;
		const format = FORMATS[schema.format ?? ""];
		if (format?.[0].test(value) === false) throw this.#misfit(format[1]);
		if (schema.format?.startsWith("date") && !isInCalendar(value)) {
			throw this.#misfit("a day that exists");
		}
		if (/\p{Surrogate}/u.test(value)) throw this.#invalid("has half of a surrogate pair");
		return value;
	}

	#asDate(value: Date, schema: Schema): Plain {
		if (schema.type !== undefined && schema.format !== "date-time") {
			return this.#asType(schema.type, schema);
		}
		if (Number.isNaN(value.getTime())) throw this.#invalid("is an invalid Date");
		return this.#asString(value.toISOString(), schema);
	}

	#asArray(items: unknown[], { items: each, prefixItems, minItems = 0 }: Schema): Plain[] {
		const most = each === undefined ? prefixItems?.length : undefined;
		if (most !== undefined && (items.length < minItems || items.length > most)) {
			throw this.#invalid(`must have ${most} items, not ${items.length}`);
		}
		return items.map((item, at) => this.#at(`[${at}]`, item).as(prefixItems?.[at] ?? each ?? {}));
	}

	#asObject(given: Record<string, unknown>, schema: Schema): Plain {
		const { properties = {}, required = [], additionalProperties: other = true } = schema;
		// `Object.entries` lacks the getters of a class.
		const declared = Object.keys(properties).filter((key) => !(key in Object.prototype));
		const all = [...Object.entries(given), ...declared.map((key) => [key, given[key]] as const)];
		const members = new Map(all.filter(([, item]) => item !== undefined));
		// Python ignores an unknown field of a class, so a misspelt one would get its default.
		const isLenient = this.setting.isSent && schema.additionalProperties === undefined;
		const omitted = isLenient ? declared.find((key) => !(key in given)) : undefined;
		for (const key of required.filter((key) => !members.has(key))) {
			// An older result may lack a field that has a default.
			const fallback = properties[key]?.default;
			if (fallback === undefined) throw this.#at(`.${key}`, null).#invalid("is missing");
			members.set(key, fallback);
		}
		const entries = [...members].map(([key, item]) => {
			const part = this.#at(this.setting.isSecret && !(key in properties) ? ".*" : `.${key}`, item);
			const own = Object.hasOwn(properties, key) ? properties[key] : other;
			if (own === false) throw part.#invalid("is unknown");
			if (own === true && omitted !== undefined) {
				throw part.#invalid(`is unknown, and may be a misspelling of the omitted '${omitted}'`);
			}
			const name = new Part(key, `${this.place}: a key`, this.depth, this.setting);
			return [name.as(schema.propertyNames ?? {}), part.as(own === true ? {} : (own ?? {}))];
		});
		return Object.fromEntries(entries);
	}

	#at(step: string, value: unknown): Part {
		if (this.depth >= DEPTH_MAX) {
			const start = this.place.slice(0, SHOWN_CHARACTERS_MAX);
			throw new InvalidValue(`${start}… contains itself, or has more than ${DEPTH_MAX} levels`);
		}
		return new Part(value ?? null, this.place + step, this.depth + 1, this.setting);
	}

	#misfit(wanted: string): InvalidValue {
		return this.#invalid(`must be ${wanted}, not ${this.#shown()}`);
	}

	#invalid(reason: string): InvalidValue {
		return new InvalidValue(`${this.place} ${reason}`);
	}

	#shown(): string {
		const { value } = this;
		const type = typeOf(value);
		if (type === "array" || type === "object" || !(type in KINDS))
			return KINDS[type] ?? `a ${type}`;
		if (this.setting.isSecret) return `this ${type} (encrypted, so it is not shown)`;
		const text = type === "string" ? JSON.stringify(value) : String(value);
		return text.length > SHOWN_CHARACTERS_MAX ? `${text.slice(0, SHOWN_CHARACTERS_MAX)}…` : text;
	}
}

/** The type in JSON Schema, or else the name of a class. */
function typeOf(value: unknown): string {
	if (value === null) return "null";
	if (typeof value === "bigint") return "number";
	if (Array.isArray(value) || value instanceof Set) return "array";
	if (typeof value !== "object" || isMembers(value)) return typeof value;
	return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** A `Date` takes 30 February for a day in March. */
function isInCalendar(text: string): boolean {
	const day = text.slice(0, "2030-01-31".length);
	return new Date(day).toJSON()?.startsWith(day) === true;
}

function hasToJson(value: unknown): value is { toJSON(): unknown } {
	return typeof (value as { toJSON?: unknown } | null)?.toJSON === "function";
}
