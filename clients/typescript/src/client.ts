// The client: submits tasks, and makes their handles.
// It chooses each task's id before the first attempt, so that a repeated request stores it once.

import { Change, convertTimes } from "./change-times.js";
import {
	type AnyTasks,
	type Declarations,
	type Sendable,
	type TasksOf,
	TaskType,
} from "./declarations.js";
import { Keys, type Method } from "./encryption.js";
import { InvalidValue, OutcomeUnknown, RequestRefused } from "./errors.js";
import { Caller } from "./failover.js";
import { type Abortable, Handle } from "./handle.js";
import { newId } from "./ids.js";
import type { Members } from "./msgpack.js";
import { only, type Settings, withDefaults } from "./settings.js";
import { checkOptions } from "./sizes.js";
import type { SubmitOptions } from "./tasks.js";
import { plain } from "./values.js";

export interface ClientSettings<T> extends Settings<T> {
	/** How long a request is repeated while the cluster is unavailable. Default: 30. */
	patienceSeconds?: number;
}

/** The data may be left out if the handler needs none. */
export type SubmitArguments<Data> =
	Record<string, never> extends Data
		? [data?: Sendable<Data>, options?: SubmitOptions & Abortable]
		: [data: Sendable<Data>, options?: SubmitOptions & Abortable];

/** One task of `submitMany`: its type, its data and its options. */
export type Submission<T extends TasksOf<T>> = {
	[Type in keyof T]: SubmitOptions & { type: Type } & DataField<T[Type]["arguments"]>;
}[keyof T];

type DataField<Data> =
	Record<string, never> extends Data ? { data?: Sendable<Data> } : { data: Sendable<Data> };

type Handles<T extends TasksOf<T>, List> = {
	-readonly [At in keyof List]: List[At] extends { type: infer Type extends keyof T }
		? Handle<T[Type]>
		: never;
};

type Given = SubmitOptions & { type: string; data?: unknown };

const changes = new WeakMap<Members, Change>(); // By the body of a debounced submission.

const BATCH_TASKS_MAX = 1000;
const PATIENCE_SECONDS = 30; // Longer than an election, a restart and a slow disk together.

export class Client<T extends TasksOf<T> = AnyTasks> {
	#caller: Caller;
	#declarations: Declarations<T> | undefined;
	#keys: Keys;

	/** It connects at its first call, and need not be closed. */
	constructor(settings: ClientSettings<T> = {}) {
		const { encryptionKeys, ...connection } = withDefaults(settings, "patienceSeconds");
		const { patienceSeconds = PATIENCE_SECONDS } = settings;
		if (!(patienceSeconds >= 0)) {
			throw new RangeError(`patienceSeconds must be at least 0, not ${patienceSeconds}`);
		}
		this.#caller = new Caller({ ...connection, patienceSeconds });
		this.#declarations = settings.tasks;
		this.#keys = new Keys(encryptionKeys);
	}

	/** Submit a task, and wait until it is stored. With `tasks`, the data has the arguments by name. */
	async submit<Type extends keyof T & string>(
		type: Type,
		...[data, { signal, ...options } = {}]: SubmitArguments<T[Type]["arguments"]>
	): Promise<Handle<T[Type]>> {
		const given = { ...options, type, data };
		const body = await this.#body(given);
		const answer = await this.#send<{ task_id: string; duplicate?: true }>(body, [body], signal);
		return this.#submitted(given, body, answer.task_id, answer.duplicate);
	}

	/** Submit up to 1,000 tasks, all or none. */
	async submitMany<const List extends readonly Submission<T>[]>(
		submissions: List,
		options: Abortable = {},
	): Promise<Handles<T, List>> {
		const { signal } = only(options, "signal");
		const list = submissions as readonly unknown[] as Given[];
		if (list.length === 0) return [] as Handles<T, List>;
		if (list.length > BATCH_TASKS_MAX) {
			const message = `must have 1 to ${BATCH_TASKS_MAX} items, has ${list.length}`;
			const errors = [{ field: "tasks", message }];
			throw new RequestRefused(422, { code: "invalid", detail: `tasks ${message}`, errors });
		}
		const tasks = await Promise.all(
			list.map((given, at) =>
				this.#body(given).catch((error) => {
					throw error instanceof InvalidValue
						? new InvalidValue(`tasks[${at}]: ${error.message}`)
						: error;
				}),
			),
		);
		type Receipt = { task_ids: string[]; duplicates?: number[] };
		const { task_ids, duplicates } = await this.#send<Receipt>({ tasks }, tasks, signal);
		const handles = task_ids.map((id, at) =>
			this.#submitted(list[at] as Given, tasks[at] as Members, id, duplicates?.includes(at)),
		);
		return handles as Handles<T, List>;
	}

	/** The handle of an earlier task. Its calls fail with `task_unknown` if it has another type. */
	handle<Type extends keyof T & string>(type: Type, id: string): Handle<T[Type]> {
		return new Handle(this.#caller, this.#typeOf(type), id);
	}

	async #body({ type: name, data, depends_on, ...given }: Given): Promise<Members> {
		const type = this.#typeOf(name);
		checkOptions({ ...given, type: name, depends_on });
		const ids = Array.isArray(depends_on) ? depends_on.map((each) => each?.id ?? each) : depends_on;
		const options = plain({ ...given, depends_on: ids }, "options") as Members;
		const body: Members = { ...type.options, ...options, id: options.id ?? newId(), type: name };
		if (options.limits != null) body.limits = withLimits(type.options.limits, options.limits);
		let change: Change | undefined;
		// The time keeps a late delivery from replacing newer data.
		if (given.debounce != null && given.debounce_at == null) {
			change = new Change();
			if (given.id) body.idempotency_key ??= `debounce:${given.id}`;
		}
		if (options.id != null || body.idempotency_key != null) {
			body.implicit = implicitNames(type.options, options);
		}
		Object.assign(body, await type.submitted(data, methodFor(given)));
		if (change !== undefined) changes.set(body, change);
		return body;
	}

	async #send<Receipt>(body: Members, tasks: Members[], signal?: AbortSignal): Promise<Receipt> {
		const name = body === tasks[0] ? "submit" : "submit_batch";
		const dated = tasks.filter((task) => changes.has(task));
		if (dated.length > 0) await convertTimes(this.#caller, signal);
		for (const task of dated) task.debounce_at = String(changes.get(task));
		try {
			return await this.#caller.call({ name, parameters: body, signal });
		} catch (error) {
			if (error instanceof OutcomeUnknown) error.taskIds = tasks.map((task) => String(task.id));
			throw error;
		}
	}

	#submitted(given: Given, body: Members, id: string, wasKnown = false): Handle<never> {
		// If the cluster knows an id that was made here, it has it from an earlier attempt of this call.
		const isDuplicate = wasKnown && (given.id != null || id !== body.id);
		return new Handle(this.#caller, this.#typeOf(given.type), id, { isDuplicate });
	}

	#typeOf(name: string): TaskType {
		return new TaskType(name, this.#declarations, this.#keys);
	}
}

/** Adds limits to the declared ones. 0 units remove a limit, and an empty list removes all. */
function withLimits(declared: unknown, added: Members[string]): Members[string] {
	if (typeof added !== "object" || !Object.keys(added ?? {}).length) return added;
	const units = Array.isArray(added) ? Object.fromEntries(added.map((name) => [name, 1])) : added;
	const merged = Object.entries({ ...(declared as Members), ...(units as Members) });
	return Object.fromEntries(merged.filter(([, count]) => count !== 0));
}

/** The options that only the declaration sets. A repeated submission may have other values. */
function implicitNames(declared: Members, chosen: Members): string[] {
	return Object.keys(declared)
		.filter((name) => !Object.hasOwn(chosen, name))
		.flatMap((name) =>
			name === "meta" ? Object.keys(declared.meta as Members).map((key) => `meta.${key}`) : name,
		);
}

/** Data that the cluster compares must be encrypted deterministically. */
function methodFor(options: SubmitOptions): Method {
	if ((options.unique ?? options.debounce) != null && options.unique_key == null) return "sorted";
	return options.id || options.idempotency_key ? "same" : "random";
}
