// Sends what one run reports, in order: its output and its progress, and then its outcome.

import type { Keys } from "./encryption.js";
import { RequestRefused } from "./errors.js";
import type { Caller } from "./failover.js";
import { type Lease, mistakeFor, type Outcome, type Reported } from "./messages.js";
import { isMembers, type Members, type Plain, pack } from "./msgpack.js";
import type { Operation } from "./requests.js";
import { messageOf } from "./thrown.js";
import { nowSeconds, sleep } from "./waiting.js";

const BATCH_VALUES_MAX = 1_000;
const BATCH_BYTES_MAX = 512 * 1024;
const LOST = "the task's lease is lost";
const TIMED_OUT = { error: "timeout", crashed: true };
const PAUSE_SECONDS = 1;
const REFUSALS_MAX = 5; // How often a report is sent if its refusal may be a passing fault.

export interface Listener {
	sent(bytes: number): void;
	warn(message: string): void;
	/** The handler should stop, because nothing more will be reported. */
	stop(reason: string): void;
}

export class Reports {
	isLost = false;
	hasOutcome = false;
	hasTimedOut = false;
	#arrivedAt = nowSeconds();
	#isCompleted = false;
	#isOutputLost = false;
	#output: { reported: Reported; bytes: number }[] = [];
	#offset = 0;
	#progress: Reported | undefined;
	#sending: Promise<void> | undefined;
	#failure: Members | undefined;

	constructor(
		readonly lease: Lease,
		readonly caller: Caller,
		readonly keys: Keys,
		readonly listener: Listener,
	) {}

	emit(reported: Reported, bytes: number): void {
		this.#output.push({ reported, bytes });
		this.#sending ??= this.#sendAll();
	}

	progress(reported: Reported): void {
		this.#progress = reported;
		this.#sending ??= this.#sendAll();
	}

	/** The cluster counts a timeout from the lease, which may have reached the worker late. */
	timeOut(): void {
		if (this.hasOutcome || nowSeconds() < this.#arrivedAt + (this.lease.timeout ?? 0)) return;
		this.hasTimedOut = true;
		this.listener.stop("the task has timed out");
	}

	lose(): void {
		if (!this.isLost) this.listener.stop(LOST);
		this.isLost = true;
	}

	async end(outcome: Outcome): Promise<void> {
		this.hasOutcome = !("isHandedBack" in outcome);
		await this.#sending;
		if (this.hasTimedOut && "failure" in outcome) return this.#post("fail", TIMED_OUT);
		if ("isHandedBack" in outcome && this.#failure === undefined) {
			const isUnstarted = this.lease.at_most_once && !outcome.hasStarted;
			return this.#post("release", isUnstarted ? { started: false } : {});
		}
		if ("result" in outcome && this.#failure === undefined) {
			await this.#report("result", async () => {
				await this.#post("complete", { result: await this.#encrypted(outcome.result) });
			});
		}
		if ("result" in outcome && !this.#isCompleted) {
			const reason = this.#failure?.error ?? LOST;
			this.listener.warn(`the result of task ${this.lease.id} is dropped: ${reason}`);
		}
		const failure = this.#failure ?? ("failure" in outcome ? outcome.failure : undefined);
		if (failure !== undefined) await this.#post("fail", failure);
	}

	async #sendAll(): Promise<void> {
		await null; // Let the caller note that this runs.
		while (this.#failure === undefined && (this.#output.length > 0 || this.#progress)) {
			await this.#report("output", () => this.#sendOutput());
			await this.#report("progress", () => this.#sendProgress());
		}
		this.#sending = undefined;
	}

	async #sendOutput(): Promise<void> {
		const values: Plain[] = [];
		let [clearBytes, sentBytes] = [0, 0];
		for (const { reported, bytes } of this.#output.slice(0, BATCH_VALUES_MAX)) {
			const value = await this.#encrypted(reported);
			sentBytes += reported.encrypted ? pack(value).length : bytes;
			if (values.length > 0 && sentBytes > BATCH_BYTES_MAX) break;
			values.push(value);
			clearBytes += bytes;
		}
		if (values.length === 0) return;
		await this.#post("emit", { offset: this.#offset, values });
		this.#isOutputLost ||= this.isLost;
		this.#offset += this.#output.splice(0, values.length).length;
		this.listener.sent(clearBytes);
	}

	async #sendProgress(): Promise<void> {
		const reported = this.#progress;
		if (reported === undefined) return;
		this.#progress = undefined;
		const progress = await this.#encrypted(reported);
		// The cluster would take such an object for the stored form of a checkpoint.
		const isWrapped = isMembers(progress) && Object.hasOwn(progress, "checkpoint");
		await this.#post("progress", {
			progress: isWrapped ? { progress, checkpoint: null } : progress,
		});
	}

	/** If the cluster refuses a value, the task fails: its readers must not miss it unawares. */
	async #report(what: string, send: () => Promise<void>): Promise<void> {
		try {
			await send();
		} catch (error) {
			const reason = `the ${what} cannot be reported: ${messageOf(error)}`;
			this.#failure ??= { error: reason, retry: mayPass(error), ...mistakeFor(this.lease) };
			this.listener.stop(reason);
		}
	}

	#encrypted({ value, encrypted }: Reported): Promise<Plain> {
		return this.keys.encrypt(value, encrypted);
	}

	async #post(name: Operation, fields: Members): Promise<void> {
		const parameters = { id: this.lease.id, lease_token: this.lease.lease_token, ...fields };
		// A late result completes a task that has had its only start. It must hide no missing output.
		const mayBeLate = name === "complete" && this.lease.at_most_once && !this.#isOutputLost;
		for (let refusals = 0; mayBeLate || !this.isLost; await sleep(PAUSE_SECONDS)) {
			try {
				await this.caller.call({ name, parameters });
				this.#isCompleted ||= name === "complete";
				return;
			} catch (error) {
				const code = error instanceof RequestRefused ? error.code : undefined;
				if (code === "lease_lost" || code === "task_unknown") return this.lose();
				if (code === "unauthorized") continue; // The program may get a new token.
				if (!mayPass(error) || ++refusals >= REFUSALS_MAX) throw error;
			}
		}
	}
}

/** Whether a refusal says nothing about the request: it is a node's own failure, or a proxy's. */
function mayPass(error: unknown): boolean {
	if (!(error instanceof RequestRefused) || error.status === 413) return false;
	return error.status >= 500 || error.problem.code === undefined;
}
