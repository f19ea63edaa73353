// Checks values against their JSON Schemas, and converts them to and from plain values.
// A value arrives exactly, or an `InvalidValue` says why not.
// Each part meets each schema once, so the time is linear.

import { type Bounds, brokenBound } from "./bounds.js";
import { isWhole, type Places, placesAt } from "./encryption.js";
import { InvalidValue } from "./errors.js";
import { isMembers, type Members, type Plain, put } from "./msgpack.js";
import { checkSize } from "./sizes.js";
import { type Located, Rival, type Surplus, warnOf } from "./undeclared.js";
import { warnOnce } from "./warnings.js";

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
	/** The fields whose defaults the generated file leaves out. */
	hiddenDefaults?: string[];
	additionalProperties?: Schema | boolean;
	propertyNames?: Schema;
	bounds?: Bounds;
	/** Whether Python may change the value before it checks the bounds within. */
	isAdjusted?: boolean;
	/** Whether the class expects fields that it does not declare. */
	isTolerant?: boolean;
}

export interface Setting {
	definitions: Record<string, Schema>;
	/** Whether the value comes from the program, and not from the cluster. */
	isSent: boolean;
	/** Whether a handler gets the value, so that Python neither checks it nor adds defaults. */
	isForHandler?: boolean;
	/** Why an undeclared field is refused, unless its class expects such fields. */
	undeclaredReason?: string | undefined;
	/** The parts that messages must not quote. */
	encrypted?: Places;
}

const ANYTHING: Schema = {};
const REASONS_MAX = 5;
const DEPTH_MAX = 63;
const INTEGER_MIN = -(2n ** 63n);
const INTEGER_MAX = 2n ** 64n - 1n;
const SHOWN_CHARACTERS_MAX = 100;
const FOR_BIGINT = "annotate it in Python with Annotated[int, Field(lt=2**64)]";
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
	decimal: [/^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i, 'a string such as "9.90"'],
	uuid: [/^[0-9a-f]{8}(-?[0-9a-f]{4}){4}[0-9a-f]{8}$/i, "a UUID"],
};

/** Convert a value that has no declared type. `place` names it in messages. */
export function plain(value: unknown, place: string): Plain {
	return converted(value, ANYTHING, place, { definitions: {}, isSent: true });
}

export function converted(value: unknown, schema: Schema, place: string, setting: Setting): Plain {
	if (setting.isSent) checkSize(value, place);
	const checksBounds = setting.isSent || setting.isForHandler === true;
	const walk: Walk = { setting, checksBounds, surplus: [], unknown: 0, defaults: 0, recast: 0 };
	try {
		const result = new Part(value, place, 0, walk, setting.encrypted ?? false).as(schema);
		const fatal = walk.surplus.find(({ keys, isExpected }) => keys.length > 0 && !isExpected);
		if (fatal && setting.undeclaredReason) {
			const field = fatal.part.placeOf(fatal.keys[0] as string);
			throw new InvalidValue(`${field} is not declared, ${setting.undeclaredReason}`);
		}
		if (setting.isSent) walk.surplus.forEach(warnOf);
		return result;
	} catch (error) {
		throw error instanceof Misfit ? new InvalidValue(error.reasons.join("; or ")) : error;
	}
}

/** Why a part does not fit. It is no `Error`, whose stack would cost more than the check. */
class Misfit {
	constructor(
		readonly reasons: string[],
		readonly depth: number,
	) {}
}

/** How far a value is from a schema that it fits, most important first. */
interface Distance {
	/** Fields that the schema does not declare. */
	unknown: number;
	/** Fields that the value lacks, and that have got their defaults. */
	defaults: number;
	/** Scalars that have got another type. */
	recast: number;
}

type Fit = Distance & { value: Plain; surplus: Surplus[] };
/** What all parts of a value share. The distance is that of the parts so far. */
type Walk = Distance & { setting: Setting; checksBounds: boolean; surplus: Surplus[] };

/** A value, or a part of one. */
class Part {
	readonly value: unknown;
	readonly setting: Setting;
	/** Only within a union, whose options would otherwise check the same parts again. */
	#known: { parts: Map<string | number, Part>; fits: Map<Schema, Fit | Misfit> } | undefined;

	constructor(
		given: unknown,
		readonly place: string,
		readonly depth: number,
		readonly walk: Walk,
		readonly encrypted: Places,
		readonly within?: Located["within"],
	) {
		this.value = (hasToJson(given) ? given.toJSON() : given) ?? null;
		this.setting = walk.setting;
	}

	as(schema: Schema): Plain {
		return this.#known === undefined ? this.#convert(schema) : this.#accept(this.#try(schema));
	}

	/** The place of an undeclared field, whose name may be a secret. */
	placeOf(key: string): string {
		return `${this.place}.${this.#isSecret ? "*" : key}`;
	}

	get #isSecret(): boolean {
		return isWhole(this.value, this.encrypted);
	}

	#try(schema: Schema): Fit | Misfit {
		let fit = this.#known?.fits.get(schema);
		if (fit !== undefined) return fit;
		const { walk } = this;
		const { unknown, defaults, recast, surplus } = walk;
		walk.surplus = [];
		walk.unknown = walk.defaults = walk.recast = 0;
		try {
			const value = this.#convert(schema);
			fit = {
				value,
				unknown: walk.unknown,
				defaults: walk.defaults,
				recast: walk.recast,
				surplus: walk.surplus,
			};
		} catch (error) {
			if (!(error instanceof Misfit)) throw error;
			fit = error;
		}
		Object.assign(walk, { unknown, defaults, recast, surplus });
		this.#known?.fits.set(schema, fit);
		return fit;
	}

	#accept(fit: Fit | Misfit): Plain {
		if (fit instanceof Misfit) throw fit;
		this.walk.unknown += fit.unknown;
		this.walk.defaults += fit.defaults;
		this.walk.recast += fit.recast;
		for (const each of fit.surplus) this.walk.surplus.push(each);
		return fit.value;
	}

	#remember(): void {
		if (typeof this.value === "object") this.#known ??= { parts: new Map(), fits: new Map() };
	}

	#convert(schema: Schema): Plain {
		const { walk } = this;
		if (schema.isAdjusted && walk.checksBounds && this.setting.isSent) {
			walk.checksBounds = false;
			try {
				return this.#typed(schema);
			} finally {
				walk.checksBounds = true;
			}
		}
		const value = this.#typed(schema);
		const wanted = walk.checksBounds && schema.bounds && brokenBound(value, schema.bounds);
		if (!wanted) return value;
		throw typeof value === "object" ? this.#invalid(`must be ${wanted}`) : this.#misfit(wanted);
	}

	#typed(schema: Schema): Plain {
		const { value, setting } = this;
		if (schema.$ref !== undefined) {
			// A union may require a tag that has a default in its class.
			const tag = isMembers(value) && schema.required?.find((key) => value[key] === undefined);
			if (tag) throw this.#missing(tag);
			return this.as(setting.definitions[schema.$ref] ?? ANYTHING);
		}
		if (schema.anyOf !== undefined) return this.#asAnyOf(schema.anyOf);
		const other = setting.isSent ? undefined : recast(value, schema);
		if (other !== undefined) {
			this.walk.recast++;
			return new Part(other, this.place, this.depth, this.walk, this.encrypted).as(schema);
		}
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

	/** The nearest option wins. The first that fits might give its defaults to another class. */
	#asAnyOf(all: Schema[]): Plain {
		const options = all.filter((option) => option.type !== "null");
		if (this.value === null && options.length < all.length) return null;
		if (options.length <= 1) return this.as(options[0] ?? { type: "null" });
		this.#remember();
		if (this.setting.isSent) this.#warnIfUntagged(options);
		const [fits, misfits]: [Fit[], Misfit[]] = [[], []];
		for (const option of options) {
			const fit = this.#try(option);
			if (fit instanceof Misfit) misfits.push(fit);
			else if (fit.unknown + fit.defaults + fit.recast === 0) return fit.value;
			else fits.push(fit);
		}
		const [best, next] = fits.sort(
			(a, b) => a.unknown - b.unknown || a.defaults - b.defaults || a.recast - b.recast,
		);
		if (best === undefined) throw deepest(misfits);
		if (best.surplus.length > 0) this.#refuseIfInDoubt(best, options);
		if (best.defaults > 0 && next?.unknown === best.unknown) {
			throw this.#invalid("lacks the fields that tell the types of its union apart");
		}
		return this.#accept(best);
	}

	#warnIfUntagged(options: Schema[]): void {
		const { value, setting } = this;
		if (!isMembers(value)) return;
		const tags = options.flatMap((option) => {
			const fields = setting.definitions[option.$ref ?? ""]?.properties ?? {};
			const tag = Object.keys(fields).find(
				(key) => fields[key]?.enum?.length === 1 && value[key] === undefined,
			);
			if (tag === undefined) return [];
			const fit = this.#try(option);
			return fit instanceof Misfit || fit.unknown > 0 ? [] : [tag];
		});
		if (tags.length < 2) return;
		const text = "is missing, so Python takes the first class of the union that fits. Send it";
		warnOnce(options[0] as Schema, "", `${this.place}.${tags[0]} ${text}`);
	}

	#refuseIfInDoubt(best: Fit, options: Schema[]): void {
		const { definitions, isSent, isForHandler = false } = this.setting;
		for (const option of options) {
			const fit = this.#try(option);
			if (fit === best) continue;
			const rival = new Rival(option, this, definitions);
			for (const each of best.surplus) {
				const doubt = rival.doubt(each, isSent || isForHandler);
				if (doubt === undefined) continue;
				throw doubt.lost && fit instanceof Misfit
					? fit
					: new Misfit([doubt.reason], this.depth + 1);
			}
		}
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
				const first = type === "integer" && format !== "int64" ? `${FOR_BIGINT}, and ` : "";
				throw this.#invalid(
					`is ${this.#shown()}, which may have been rounded: ${first}use a bigint`,
				);
			}
			return value;
		}
		if (type === "number" && BigInt(number) === value) {
			this.walk.recast++;
			return number;
		}
		if (type !== "number" && (format === "int64" || this.setting.isSent)) return value;
		throw this.#invalid(
			`is ${this.#shown()}, which a number cannot hold exactly: to get a bigint, ${FOR_BIGINT}`,
		);
	}

	#asString(value: string, schema: Schema): string {
		// Python reads times in more forms than a client may send.
		if (!this.setting.isSent && !(this.walk.checksBounds && schema.format === "decimal"))
			return value;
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
		return items.map((item, at) =>
			this.#at(at, `${this.place}[${at}]`, item).as(prefixItems?.[at] ?? each ?? ANYTHING),
		);
	}

	#asObject(given: Record<string, unknown>, schema: Schema): Plain {
		const { properties = {}, required = [], additionalProperties: other } = schema;
		const { isSent, isForHandler } = this.setting;
		// `Object.keys` lacks the getters of a class.
		const declared = Object.keys(properties).filter((key) => !(key in Object.prototype));
		const keys = new Set([...Object.keys(given), ...declared]);
		const lacking = required.filter((key) => !keys.has(key) || given[key] === undefined);
		const hidden = schema.hiddenDefaults?.filter((key) => given[key] === undefined) ?? [];
		const needed = lacking.find(
			(key) => properties[key]?.default === undefined && !hidden.includes(key),
		);
		if (needed !== undefined) throw this.#missing(needed);
		// Python ignores an unknown field, so a misspelt one would get its default.
		const omitted = isSent ? declared.find((key) => !(key in given)) : undefined;
		const unknown: string[] = [];
		const members: Members = {};
		for (const key of keys) {
			const item = given[key];
			if (item === undefined) continue;
			const isDeclared = Object.hasOwn(properties, key);
			const part = this.#at(key, isDeclared ? `${this.place}.${key}` : this.placeOf(key), item);
			const own = isDeclared ? properties[key] : other;
			if (own === false) throw part.#invalid("is unknown");
			if (own === undefined && omitted !== undefined) {
				throw part.#invalid(`is unknown, and may be a misspelling of the omitted '${omitted}'`);
			}
			if (!isDeclared) {
				if (schema.properties) unknown.push(key);
				new Part(key, `${this.place}: a key`, this.depth, this.walk, this.#isSecret).as(
					schema.propertyNames ?? ANYTHING,
				);
			}
			put(members, key, part.as(typeof own === "object" ? own : ANYTHING));
		}
		const getters = schema.properties ? gettersOf(given).filter((key) => !keys.has(key)) : [];
		this.walk.unknown += unknown.length + getters.length;
		if (!other && unknown.length + getters.length > 0) {
			// Within a validator of the user's, bounds are not checked either.
			const isExpected = schema.isTolerant === true || !this.walk.checksBounds;
			const surplus = { part: this, schema, keys: unknown, getters, isExpected };
			this.walk.surplus.push({ ...surplus, lacking: lacking[0] });
		}
		if (!schema.properties && keys.size === 0 && gettersOf(given).length > 0) {
			const text = "is sent as {}, without its getters. Give its class a toJSON method";
			warnOnce(Object.getPrototypeOf(given), "", `${this.place} ${text}`);
		}
		for (const key of hidden) {
			if (isSent || !(isForHandler || lacking.includes(key))) continue;
			const text = "is undefined: the generated file leaves out defaults that may be secrets";
			warnOnce(schema, key, `${this.place}.${key} ${text}`);
		}
		// An older result may lack a field that has a default.
		for (const key of lacking) {
			this.walk.defaults++;
			if (hidden.includes(key)) continue;
			const fit = this.#defaultOf(key, properties[key] as Schema);
			if (fit instanceof Misfit) throw fit;
			put(members, key, fit.value);
		}
		// A default of None is left out, so that a handler can tell "unchanged" from "cleared".
		for (const key of isForHandler ? declared : []) {
			if (key in members || properties[key]?.default == null) continue;
			const fit = this.#defaultOf(key, properties[key]);
			put(
				members,
				key,
				fit instanceof Misfit ? (structuredClone(properties[key].default) as Plain) : fit.value,
			);
		}
		return members;
	}

	/** Python does not check a default. */
	#defaultOf(key: string, schema: Schema): Fit | Misfit {
		const walk = { ...this.walk, checksBounds: false };
		const value = structuredClone(schema.default);
		return new Part(value, `${this.place}.${key}`, this.depth + 1, walk, false).#try(schema);
	}

	#at(key: string | number, place: string, value: unknown): Part {
		if (this.depth >= DEPTH_MAX) {
			const start = this.place.slice(0, SHOWN_CHARACTERS_MAX);
			throw new InvalidValue(`${start}… contains itself, or has more than ${DEPTH_MAX} levels`);
		}
		const parts = typeof value === "object" ? this.#known?.parts : undefined;
		const part =
			parts?.get(key) ??
			new Part(value, place, this.depth + 1, this.walk, placesAt(this.encrypted, key), {
				parent: this,
				key,
			});
		if (parts?.set(key, part)) part.#remember();
		return part;
	}

	#missing(key: string): Misfit {
		return new Misfit([`${this.place}.${key} is missing`], this.depth + 1);
	}

	#misfit(wanted: string): Misfit {
		return this.#invalid(`must be ${wanted}, not ${this.#shown()}`);
	}

	#invalid(reason: string): Misfit {
		return new Misfit([`${this.place} ${reason}`], this.depth);
	}

	#shown(): string {
		const { value } = this;
		const type = typeOf(value);
		if (type === "array" || type === "object" || !(type in KINDS))
			return KINDS[type] ?? `a ${type}`;
		if (this.#isSecret) return `this ${type} (encrypted, so it is not shown)`;
		const text = type === "string" ? JSON.stringify(value) : String(value);
		return text.length > SHOWN_CHARACTERS_MAX ? `${text.slice(0, SHOWN_CHARACTERS_MAX)}…` : text;
	}
}

/** The reasons of those options of a union that have come furthest. */
function deepest(misfits: Misfit[]): Misfit {
	const depth = Math.max(...misfits.map((each) => each.depth));
	const reasons = misfits.flatMap((each) => (each.depth === depth ? each.reasons : []));
	return new Misfit([...new Set(reasons)].slice(0, REASONS_MAX), depth);
}

/**
 * Python stores a value as it is, and converts it to its annotation when it reads it: `sum([])` is
 * 0, also for a `Decimal`. Returns what Python would read, if the type differs and nothing is lost.
 */
function recast(value: unknown, { type, format }: Schema): unknown {
	if (typeof value === "boolean") {
		return type === "integer" || type === "number" ? Number(value) : undefined;
	}
	if (value instanceof Uint8Array && type === "string") {
		const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(value);
		return text.includes("\ufffd") ? undefined : text;
	}
	if (typeof value === "string") {
		if (format === "bytes") return new TextEncoder().encode(value);
		if (type === "integer" && /^-?\d{1,20}$/.test(value)) return BigInt(value);
		return type === "number" && FORMATS.decimal?.[0].test(value) ? Number(value) : undefined;
	}
	if (typeof value !== "number" && typeof value !== "bigint") return undefined;
	if (type === "boolean") return value === 0 || value === 1 ? value === 1 : undefined;
	if (format === "duration") {
		return `${value < 0 ? "-" : ""}PT${Number(Math.abs(Number(value)).toFixed(6))}S`;
	}
	return type === "string" && (format ?? "decimal") === "decimal" ? String(value) : undefined;
}

/** The type in JSON Schema, or else the name of a class. */
function typeOf(value: unknown): string {
	if (value === null) return "null";
	if (typeof value === "bigint") return "number";
	if (Array.isArray(value) || value instanceof Set) return "array";
	if (typeof value !== "object" || isMembers(value)) return typeof value;
	return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** The names of the getters that an object has from its class and its base classes. */
function gettersOf(given: object): string[] {
	const parent = Object.getPrototypeOf(given);
	if (parent === null || Object.getPrototypeOf(parent) === null) return [];
	const own = Object.entries(Object.getOwnPropertyDescriptors(parent));
	return [...own.filter(([, each]) => each.get).map(([key]) => key), ...gettersOf(parent)];
}

/** A `Date` takes 30 February for a day in March. */
function isInCalendar(text: string): boolean {
	const day = text.slice(0, "2030-01-31".length);
	return new Date(day).toJSON()?.startsWith(day) === true;
}

function hasToJson(value: unknown): value is { toJSON(): unknown } {
	if (typeof value !== "object" || value instanceof Date || value instanceof Uint8Array)
		return false;
	return typeof (value as { toJSON?: unknown } | null)?.toJSON === "function";
}
