// A worker's session: registers, leases tasks, sends heartbeats and reports.
// It runs on a thread of its own, so that no handler can block it. See docs/reference/http-workers.md.

import { parentPort, workerData } from "node:worker_threads";
import { Keys } from "./encryption.js";
import { RequestRefused } from "./errors.js";
import { Caller } from "./failover.js";
import { newId } from "./ids.js";
import { knownCluster } from "./known-cluster.js";
import {
	claim,
	type FromSession,
	type Lease,
	type Outcome,
	type Start,
	type ToSession,
} from "./messages.js";
import { Reports } from "./reports.js";
import type { Request } from "./requests.js";
import { Stalls } from "./stalls.js";
import { messageOf } from "./thrown.js";
import { nowSeconds, sleep, unlessAborted } from "./waiting.js";

interface Registered {
	worker_id: string;
	heartbeat_seconds: number;
}

interface Orders {
	cancel: string[];
	lost: number[];
	drain: boolean;
	overdue?: number[];
}

const POLL_SECONDS = 5;
const PATIENCE_SECONDS = 10; // After this time without an answer, the worker warns and tries again.
// How long the retry waits for a handler that goes on after its timeout. Nothing can end it.
const OVERRUN_SECONDS = 60;
const LEAVE_SECONDS = 5;
const PAUSE_SECONDS = 1;
// A silent poll may be delivering leases until it has timed out, and the next one has begun.
const ARRIVING_SECONDS = 2 * POLL_SECONDS + PATIENCE_SECONDS;
// A task may wait for the program's thread for a tenth of its timeout, within these bounds.
const START_SECONDS_MIN = 0.05;
const START_SECONDS_MAX = 1;
const GATHER_SECONDS = 0.01; // How long an outcome may wait for those of the tasks that start next.

class Session {
	#registration: Start["registration"];
	#token: string | undefined;
	#caller: Caller;
	#keys: Keys;
	#runs = new Map<number, Reports>();
	#draining = new AbortController();
	#leaving = new AbortController();
	#session: Registered | undefined;
	#tail = newId().slice(-12);
	#mayLease = () => {};
	/** For each message `run` that the program's thread has not dealt with: when to give up. */
	#starting: ReturnType<typeof setTimeout>[] = [];
	/** How many tasks to lease at once. It is lower than the slots after the thread was blocked. */
	#leasesMax: number;
	#wasBlocked = false;
	/** Set until a poll is answered: how long heartbeats keep the leases that it may be delivering. */
	#arrivingUntil: number | undefined;
	#outcomes: [lease: number, Outcome][] = [];
	#gathering: ReturnType<typeof setTimeout> | undefined;
	#stalls = new Stalls();
	#stallsAtHeartbeat = 0;
	/** Overdue leases that got time until the next heartbeat, because the process had stalled. */
	#spared = new WeakSet<Reports>();
	#programStalls: Int32Array;

	constructor({ urls, token, webSocket, encryptionKeys, registration, programStalls }: Start) {
		this.#programStalls = programStalls;
		this.#leasesMax = registration.slots;
		const patienceSeconds = Number.POSITIVE_INFINITY;
		this.#registration = registration;
		this.#token = token;
		this.#caller = new Caller({ urls, token: () => this.#token, webSocket, patienceSeconds });
		this.#keys = new Keys(encryptionKeys);
	}

	async run(): Promise<void> {
		this.#stalls.watch((seconds) => sleep(seconds, this.#leaving.signal));
		while (!this.#draining.signal.aborted) {
			const session = await this.#register();
			if (session === undefined) break;
			this.#session = session;
			const ended = new AbortController();
			await Promise.all([this.#keepAlive(session, ended), this.#keepLeasing(session, ended)]);
			if (this.#leaving.signal.aborted) {
				const parameters = { id: session.worker_id };
				await this.#caller
					.call({ name: "leave", parameters, patienceSeconds: LEAVE_SECONDS })
					.catch((error) => warn(`deregistration failed: ${messageOf(error)}`));
			} else {
				warn("the cluster has ended the worker's session, so its tasks are stopped");
				for (const run of this.#runs.values()) run.lose();
			}
		}
		this.#account();
	}

	#account(): void {
		for (const { lease, hasOutcome } of this.#runs.values()) {
			if (!hasOutcome) continue;
			warn(
				`task ${lease.id} of type '${lease.type}' may run again: its handler has ended, but ` +
					"the worker stops before the cluster has confirmed the outcome",
			);
		}
		tell({ kind: "accounted" });
	}

	receive(message: ToSession): void {
		const run = "lease" in message ? this.#runs.get(message.lease) : undefined;
		if (message.kind === "token") this.#token = message.token;
		else if (message.kind === "replaced") cluster.leave(message.left);
		else if (message.kind === "output") run?.emit(message.reported, message.bytes);
		else if (message.kind === "progress") run?.progress(message.reported);
		else if (message.kind === "account") this.#account();
		else if (message.kind === "ready") {
			clearTimeout(this.#starting.shift());
			this.#reportOutcomes();
			this.#mayLease();
		} else if (message.kind === "outcome") {
			this.#outcomes.push([message.lease, message.outcome]);
			if (this.#starting.length === 0) this.#reportOutcomes();
			else this.#gathering ??= setTimeout(() => this.#reportOutcomes(), GATHER_SECONDS * 1000);
		} else {
			this.#drain();
			if (message.kind === "leave") this.#leaving.abort();
			else if (message.kind === "stop") this.#announceStop();
		}
	}

	/** Keep the cluster from blaming the tasks if the platform kills the worker. */
	#announceStop(): void {
		const { signal } = this.#leaving;
		if (this.#session === undefined || signal.aborted) return;
		const parameters = { id: this.#session.worker_id };
		// It is repeated until the worker leaves.
		this.#caller.call({ name: "announce_stop", parameters, signal }).catch(() => {});
	}

	/** Outcomes that are reported together share a call, and their slots share the next poll. */
	#reportOutcomes(): void {
		clearTimeout(this.#gathering);
		this.#gathering = undefined;
		for (const [lease, outcome] of this.#outcomes.splice(0)) {
			const run = this.#runs.get(lease);
			run
				?.end(outcome)
				.catch((error) => warn(`task ${run.lease.id} was not reported: ${messageOf(error)}`))
				.finally(() => this.#forget(lease));
		}
	}

	/** All sessions of a worker have ids with one tail, so the cluster counts them as one. */
	#newId(): string {
		return newId().slice(0, -this.#tail.length) + this.#tail;
	}

	async #register(): Promise<Registered | undefined> {
		const { signal } = this.#draining;
		let id = this.#newId();
		while (!signal.aborted) {
			try {
				const parameters = { ...this.#registration, starts: true, id };
				return await this.#call({ name: "register", parameters, signal });
			} catch (error) {
				if (hasSessionEnded(error)) id = this.#newId();
				else if (isFinal(error)) throw error;
				else if (!signal.aborted) warn(`registration failed, trying again: ${messageOf(error)}`);
				await sleep(PAUSE_SECONDS, signal).catch(() => {});
			}
		}
		return undefined;
	}

	async #keepAlive(session: Registered, ended: AbortController): Promise<void> {
		const signal = AbortSignal.any([ended.signal, this.#leaving.signal]);
		let due = nowSeconds() + session.heartbeat_seconds;
		await this.#loop("heartbeat", signal, ended, async () => {
			await sleep(due - nowSeconds(), signal);
			const next = nowSeconds() + session.heartbeat_seconds;
			const orders = await this.#heartbeat(session, signal);
			due = next;
			this.#follow(orders);
		});
	}

	#follow(orders: Orders): void {
		const stalls = this.#stalls.count();
		const hasStalled = stalls > this.#stallsAtHeartbeat;
		this.#stallsAtHeartbeat = stalls;
		for (const [token, run] of this.#runs) {
			if (orders.lost.includes(token)) {
				if (run.hasTimedOut && !run.isLost && !run.hasOutcome) warnOfOverrun(run.lease);
				run.lose();
			} else if (orders.cancel.includes(run.lease.id)) run.listener.stop("the task is cancelled");
			if (!orders.overdue?.includes(token)) continue;
			if (hasStalled && !this.#spared.has(run)) this.#spared.add(run);
			else run.timeOut();
		}
		if (orders.drain) this.#drain();
	}

	#heartbeat(session: Registered, signal: AbortSignal): Promise<Orders> {
		return this.#call({
			name: "heartbeat",
			// A repetition with the earlier tokens would give up the leases since then.
			parameters: () => ({
				id: session.worker_id,
				lease_tokens: [...this.#runs.keys()],
				blocked_slots: [...this.#runs.values()].filter((run) => run.isLost).length,
				...(this.#runs.size > 0 && { overrun_seconds: OVERRUN_SECONDS }),
				...(nowSeconds() < (this.#arrivingUntil ?? 0) && { arriving_after: 0 }),
			}),
			signal,
			// A frozen node must leave time for another. An answer may be 250 ms late.
			answerSeconds: 0.25 + Math.max(1, session.heartbeat_seconds / 2),
		});
	}

	async #keepLeasing(session: Registered, ended: AbortController): Promise<void> {
		const signal = AbortSignal.any([ended.signal, this.#draining.signal]);
		await this.#loop("leasing", signal, ended, async () => {
			const { slots } = this.#registration;
			const max = Math.min(slots - this.#runs.size, this.#leasesMax);
			if (max <= 0 || this.#starting.length > 0) {
				const changed = new Promise<void>((wake) => {
					this.#mayLease = wake;
				});
				return unlessAborted(changed, signal);
			}
			// With the tokens, any node sends the leases of a lost response again.
			const held = [...this.#runs.keys()];
			const parameters = { id: session.worker_id, max, lease_tokens: held, starts: true };
			const onPart = () => {
				this.#arrivingUntil = nowSeconds() + ARRIVING_SECONDS;
			};
			const needsHttp = this.#arrivingUntil !== undefined; // The last poll has failed.
			if (!needsHttp) onPart();
			const poll = { parameters, signal, onPart, needsHttp, waitSeconds: POLL_SECONDS };
			const stalls = this.#stalls.count();
			const { tasks } = await this.#call<{ tasks: Lease[] }>({ name: "lease", ...poll });
			this.#arrivingUntil = undefined;
			this.#leasesMax = Math.min(slots, 2 * this.#leasesMax);
			const leases = tasks.filter((lease) => !this.#runs.has(lease.lease_token));
			this.#take(leases, stalls);
		});
		this.#arrivingUntil = undefined;
	}

	/** Repeat `step` until the signal is aborted, whatever fails. */
	async #loop(
		what: string,
		signal: AbortSignal,
		ended: AbortController,
		step: () => Promise<void>,
	) {
		while (!signal.aborted) {
			try {
				await step();
			} catch (error) {
				if (hasSessionEnded(error)) ended.abort();
				if (signal.aborted) return;
				warn(`${what} failed, trying again: ${messageOf(error)}`);
				await sleep(PAUSE_SECONDS);
			}
		}
	}

	#take(leases: Lease[], stallsBefore: number): void {
		for (const given of leases) {
			const lease = given.lease_token;
			const run = new Reports(given, this.#caller, this.#keys, {
				warn,
				sent: (bytes) => tell({ kind: "sent", lease, bytes }),
				stop: (reason) => tell({ kind: "abort", lease, reason }),
			});
			this.#runs.set(lease, run);
			if (given.data_bytes !== undefined) this.#fetchAndStart(run, stallsBefore);
		}
		const complete = leases.filter((lease) => lease.data_bytes === undefined);
		this.#reportAndStart(complete, stallsBefore);
	}

	async #fetchAndStart(run: Reports, stallsBefore: number): Promise<void> {
		const { id, lease_token: lease } = run.lease;
		try {
			const parameters = { id, of: "data" };
			run.lease.data = await this.#caller.call({ name: "task_value", parameters });
			if (run.isLost) this.#forget(lease);
			else this.#reportAndStart([run.lease], stallsBefore);
		} catch (error) {
			const failure = { error: `the data cannot be read: ${messageOf(error)}`, started: false };
			this.receive({ kind: "outcome", lease, outcome: { failure } });
		}
	}

	/** A lease with `at_most_once` starts only after the cluster has stored its start. */
	async #reportAndStart(leases: Lease[], stallsBefore: number): Promise<void> {
		const marked = leases.filter((lease) => lease.at_most_once);
		const others = leases.filter((lease) => !lease.at_most_once);
		this.#start(others, stallsBefore);
		if (marked.length === 0) return;
		const starting = marked.map((lease) => lease.lease_token);
		const parameters = { id: this.#session?.worker_id ?? "", starting };
		const request = { name: "heartbeat", parameters, signal: this.#draining.signal } as const;
		const orders = await this.#call<Orders>(request).catch(() => undefined);
		const isStored = orders?.lost.length === 0 && orders.cancel.length === 0;
		if (isStored) this.#start(marked, stallsBefore);
		else this.#handBack(marked);
	}

	/** After a stall since their poll began, the leases may have ended while they waited unread. */
	#start(leases: Lease[], stallsBefore: number): void {
		if (leases.length === 0) return;
		const stalls = Atomics.load(this.#programStalls, 0);
		if (this.#stalls.count() > stallsBefore) {
			this.#handBack(leases);
			return;
		}
		const claims = new Int32Array(new SharedArrayBuffer(4 * leases.length));
		const limits = leases.map(({ timeout }) => (timeout ? timeout / 10 : START_SECONDS_MAX));
		const seconds = Math.max(START_SECONDS_MIN, Math.min(START_SECONDS_MAX, ...limits));
		tell({ kind: "run", leases, claims, stalls });
		this.#starting.push(setTimeout(() => this.#handBackUnstarted(leases, claims), seconds * 1000));
	}

	/** A timeout runs from the lease on, so a task must not wait behind a handler that blocks. */
	#handBackUnstarted(leases: Lease[], claims: Int32Array): void {
		const unstarted = leases.filter((_, at) => claim(claims, at));
		this.#leasesMax = Math.max(1, leases.length - unstarted.length);
		this.#handBack(unstarted);
		if (unstarted.length === 0 || this.#wasBlocked) return;
		this.#wasBlocked = true;
		warn(
			"the program's thread was blocked, so tasks returned to their queues: if handlers " +
				"compute for long, use `slots: 1` and several processes",
		);
	}

	#handBack(leases: Lease[]): void {
		for (const { lease_token: lease } of leases) {
			this.receive({ kind: "outcome", lease, outcome: { isHandedBack: true, hasStarted: false } });
		}
	}

	#forget(lease: number): void {
		this.#runs.delete(lease);
		this.#mayLease();
		if (this.#draining.signal.aborted) this.#drain();
	}

	#drain(): void {
		this.#draining.abort();
		if (this.#runs.size === 0) this.#leaving.abort();
	}

	#call<Answer>(request: Request): Promise<Answer> {
		return this.#caller.call({ ...request, patienceSeconds: PATIENCE_SECONDS });
	}
}

function isFinal(error: unknown): boolean {
	return error instanceof RequestRefused && error.status !== 429 && error.status < 500;
}

function warnOfOverrun({ id, type }: Lease): void {
	warn(`task ${id} of type '${type}' still runs after its timeout, so a retry may run beside it`);
}

function hasSessionEnded(error: unknown): boolean {
	return error instanceof RequestRefused && ["worker_lost", "worker_unknown"].includes(error.code);
}

function tell(message: FromSession): void {
	parentPort.postMessage(message);
}

function warn(message: string): void {
	tell({ kind: "warning", message });
}

const start = workerData as Start;
const cluster = knownCluster(start.urls);
cluster.leave(start.leftClusters);
cluster.listeners.add((left) => tell({ kind: "replaced", left }));
const session = new Session(start);
parentPort.on("message", (message: ToSession) => session.receive(message));
session.run().then(
	() => {
		Atomics.store(start.hasLeft, 0, 1);
		Atomics.notify(start.hasLeft, 0);
		tell({ kind: "left" });
	},
	(error) => {
		if (!(error instanceof RequestRefused)) throw error;
		tell({ kind: "refused", status: error.status, problem: error.problem });
	},
);
