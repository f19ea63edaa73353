// What `quorate codegen` declares about task types, and how their values travel. It does no I/O.

import { hasEncrypted, isEnvelope, type Keys, type Method, type Places } from "./encryption.js";
import { EncryptionError, InvalidValue } from "./errors.js";
import { isMembers, type Members, type Plain } from "./msgpack.js";
import { converted, type Schema, type Setting } from "./values.js";

declare const dateTime: unique symbol;

/** A time in the format of RFC 3339. A `Date` would lose its microseconds and its offset. */
export type DateTime = string & { readonly [dateTime]?: true };

/** What a program may send for a `T`: also a `Date` for a `DateTime`, and read-only arrays. */
export type Sendable<T> = T extends string
	? typeof dateTime extends keyof T
		? T | Date
		: T
	: T extends Uint8Array
		? T
		: T extends (infer Item)[]
			? Item[] extends T
				? readonly Sendable<Item>[]
				: { readonly [K in keyof T]: Sendable<T[K]> }
			: T extends object
				? { [K in keyof T]: Sendable<T[K]> }
				: T;

/** A member of a union, with the field that names it, although that has a default in Python. */
export type Tagged<T, Tag extends string> = T & Required<Pick<T, Tag & keyof T>>;

/** The types of one kind of task. */
export interface TaskTypes {
	arguments: unknown;
	result: unknown;
	output: unknown;
	progress: unknown;
	signals: object;
}

export interface AnyTask extends TaskTypes {
	signals: Record<string, unknown>;
}

/** The task types of a program without a generated file: any name, and any values. */
export type AnyTasks = Record<string, AnyTask>;
export type TasksOf<T> = { [Type in keyof T]: TaskTypes };

export interface Declared {
	schema: Schema;
	encrypted?: Places;
}

export interface Declaration {
	/** The names of the handler's parameters, in order. */
	parameters: string[];
	/** The parameters whose defaults the generated file leaves out. */
	hiddenDefaults?: string[];
	arguments: Declared;
	result: Declared;
	output: Declared;
	progress: Declared;
	signals: Record<string, Declared>;
	options: Members;
}

/** The value `tasks` of a generated file. */
export interface Declarations<T> {
	definitions: Record<string, Schema>;
	tasks: Record<string, Declaration>;
	/** It only carries the types, and has no value. */
	types?: T;
}

export type Report = "result" | "output" | "progress";

const ALL_ARGUMENTS = "*";
const MARK = "$encrypted_argument";
const DROPPED = "so Python would drop it. Declare it, or leave it out";
const OTHER_CODE = "so other code has submitted the task. Generate the file again";
const UNTYPED = "$untyped";
const ANYTHING: Declared = { schema: {} };

/** Converts the values of one task type. */
export class TaskType {
	readonly name: string;
	#declaration: Declaration | undefined;
	#definitions: Record<string, Schema>;
	#keys: Keys;
	#warned = new Set<string>();

	constructor(name: string, declarations: Declarations<unknown> | undefined, keys: Keys) {
		if (declarations !== undefined && !Object.hasOwn(declarations.tasks, name)) {
			throw new InvalidValue(`the generated file has no task type '${name}'`);
		}
		this.name = name;
		this.#declaration = declarations?.tasks[name];
		this.#definitions = declarations?.definitions ?? {};
		this.#keys = keys;
	}

	/** The options of Python's `@task`. */
	get options(): Members {
		return this.#declaration?.options ?? {};
	}

	get hasSecrets(): boolean {
		const kinds = ["arguments", "result", "output", "progress"] as const;
		return kinds.some((kind) => this.#declaration?.[kind].encrypted);
	}

	/** The fields `data` and `argument` of a submission, as Python's handler would write them. */
	async submitted(given: unknown, method: Method): Promise<Members> {
		if (this.#declaration === undefined) return { data: this.#sent(given, ANYTHING, "data") };
		const { parameters, arguments: declared } = this.#declaration;
		const clear = this.#sent(given ?? {}, declared, "arguments");
		const members = (await this.#keys.encrypt(clear, declared.encrypted, method)) as Members;
		if (Object.keys(members).length === 0) return { data: null, argument: ALL_ARGUMENTS };
		const only = parameters.length === 1 ? parameters[0] : undefined;
		if (declared.encrypted && hasEncrypted(members)) {
			return { data: { ...members, [MARK]: only ?? ALL_ARGUMENTS }, argument: ALL_ARGUMENTS };
		}
		if (only === undefined) return { data: members, argument: ALL_ARGUMENTS };
		return { data: members[only] ?? null, argument: only };
	}

	/** What a handler gets for a task's `data` and `argument`. */
	async received(data: Plain, argument: string | null): Promise<unknown> {
		if (isSealed(data)) return this.received(...(await this.#unsealed(data)));
		const isMarked = isMembers(data) && Object.hasOwn(data, MARK);
		if (isMarked && !this.#declaration?.arguments.encrypted) {
			throw new InvalidValue(`${this.name}: the data is encrypted, but not declared Encrypted`);
		}
		if (this.#declaration === undefined) return data;
		const { parameters, arguments: declared } = this.#declaration;
		if (argument === null && this.#dropsOnly(data, this.#declaration)) {
			return this.#read(data, declared, "arguments");
		}
		const members = isMarked
			? Object.fromEntries(Object.entries(data).filter(([key]) => key !== MARK))
			: byName(data, argument, parameters, declared.schema.required ?? []);
		try {
			const reason = argument === null ? undefined : OTHER_CODE;
			return await this.#read(members, declared, "arguments", reason);
		} catch (error) {
			if (argument !== null || !namesOnly(data, parameters)) throw error;
			return this.#read(data, declared, "arguments");
		}
	}

	/** A step's result in its JSON form. A function's may be saved together with its classes. */
	async readStep(saved: Plain, isOfFunction: boolean): Promise<Plain> {
		const clear = await this.#keys.decrypt(saved);
		if (!isOfFunction || !isMembers(clear)) return clear;
		if ("$placeholder" in clear) {
			throw new InvalidValue(`the result of the step was not saved: ${clear.$reason}`);
		}
		return "$classes" in clear || "$types" in clear ? (clear.$value ?? null) : clear;
	}

	/** The data of a child whose parent has encrypted what has no type, and its `argument`. */
	async #unsealed(sealed: Members): Promise<[Plain, string | null]> {
		const { [UNTYPED]: envelope = null, [MARK]: _, ...kept } = sealed;
		const content = isEnvelope(envelope) ? await this.#keys.decrypt(envelope) : null;
		if (!isMembers(content) || content.type !== this.name || content.data === undefined) {
			throw new EncryptionError("the data was not encrypted for a task of this type");
		}
		const data = Object.keys(kept).length
			? { ...kept, ...(content.data as Members) }
			: content.data;
		return [data, content.argument as string | null];
	}

	/** Warn, once for each parameter, if what a handler gets lacks a default that Python has. */
	warnOfHiddenDefaults(received: unknown, warn: (message: string) => void): void {
		const names = this.#declaration?.hiddenDefaults?.filter(
			(name) => !this.#warned.has(name) && !Object.hasOwn(received as Members, name),
		);
		if (!names?.length) return;
		for (const name of names) this.#warned.add(name);
		warn(
			`the handler of '${this.name}' gets undefined for '${names.join("', '")}': the generated ` +
				"file leaves out defaults that may be secrets. Submit a value, or use a default of None",
		);
	}

	/** The plain form of what a handler reports, still in clear, and the places to encrypt. */
	reported(kind: Report, given: unknown, hasSecrets = false): { value: Plain; encrypted: Places } {
		const declared = this.#declaration?.[kind] ?? ANYTHING;
		const value = this.#sent(given, declared, kind);
		const isUntyped = Object.keys(declared.schema).length === 0;
		const hides = hasSecrets && isUntyped && (value !== null || kind === "output");
		return { value, encrypted: declared.encrypted ?? hides };
	}

	read(kind: Report, value: unknown): Promise<unknown> {
		return this.#read(value as Plain, this.#declaration?.[kind] ?? ANYTHING, kind);
	}

	/** A client cannot know whether the result of a step is secret, so it encrypts it if it can. */
	async givenResults(results: Plain): Promise<Plain> {
		if (this.#keys.isEmpty || !isMembers(results)) return results;
		const sealed = Object.entries(results).map(async ([step, value]) => [
			step,
			await this.#keys.encrypt(value, value !== null && !hasEncrypted(value)),
		]);
		return Object.fromEntries(await Promise.all(sealed));
	}

	async signal(name: string, data: unknown): Promise<Plain> {
		const signals = this.#declaration?.signals ?? { [name]: ANYTHING };
		const declared = Object.hasOwn(signals, name) ? signals[name] : undefined;
		if (declared === undefined) {
			throw new InvalidValue(
				`${this.name} has no signal '${name}': declare it at the top level of the handler's ` +
					`module, as Signal[TYPE]("${name}")`,
			);
		}
		return this.#keys.encrypt(this.#sent(data, declared, `signal ${name}`), declared.encrypted);
	}

	/** Whether the data's only member names the only parameter, whose class has no such field. */
	#dropsOnly(data: Plain, { parameters, arguments: declared }: Declaration): boolean {
		const [name, ...others] = isMembers(data) ? Object.keys(data) : [];
		if (name === undefined || others.length > 0 || parameters.length > 1) return false;
		if (name !== parameters[0]) return false;
		const options = this.#objectsIn(declared.schema.properties?.[name] ?? {});
		const drops = ({ properties, additionalProperties }: Schema) =>
			properties !== undefined && !additionalProperties && !Object.hasOwn(properties, name);
		return options.length > 0 && options.every(drops);
	}

	/** The options of a schema that may take an object. */
	#objectsIn(schema: Schema): Schema[] {
		if (schema.$ref !== undefined) return this.#objectsIn(this.#definitions[schema.$ref] ?? {});
		if (schema.anyOf !== undefined) return schema.anyOf.flatMap((each) => this.#objectsIn(each));
		return schema.enum === undefined && (schema.type ?? "object") === "object" ? [schema] : [];
	}

	#sent(value: unknown, declared: Declared, what: string): Plain {
		const undeclaredReason = what === "arguments" ? DROPPED : undefined;
		return this.#converted(value, declared, what, { isSent: true, undeclaredReason });
	}

	async #read(
		value: Plain,
		declared: Declared,
		what: string,
		undeclaredReason?: string,
	): Promise<unknown> {
		// A run with a secret encrypts what has no type, and a workflow's output has its children's.
		const mayBeEncrypted = what === "output" || (what !== "arguments" && isEnvelope(value));
		const decrypts = declared.encrypted || (mayBeEncrypted && this.#declaration);
		const clear = decrypts ? await this.#keys.decrypt(value) : value;
		return this.#converted(clear, declared, what, { isSent: false, undeclaredReason });
	}

	#converted(
		value: unknown,
		declared: Declared,
		what: string,
		way: Pick<Setting, "isSent" | "undeclaredReason">,
	): Plain {
		const isForHandler = !way.isSent && what === "arguments";
		const setting = {
			...way,
			isForHandler,
			definitions: this.#definitions,
			encrypted: declared.encrypted,
		};
		return converted(value, declared.schema, `${this.name}: ${what}`, setting);
	}
}

/** Whether a parent has encrypted the part of this data that has no type. */
export function isSealed(data: Plain): data is Members {
	return isMembers(data) && Object.hasOwn(data, MARK) && Object.hasOwn(data, UNTYPED);
}

/** Whether the data's only member has the name of the only parameter, and is no object itself. */
function namesOnly(data: Plain, names: string[]): boolean {
	const [only, ...others] = isMembers(data) ? Object.entries(data) : [];
	if (only === undefined || others.length > 0 || names.length > 1) return false;
	return only[0] === names[0] && (isEnvelope(only[1]) || !isMembers(only[1]));
}

/** Which parameter gets the data: see docs/reference/parameters.md. */
function byName(data: Plain, argument: string | null, names: string[], required: string[]): Plain {
	if (argument === ALL_ARGUMENTS) return data ?? {};
	if (argument !== null && names.includes(argument)) return { [argument]: data };
	if (data === null && required.length === 0) return {};
	const main = required.length > 1 ? undefined : (required[0] ?? names[0]);
	const hasNames = names.length > 1 && isMembers(data) && names.some((name) => name in data);
	return main === undefined || hasNames ? data : { [main]: data };
}
