// The handle of a submitted task: wait for it, follow it, signal, cancel or resume it.
// Each poll may go to another node, because cursors are valid on all of them.

import type { AnyTask, Sendable, TaskType, TaskTypes } from "./declarations.js";
import {
	InvalidValue,
	RequestRefused,
	Restarted,
	TaskCancelled,
	TaskExpired,
	TaskFailed,
} from "./errors.js";
import type { Caller } from "./failover.js";
import { newId } from "./ids.js";
import type { Members, Plain } from "./msgpack.js";
import type { Operation, Request } from "./requests.js";
import { only } from "./settings.js";
import type { Status, Task } from "./tasks.js";
import { plain } from "./values.js";

export interface Abortable {
	/** Ends the call, but not the task. A request that was sent may still be executed. */
	signal?: AbortSignal;
}

export interface OutputOptions extends Abortable {
	/** Called before the values of a new run, so that you can discard what you have. */
	onRestart?: () => unknown;
	/** Called with the number of values that are skipped because they are no longer kept. */
	onGap?: (missed: number) => unknown;
}

export interface CancelOptions extends Abortable {
	/** End the task and its descendants at once, without compensation. */
	force?: boolean;
	/** Called with the names of up to five compensations that go on, if there are any. */
	onSpared?: (compensations: string[]) => unknown;
}

export interface ResumeOptions extends Abortable {
	/**
	 * Go forward from this step, such as `reserve#1`: drop the failures, the unfinished
	 * compensations and a cancel. This is refused once a compensation has completed that is not
	 * in `past`.
	 */
	from?: string;
	/**
	 * `false` goes back to `from` instead. That step and all later ones run again with new keys, so
	 * they repeat each effect that was not undone.
	 */
	keep_keys?: boolean;
	/** With new keys: `keep` reuses the signals that arrived after that step. */
	signals?: "keep" | "discard";
	/** Run a child even if its parent cannot wait for it again, and so never learns of it. */
	alone?: boolean;
	/** Run the task even if a later task of its ordering key has overtaken it. */
	overtaken?: boolean;
	/** Discard the task's checkpoint. This is refused for a workflow. */
	from_start?: boolean;
	/**
	 * Give these steps their results, so that they do not run again. A client with an encryption key
	 * encrypts them.
	 */
	results?: Record<string, unknown>;
	/** Go on past these completed compensations, which have undone nothing. */
	past?: string[];
	/** Let the replay give these steps other inputs than they were saved with. */
	accept?: string[];
	/** Let these paused steps fail with their last errors. The handler may then undo earlier steps. */
	fail?: string[];
}

export interface StepOptions extends Abortable {
	/** Wait for a newer result than the last that this handle has returned for the name. */
	newer?: boolean;
}

type SavedStep = { name: string; kind: string; position: number; result: Plain };
type SignalOptions = Abortable & { id?: string };
type SignalArguments<Data> = null extends Data
	? [data?: Sendable<Data>, options?: SignalOptions]
	: [data: Sendable<Data>, options?: SignalOptions];

type Change = { task: Task; next: string };

interface OutputPage {
	items: { value: unknown }[];
	next: string;
	status?: Status;
	restarted: boolean;
	gone?: RequestRefused;
}

// A node that has lost the leader is noticed only by the next poll.
const WAIT_SECONDS = 5;
const RESUME_OPTIONS = [
	...(["from", "keep_keys", "signals", "alone", "overtaken", "from_start"] as const),
	...(["results", "past", "accept", "fail", "signal"] as const),
];
const NO_RESULTS: Partial<Record<Status, typeof TaskFailed>> = {
	failed: TaskFailed,
	cancelled: TaskCancelled,
	expired: TaskExpired,
};

export class Handle<T extends TaskTypes = AnyTask> {
	readonly id: string;
	/** Whether the task existed before, so that the submission has added none. */
	readonly isDuplicate: boolean;
	#caller: Caller;
	#type: TaskType;
	#isConfirmed: boolean; // Whether the task is known to have this type.
	#seen = new Map<string, number>(); // The position of what `step` has returned for each name.

	/** Use `Client.submit` or `Client.handle`. */
	constructor(caller: Caller, type: TaskType, id: string, receipt?: { isDuplicate: boolean }) {
		if (!/^[0-9a-f]{8}(-[0-9a-f]{4}){4}[0-9a-f]{8}$/i.test(id)) {
			throw new InvalidValue(`a task's id must be a UUID, not ${JSON.stringify(id)}`);
		}
		this.id = id;
		this.isDuplicate = receipt?.isDuplicate ?? false;
		this.#isConfirmed = receipt !== undefined;
		this.#caller = caller;
		this.#type = type;
	}

	async task(options: Abortable = {}): Promise<Task<T["progress"]>> {
		const { signal } = only(options, "signal");
		return this.#withProgress(await this.#withResult(await this.#task({ signal }), signal));
	}

	/** Wait until the task has ended, successfully or not. */
	async ended(options: Abortable = {}): Promise<Task<T["progress"]>> {
		const { signal } = only(options, "signal");
		return this.#withProgress(await this.#withResult(await this.#ended(signal), signal));
	}

	/** Wait for the result. Throws `TaskFailed`, `TaskCancelled` or `TaskExpired` if there is none. */
	async result(options: Abortable = {}): Promise<T["result"]> {
		const { signal } = only(options, "signal");
		const task = await this.#ended(signal);
		throwIfNoResult(task);
		const isLeftOut = "result_bytes" in task || "content_hidden" in task;
		const result = isLeftOut
			? await this.#call("task_value", { of: "result" }, { signal })
			: task.result;
		// A script has completed, but its output could not be stored.
		const detail = (result as { $unreadable?: unknown } | null)?.$unreadable;
		if (typeof detail === "string")
			throw new RequestRefused(404, { code: "result_unknown", detail });
		return this.#type.read("result", result);
	}

	/**
	 * Yield the values that the handler emits, from the first, in order and once, until the task
	 * ends. Then it throws what `result` throws. Without `onRestart`, a new run causes `Restarted`;
	 * without `onGap`, a gap causes `RequestRefused` with the code `output_gone`.
	 */
	async *output(options: OutputOptions = {}): AsyncGenerator<T["output"]> {
		const { signal, onRestart, onGap } = only(options, "signal", "onRestart", "onGap");
		await this.#confirmType(signal);
		let hasValues = false;
		for (let cursor: string | null = null; ; ) {
			const page = await this.#outputPage(cursor, signal);
			if (page.restarted && hasValues) {
				if (onRestart === undefined) throw restarted(this.id);
				await onRestart();
				hasValues = false;
			}
			if (page.gone !== undefined) {
				if (onGap === undefined) throw page.gone;
				await onGap(page.gone.problem.missed as number);
			}
			for (const { value } of page.items) {
				signal?.throwIfAborted();
				hasValues = true;
				yield (await this.#type.read("output", value)) as Awaited<T["output"]>;
			}
			if (page.status === "completed") return;
			// If this does not throw, somebody has resumed the task.
			if (page.status && hasEnded(page.status)) throwIfNoResult(await this.#task({ signal }));
			cursor = page.next;
		}
	}

	/** Yield the task now, and at each change of its status, progress or steps, until it ends. */
	async *watch(options: Abortable = {}): AsyncGenerator<Task<T["progress"]>> {
		const { signal } = only(options, "signal");
		for (let cursor: string | null = null; ; ) {
			const { task, next }: Change = await this.#call("watch_task", { cursor }, poll(signal));
			if (next !== cursor) {
				yield this.#withProgress(await this.#withResult(this.#checked(task), signal));
			}
			if (hasEnded(task.status)) return;
			cursor = next;
		}
	}

	/**
	 * Return the newest result of the workflow's steps of this name in its JSON form, or wait for
	 * the first. If the workflow ends without it, this throws what `result` throws, or else
	 * `RequestRefused` with the code `task_ended`.
	 */
	async step<Result = unknown>(name: string, options: StepOptions = {}): Promise<Result> {
		const { signal, newer } = only(options, "signal", "newer");
		await this.#confirmType(signal);
		const step = await this.#newestStep(name, (newer && this.#seen.get(name)) || 0, signal);
		this.#seen.set(name, step.position);
		if ("result_bytes" in step) {
			step.result = await this.#call("task_value", { of: "result", step: step.name }, { signal });
		}
		return (await this.#type.readStep(step.result, step.kind === "function")) as Result;
	}

	/** Send a signal to the workflow. It is stored once; give it an `id` to repeat it yourself. */
	async signal<Name extends keyof T["signals"] & string>(
		name: Name,
		...[given, options = {}]: SignalArguments<T["signals"][Name]>
	): Promise<void> {
		const { id = newId(), signal } = only(options, "id", "signal");
		const body = { task_id: this.id, name, id, data: await this.#type.signal(name, given) };
		await this.#confirmType(signal);
		await this.#call("signal", body, { signal });
	}

	/**
	 * Cancel the task, and return its status. A failed workflow wakes, and may compensate. It stays
	 * `failed` if it has begun to compensate already, or if a shielded step has failed.
	 */
	async cancel(options: CancelOptions = {}): Promise<Status> {
		const { force, signal, onSpared } = only(options, "force", "signal", "onSpared");
		await this.#confirmType(signal);
		const task = await this.#call<Task>("cancel", { force: force ? "true" : null }, { signal });
		if (Array.isArray(task.spared)) await onSpared?.(task.spared);
		return task.status;
	}

	/**
	 * Continue a failed, cancelled, expired or paused task, and return its status. Steps keep their
	 * keys, and children their ids. A workflow that somebody has cancelled needs `from`.
	 */
	async resume(options: ResumeOptions = {}): Promise<Status> {
		const { signal, ...given } = only(options, ...RESUME_OPTIONS);
		const members = plain(given, "options") as Members;
		const { from, keep_keys, signals, alone, results, past, accept, fail } = members;
		if (keep_keys === false && from == null) {
			throw new TypeError("`keep_keys: false` needs `from`, the first step that gets a new key");
		}
		const body: Members = {};
		if (from != null) Object.assign(body, { from, keep_keys: keep_keys ?? true });
		if (signals != null) body.signals = signals;
		if (alone) body.alone = alone;
		if (members.overtaken) body.overtaken = members.overtaken;
		if (members.from_start) body.from_start = members.from_start;
		if (results != null) body.results = await this.#type.givenResults(results);
		if (past != null) body.past = past;
		if (accept != null) body.accept = accept;
		if (fail != null) body.fail = fail;
		await this.#confirmType(signal);
		return (await this.#call<Task>("resume", body, { signal })).status;
	}

	/** Another name of `resume`. */
	retry(options: ResumeOptions = {}): Promise<Status> {
		return this.resume(options);
	}

	async #ended(signal: AbortSignal | undefined): Promise<Task> {
		while (true) {
			const task = await this.#task(poll(signal));
			if (hasEnded(task.status)) return task;
		}
	}

	async #newestStep(name: string, after: number, signal?: AbortSignal): Promise<SavedStep> {
		try {
			while (true) {
				const reply = this.#call<{ step: SavedStep | null }>(
					"newest_step",
					{ name, after },
					poll(signal),
				);
				const { step } = await reply;
				if (step !== null) return step;
			}
		} catch (error) {
			const hasEnded = error instanceof RequestRefused && error.code === "task_ended";
			if (hasEnded) throwIfNoResult(await this.#task({ signal }));
			throw error;
		}
	}

	async #outputPage(cursor: string | null, signal?: AbortSignal): Promise<OutputPage> {
		try {
			return await this.#call("task_output", { cursor }, poll(signal));
		} catch (error) {
			if (!(error instanceof RequestRefused) || error.code !== "output_gone") throw error;
			const { oldest, restarted } = error.problem;
			return { items: [], next: oldest as string, restarted: restarted === true, gone: error };
		}
	}

	async #task(request: Partial<Request>): Promise<Task> {
		return this.#checked(await this.#call("task", {}, request));
	}

	/** Fetch a large result, if the response has only its size. */
	async #withResult(task: Task, signal: AbortSignal | undefined): Promise<Task> {
		if (!("result_bytes" in task) || "content_hidden" in task) return task;
		const { result_bytes: _, ...rest } = task;
		return { ...rest, result: await this.#call("task_value", { of: "result" }, { signal }) };
	}

	async #confirmType(signal: AbortSignal | undefined): Promise<void> {
		if (!this.#isConfirmed) await this.#task({ signal });
	}

	/** An id from a browser may name a task of another type, with other secrets. */
	#checked(task: Task): Task {
		if (!this.#isConfirmed && task.type !== this.#type.name) {
			const detail = `task ${this.id} is not of the type '${this.#type.name}'`;
			throw new RequestRefused(404, { code: "task_unknown", detail });
		}
		this.#isConfirmed = true;
		return task;
	}

	async #withProgress(task: Task): Promise<Task> {
		const progress = task.last_progress ?? null;
		const converted = progress === null ? null : await this.#type.read("progress", progress);
		return { ...task, last_progress: converted };
	}

	#call<Answer>(name: Operation, given: Members, request: Partial<Request>) {
		return this.#caller.call<Answer>({ ...request, name, parameters: { id: this.id, ...given } });
	}
}

/** The waits differ, so that polls that have begun together do not all return together. */
function poll(signal: AbortSignal | undefined): Partial<Request> {
	return { waitSeconds: Math.round(WAIT_SECONDS * (60 + 40 * Math.random())) / 100, signal };
}

function hasEnded(status: Status): boolean {
	return status === "completed" || status in NO_RESULTS;
}

function throwIfNoResult(task: Task): void {
	const NoResult = NO_RESULTS[task.status];
	if (NoResult !== undefined) throw new NoResult(task);
}

function restarted(id: string): Restarted {
	return new Restarted(
		`task ${id} runs again, which replaces its output so far: pass \`onRestart\` to ` +
			"`output()` to discard the old values and go on",
	);
}
