// One run of a handler: its context and its outcome. It does no I/O; the session sends its reports.

import type { Client, SubmitArguments } from "./client.js";
import {
	type AnyTasks,
	isSealed,
	type Report,
	type Sendable,
	type TasksOf,
	type TaskType,
} from "./declarations.js";
import { GiveUp, InvalidValue } from "./errors.js";
import type { Handle } from "./handle.js";
import { type Lease, mistakeFor, type Outcome, type Reported, type ToSession } from "./messages.js";
import { pack } from "./msgpack.js";
import type { OwnSecrets } from "./own-secrets.js";
import { messageOf, nameOf, stackOf } from "./thrown.js";
import { WatchedSignal } from "./watched-signal.js";

export interface Context<T extends TasksOf<T> = AnyTasks, Own extends keyof T = keyof T> {
	readonly taskId: string;
	/** Higher in each later run of the task, so that a database can refuse an outdated run. */
	readonly leaseToken: number;
	/** It begins at 1. */
	readonly attempt: number;
	readonly maxAttempts: number;
	readonly queue: string;
	readonly tenant: string | null;
	readonly meta: Record<string, string>;
	/**
	 * Aborted if the task is cancelled or times out, its lease is lost, or the worker leaves. The
	 * result of a handler that can have seen this is dropped, because it may be incomplete.
	 */
	readonly signal: AbortSignal;
	/** Add a value to the output. Await it to slow down while 4 MiB are unsent. */
	emit(value: Sendable<T[Own]["output"]>): Promise<void>;
	progress(value: Sendable<T[Own]["progress"]>): void;
	/** Like `Client.submit`. The new task has this one as its `origin`, and is erased with it. */
	submit<Type extends keyof T & string>(
		type: Type,
		...rest: SubmitArguments<T[Type]["arguments"]>
	): Promise<Handle<T[Type]>>;
}

export type AnyHandler = (data: unknown, context: Context) => unknown;

const VALUE_BYTES_MAX = 1024 * 1024;
const UNSENT_BYTES_MAX = 4 * VALUE_BYTES_MAX;
// With four bytes for each, a message and a stack stay below the 32 KiB of an exception.
const TEXT_CHARACTERS_MAX = 7_000;

export class Run {
	readonly hasSecrets: boolean;
	#stopping: WatchedSignal | undefined; // Made when the handler asks for its signal.
	#stopReason: DOMException | undefined;
	#isHandedBack = false;
	#unsentBytes = 0;
	#waiters: (() => void)[] = [];

	constructor(
		readonly lease: Lease,
		readonly type: TaskType,
		readonly tell: (message: ToSession) => void,
		readonly warn: (message: string) => void,
		readonly own: OwnSecrets,
	) {
		this.hasSecrets = type.hasSecrets || isSealed(lease.data);
		if (lease.cancel_requested) this.abort("the task is cancelled");
	}

	/** Call the handler. `onError` gets what it throws, unless it was asked to stop. */
	async outcome(
		handler: AnyHandler,
		client: Client,
		onError: (error: unknown, isFinal: boolean, isMistake?: boolean) => void,
	): Promise<Outcome> {
		let data: unknown;
		try {
			data = await this.type.received(this.lease.data, this.lease.argument);
		} catch (error) {
			onError(error, false);
			return { failure: { error: this.#storable(messageOf(error)), started: false } };
		}
		this.type.warnOfHiddenDefaults(data, this.warn);
		let result: unknown;
		const hasStarted = !this.#stopReason;
		try {
			if (this.#stopReason) throw this.#stopReason;
			result = await handler(data, this.#context(client));
			this.#dropIfIncomplete();
		} catch (error) {
			if (this.#isHandedBack) return { isHandedBack: true, hasStarted };
			const isLast = this.lease.attempt >= this.lease.max_attempts;
			if (!this.#stopReason) onError(error, isLast || error instanceof GiveUp);
			return this.#failed(error);
		}
		try {
			return { result: this.#reported("result", result) };
		} catch (error) {
			onError(error, true, true);
			const reason = `the result cannot be reported: ${messageOf(error)}`;
			return {
				failure: { error: this.#storable(reason), retry: false, ...mistakeFor(this.lease) },
			};
		}
	}

	abort(reason: string): void {
		this.#stopReason ??= new DOMException(reason, "AbortError");
		this.#stopping?.abort(this.#stopReason);
		this.sent(0);
	}

	/** Ask the handler to stop. Once it has, the task returns to its queue. */
	handBack(): void {
		this.#isHandedBack ||= !this.#stopReason;
		this.abort("the worker has left");
	}

	sent(bytes: number): void {
		this.#unsentBytes -= bytes;
		if (!this.#mustWait()) for (const wake of this.#waiters.splice(0)) wake();
	}

	#dropIfIncomplete(): void {
		if (!this.#stopReason || !this.#stopping?.mayBeSeen) return;
		this.warn(
			`the result of task ${this.lease.id} is dropped: ${this.#stopReason.message}, and the ` +
				"handler may have returned early because of `context.signal`",
		);
		throw this.#stopReason;
	}

	#mustWait(): boolean {
		return this.#unsentBytes > UNSENT_BYTES_MAX && !this.#stopReason;
	}

	#context(client: Client): Context {
		const { id, lease_token: lease, attempt, max_attempts, queue, tenant, meta } = this.lease;
		const origin = { origin: id, origin_tenant: this.lease.origin_tenant };
		const signal = () => {
			this.#stopping ??= new WatchedSignal();
			if (this.#stopReason) this.#stopping.abort(this.#stopReason);
			return this.#stopping.take();
		};
		return {
			taskId: id,
			leaseToken: lease,
			attempt,
			maxAttempts: max_attempts,
			queue,
			tenant,
			meta,
			get signal() {
				return signal();
			},
			emit: (value) => {
				const [reported, bytes] = this.#small("output", value);
				this.#unsentBytes += bytes;
				this.tell({ kind: "output", lease, reported, bytes });
				if (!this.#mustWait()) return Promise.resolve();
				return new Promise((wake) => this.#waiters.push(wake));
			},
			progress: (value) => {
				this.tell({ kind: "progress", lease, reported: this.#small("progress", value)[0] });
			},
			submit: (type, ...[data, options]) => client.submit(type, data, { ...origin, ...options }),
		};
	}

	#reported(kind: Report, given: unknown): Reported {
		const { value, encrypted } = this.type.reported(kind, given, this.hasSecrets);
		return { value: this.own.maskedValue(value, encrypted), encrypted };
	}

	#storable(text: string): string {
		return this.own.masked(text).slice(0, TEXT_CHARACTERS_MAX);
	}

	#small(kind: "output" | "progress", value: unknown): [Reported, number] {
		const reported = this.#reported(kind, value);
		const bytes = pack(reported.value).length;
		if (bytes <= VALUE_BYTES_MAX) return [reported, bytes];
		throw new InvalidValue(`the ${kind} has ${bytes} bytes, the limit is ${VALUE_BYTES_MAX}`);
	}

	#failed(error: unknown): Outcome {
		const type = nameOf(error).slice(0, 255);
		const retry = !(error instanceof GiveUp);
		if (this.hasSecrets) {
			const hidden = `${type} (the task has encrypted values, so its message is hidden)`;
			return { failure: { error: hidden, exception: { type }, retry } };
		}
		const exception = { type, traceback: this.#storable(stackOf(error)) };
		const text = retry ? `${type}: ${messageOf(error)}` : messageOf(error);
		return { failure: { error: this.#storable(text), exception, retry } };
	}
}
