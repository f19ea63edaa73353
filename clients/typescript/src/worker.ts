// The worker for plain tasks. Handlers run on the program's thread, and the session on another.

import process from "node:process";
import { setTimeout as delay, setImmediate } from "node:timers/promises";
import { inspect } from "node:util";
import { Worker as Thread } from "node:worker_threads";
import { Client } from "./client.js";
import { type AnyTasks, type Sendable, type TasksOf, TaskType } from "./declarations.js";
import { Keys } from "./encryption.js";
import { GiveUp, QuorateError, RequestRefused } from "./errors.js";
import { knownCluster } from "./known-cluster.js";
import { claim, type FromSession, type Start, type ToRun, type ToSession } from "./messages.js";
import type { Members } from "./msgpack.js";
import { OwnSecrets } from "./own-secrets.js";
import { type AnyHandler, type Context, Run } from "./run.js";
import { source } from "./session-source.js";
import { currentToken, type Settings, withDefaults } from "./settings.js";
import { Stalls } from "./stalls.js";
import { masked, messageOf, nameOf, stackOf, summary } from "./thrown.js";
import { plain } from "./values.js";
import { nowSeconds, sleep } from "./waiting.js";

export { GiveUp } from "./errors.js";
export type { Context } from "./run.js";

// biome-ignore lint/suspicious/noConfusingVoidType: A handler need not return null explicitly.
type Returned<Result> = Sendable<Result> | (null extends Result ? void : never);

export type Handler<T extends TasksOf<T>, Type extends keyof T> = (
	data: T[Type]["arguments"],
	context: Context<T, Type>,
) => Returned<T[Type]["result"]> | Promise<Returned<T[Type]["result"]>>;

type Log = (message: string, error?: unknown) => void;

export interface WorkerSettings<T extends TasksOf<T>> extends Settings<T> {
	/** A function for each task type that this worker runs. */
	handlers: NoInfer<{ [Type in keyof T]?: Handler<T, Type> }>;
	/** Default: `default`, and the queues that `tasks` declares for these types. */
	queues?: readonly string[];
	/** How many tasks run at once. Default: 4. */
	slots?: number;
	name?: string;
	tags?: readonly string[];
	codeVersion?: string;
	/** How long `stop` waits for running tasks before it aborts them. Default: 20. */
	graceSeconds?: number;
	/** Gets warnings, and the errors of handlers. Default: the console. */
	log?: Log;
}

const OWN_SETTINGS = [
	"handlers",
	"queues",
	"slots",
	"name",
	"tags",
	"codeVersion",
	"graceSeconds",
	"log",
] as const;
const TOKEN_SECONDS = 1; // How often the session gets the current token.
// Together, these four stay below the 30 s after which Kubernetes kills a process.
const GRACE_SECONDS = 20;
const ABORT_SECONDS = 3; // How long `stop` waits for handlers that it has aborted.
const ACCOUNT_SECONDS = 1; // How long it then waits for the session's last warnings.
const LEAVE_SECONDS = 5; // How long a process that then exits waits for the cluster.
const SAME_STOP_SECONDS = 0.5; // One Ctrl-C may arrive twice: from the terminal and from npm.
const TIMER_SECONDS_MAX = 2_000_000; // A longer timer would fire at once.

export class Worker<T extends TasksOf<T> = AnyTasks> {
	#settings: ReturnType<typeof withDefaults>;
	#registration: Start["registration"];
	#handlers = new Map<string, [TaskType, AnyHandler]>();
	#client: Client;
	#graceSeconds: number;
	#log: Log;
	#hasOwnLog: boolean;
	#own: OwnSecrets;
	#runs = new Map<number, Run>();
	#thread: Thread | undefined;
	#running: Promise<void> | undefined;
	#ended = new AbortController();
	#stopping: { since: number; done: Promise<void> } | undefined;
	#grace = new AbortController();
	#accounted = new AbortController();
	#stalls = new Stalls();
	#endRun = () => {};

	constructor(settings: WorkerSettings<T>) {
		this.#settings = withDefaults(settings, ...OWN_SETTINGS);
		this.#client = new Client({ ...this.#settings, tasks: settings.tasks } as Settings<AnyTasks>);
		const { graceSeconds = GRACE_SECONDS } = settings;
		if (!(graceSeconds >= 0))
			throw new TypeError(`graceSeconds must be at least 0, not ${graceSeconds}`);
		this.#graceSeconds = Math.min(graceSeconds, TIMER_SECONDS_MAX);
		this.#log = guarded(settings.log ?? ((...parts) => console.error("quorate:", ...parts)));
		this.#hasOwnLog = Boolean(settings.log);
		this.#own = new OwnSecrets(this.#settings.encryptionKeys);
		const keys = new Keys(this.#settings.encryptionKeys);
		for (const [name, handler] of Object.entries(settings.handlers)) {
			if (typeof handler !== "function")
				throw new TypeError(`the handler of '${name}' is no function`);
			const type = new TaskType(name, settings.tasks, keys);
			if (type.hasSecrets) keys.first();
			this.#handlers.set(name, [type, handler as AnyHandler]);
		}
		if (this.#handlers.size === 0) throw new TypeError("a worker needs at least one handler");
		const types = [...this.#handlers.values()].map(([type]) => type);
		this.#registration = registrationOf(settings, types);
	}

	/**
	 * Run tasks until the worker is stopped or drained. It outlasts any outage of the cluster, and
	 * throws `RequestRefused` if the cluster refuses its registration.
	 */
	run(): Promise<void> {
		if (this.#stopping || this.#ended.signal.aborted) {
			this.#log("run() takes no tasks, because this worker was stopped: create a new Worker");
		}
		this.#running ??= new Promise((resolve, reject) => {
			this.#endRun = resolve;
			this.#run().then(resolve, reject);
		});
		return this.#running;
	}

	/**
	 * Take no more tasks, and give the running ones `graceSeconds` to finish. Then abort them, and
	 * hand each back once its handler has ended. A second call ends the grace period at once, unless
	 * it answers a SIGTERM. Until the worker has stopped, that signal does not end the process.
	 */
	stop(): Promise<void> {
		if (this.#stopping === undefined) {
			// It runs before the program's listener, whose call then counts as the same request.
			const repeat = () => {
				stopping.since = nowSeconds();
			};
			process.prependListener("SIGTERM", repeat);
			const done = this.#stop().finally(() => process.off("SIGTERM", repeat));
			const stopping = { done, since: nowSeconds() };
			this.#stopping = stopping;
		}
		if (nowSeconds() > this.#stopping.since + SAME_STOP_SECONDS) this.#grace.abort();
		return this.#stopping.done;
	}

	async #stop(): Promise<void> {
		if (this.#running === undefined) return;
		const wait = (seconds: number, { signal }: AbortController) =>
			sleep(seconds, signal).catch(() => {});
		this.#tell({ kind: "stop" });
		await wait(this.#graceSeconds, this.#grace);
		this.#grace.abort();
		for (const run of this.#runs.values()) run.handBack();
		await wait(ABORT_SECONDS, this.#ended);
		if (this.#runs.size === 0) {
			this.#tell({ kind: "leave" });
			return this.#running.catch(() => {}); // The caller of `run` gets the error.
		}
		// To leave now would let another worker run these tasks, or the next of their keys, beside them.
		for (const { lease } of this.#runs.values()) {
			this.#log(
				`task ${lease.id} of type '${lease.type}' ignores \`context.signal\`, so it keeps its ` +
					"lease until its handler ends or the process exits",
			);
		}
		this.#tell({ kind: "account" });
		await wait(ACCOUNT_SECONDS, this.#accounted);
		this.#thread?.unref();
		this.#endRun();
	}

	async #run(): Promise<void> {
		const hasLeft = new Int32Array(new SharedArrayBuffer(4));
		// After a crash, leases must expire instead, so that a task that causes it is not run for ever.
		const leaveAtExit = () => {
			if (!this.#grace.signal.aborted) return;
			this.#tell({ kind: this.#runs.size > 0 ? "leave" : "drain" });
			Atomics.wait(hasLeft, 0, 0, LEAVE_SECONDS * 1000);
		};
		try {
			const token = await this.#currentToken();
			if (this.#stopping) return;
			process.on("exit", leaveAtExit);
			if (typeof this.#settings.token === "function") this.#keepTokenFresh();
			const { signal } = this.#ended;
			this.#stalls.watch((seconds) => delay(seconds * 1000, null, { signal, ref: false }));
			await this.#runSession({
				...this.#settings,
				token,
				hasLeft,
				programStalls: this.#stalls.shared,
				registration: this.#registration,
			});
		} finally {
			process.off("exit", leaveAtExit);
			this.#ended.abort();
			this.#grace.abort();
			for (const run of this.#runs.values()) run.handBack();
		}
	}

	#runSession(start: Omit<Start, "leftClusters">): Promise<void> {
		const cluster = knownCluster(start.urls);
		const onReplaced = (left: string[]) => this.#tell({ kind: "replaced", left });
		cluster.listeners.add(onReplaced);
		const workerData: Start = { ...start, leftClusters: [...cluster.left] };
		const thread = new Thread(source, { eval: true, workerData });
		this.#thread = thread;
		return new Promise<void>((resolve, reject) => {
			thread.on("error", reject);
			thread.on("exit", () => reject(new QuorateError("the session's thread has ended")));
			thread.on("message", (message: FromSession) => {
				if (message.kind === "left") resolve();
				else if (message.kind === "replaced") cluster.leave(message.left);
				else if (message.kind !== "refused") this.#receive(message);
				else reject(new RequestRefused(message.status, message.problem));
			});
		}).finally(() => {
			this.#thread = undefined;
			cluster.listeners.delete(onReplaced);
			// Some builds of Bun 1.3 crash when any thread ends, so there it stays, idle.
			if ("Bun" in globalThis) thread.unref();
			else thread.terminate();
		});
	}

	#receive(message: FromSession): void {
		if (message.kind === "run") this.#startAll(message);
		else if (message.kind === "abort") this.#runs.get(message.lease)?.abort(message.reason);
		else if (message.kind === "sent") this.#runs.get(message.lease)?.sent(message.bytes);
		else if (message.kind === "accounted") this.#accounted.abort();
		else if (message.kind === "warning") this.#log(message.message);
	}

	async #startAll({ leases, claims, stalls }: ToRun): Promise<void> {
		const runs = leases.map((lease) => {
			const [type, handler] = this.#handlers.get(lease.type) as [TaskType, AnyHandler];
			const run = new Run(lease, type, (message) => this.#tell(message), this.#log, this.#own);
			this.#runs.set(lease.lease_token, run);
			if (this.#grace.signal.aborted) run.handBack();
			return [run, handler] as const;
		});
		for (const [at, [run, handler]] of runs.entries()) {
			if (this.#stalls.count() > stalls) run.handBack();
			if (claim(claims, at)) await new Promise<void>((begun) => this.#start(run, handler, begun));
			else this.#runs.delete(run.lease.lease_token);
			// Let a handler that has returned report it, before the next one can block the thread.
			await setImmediate();
		}
		this.#tell({ kind: "ready" });
	}

	/** `begun` is called when the data is read, which takes a while if it is encrypted. */
	async #start(run: Run, given: AnyHandler, begun: () => void): Promise<void> {
		const { lease } = run;
		const handler: AnyHandler = (data, context) => {
			begun();
			return given(data, context);
		};
		const outcome = await run.outcome(handler, this.#client, (error, isFinal, isMistake) =>
			this.#logFailure(run, error, isFinal, isMistake),
		);
		begun();
		this.#runs.delete(lease.lease_token);
		if (this.#thread === undefined && "result" in outcome) {
			this.#log(`the result of task ${lease.id} is dropped: the worker has left`);
		}
		this.#tell({ kind: "outcome", lease: lease.lease_token, outcome });
	}

	#logFailure({ lease, hasSecrets }: Run, error: unknown, isFinal: boolean, isMistake?: boolean) {
		const pauses = lease.pauses && (isMistake || !(error instanceof GiveUp));
		const ending = pauses ? `, and pauses until \`quorate resume ${lease.id}\`` : "";
		const outlook = isFinal ? ending : ", and has attempts left";
		const message = `task ${lease.id} of type '${lease.type}' failed${outlook}`;
		if (isFinal || this.#hasOwnLog) {
			this.#log(message, hasSecrets ? masked(error) : withoutOwn(error, this.#own));
			return;
		}
		const text = hasSecrets ? nameOf(error) : this.#own.masked(summary(error));
		console.warn(`quorate: ${message}: ${text}`);
	}

	async #currentToken(): Promise<string | undefined> {
		const token = await currentToken(this.#settings.token);
		this.#own.addToken(token);
		return token;
	}

	async #keepTokenFresh(): Promise<void> {
		const { signal } = this.#ended;
		while (!signal.aborted) {
			try {
				await delay(TOKEN_SECONDS * 1000, null, { signal, ref: false });
				this.#tell({ kind: "token", token: await this.#currentToken() });
			} catch (error) {
				if (!signal.aborted) this.#log(`the token was not renewed: ${messageOf(error)}`);
			}
		}
	}

	#tell(message: ToSession): void {
		this.#thread?.postMessage(message);
	}
}

/** What was thrown or, if logging it would show one of the worker's own secrets, a masked text. */
function withoutOwn(error: unknown, own: OwnSecrets): unknown {
	let text: string;
	try {
		text = inspect(error, { depth: 6, maxStringLength: null });
	} catch {
		text = stackOf(error);
	}
	const clean = own.masked(text);
	return clean === text ? error : clean;
}

/** A logger may fail on what a handler has thrown, which must not end the worker. */
function guarded(log: Log): Log {
	return (...parts) => {
		try {
			log(...parts);
		} catch (error) {
			console.error(`quorate: ${parts[0]}; logging it failed: ${messageOf(error)}`);
		}
	};
}

function registrationOf<T extends TasksOf<T>>(settings: WorkerSettings<T>, types: TaskType[]) {
	const { name, tags, slots = 4 } = settings;
	const declared = types.map((type) => type.options.queue ?? "default");
	const registration = {
		...{ name, tags, code_version: settings.codeVersion, large: true },
		queues: settings.queues ?? ["default", ...declared],
		types: types.map((type) => type.name),
		options: settings.tasks && Object.fromEntries(types.map((type) => [type.name, type.options])),
	};
	return { ...(plain(registration, "settings") as Members), slots };
}
