// Sends a request to one node after another, until one answers or the time is up.
// After a lost response, it repeats a request only if a second execution does no harm. The rules and
// the times are those of quorate/client/failover.py.

import { NoQuorum, OutcomeUnknown, type Problem, RequestRefused } from "./errors.js";
import { type Greeting, greet, overHttp } from "./http.js";
import { type KnownCluster, knownCluster } from "./known-cluster.js";
import {
	type Answer,
	type Attempt,
	isRepeatable,
	LOST,
	type Request,
	ROUTES,
	UNREACHED,
	unanswered,
} from "./requests.js";
import { currentToken, type Token } from "./settings.js";
import { Sockets } from "./sockets.js";
import { nowSeconds, Permits, sleep, unlessAborted } from "./waiting.js";

export interface CallerSettings {
	urls: string[];
	token: Token;
	webSocket: boolean;
	patienceSeconds: number;
}

interface Node {
	url: string;
	sockets: Sockets;
	greeting?: Promise<Greeting>;
	/** When it last answered, or was greeted. */
	heardAt: number;
	/** Why it was last avoided. */
	failure?: Answer;
}

/** A request, and the state of its attempts. */
interface Call {
	request: Request;
	until: number;
	/** What a large body adds to `until`. */
	transferSeconds: number;
}

const FULL = 429;
const FAILED = 500;
const UNAVAILABLE = 503;
const PASSING = [UNREACHED, FULL, UNAVAILABLE, LOST];
const PASSING_AT_PROXY = [404, 408, 421, 425]; // A proxy may say 404 while it knows no node.
const LEFT_TO_CALLER = ["queue_full", "steps_full"];
const ANSWER_SECONDS = 10;
const LEADER_SECONDS = 5; // How long a node waits for a leader, unless it is asked otherwise.
const QUIET_SECONDS = 2;
const CROWDED_WAIT_SECONDS = 1;
const PAUSES_SECONDS = [0.05, 0.1, 0.2, 0.5]; // After each round through all nodes; later, 1 s.
const RETRY_AFTER_SECONDS_MAX = 60;

export class Caller {
	#nodes: Node[];
	#settings: CallerSettings;
	#cluster: KnownCluster;
	#answeredAt = Number.NEGATIVE_INFINITY;
	#calls = new Permits(400);
	// Each needs a connection. Together they stay below the 256 requests that Bun sends at once.
	#httpCalls = new Permits(64);
	#httpPolls = new Permits(128);

	constructor(settings: CallerSettings) {
		this.#settings = settings;
		this.#cluster = knownCluster(settings.urls);
		this.#nodes = settings.urls.map((url) => ({
			url,
			heardAt: 0,
			sockets: new Sockets(url, settings),
		}));
	}

	/** Throws `RequestRefused`, `NoQuorum`, `OutcomeUnknown`, or the reason of the signal. */
	async call<T>(request: Request): Promise<T> {
		request.signal?.throwIfAborted();
		const patience = request.patienceSeconds ?? this.#settings.patienceSeconds;
		const until = nowSeconds() + patience + (request.waitSeconds ?? 0);
		const call = { request, until, transferSeconds: 0 };
		if (isPoll(request)) return (await this.#repeat(call)) as T;
		const hasWaited = await this.#queue(call, this.#calls);
		try {
			if (hasWaited && patience > 0 && nowSeconds() >= call.until) {
				throw new NoQuorum(`request not sent: earlier requests to ${this.#urls()} did not succeed`);
			}
			return (await this.#repeat(call)) as T;
		} finally {
			this.#calls.release();
		}
	}

	/** Take a permit. Time in the queue does not count while earlier requests are answered. */
	async #queue(call: Call, permits: Permits): Promise<boolean> {
		const began = nowSeconds();
		const hasWaited = await permits.take(call.request.signal);
		call.until += Math.max(0, this.#answeredAt - began);
		return hasWaited;
	}

	async #repeat(call: Call): Promise<unknown> {
		const { name, signal } = call.request;
		let mayHaveHappened = false;
		let last: { failures: number; node: Node; answer: Answer } | undefined;
		for (let failures = 1; ; failures++) {
			const node = this.#nodes[0] as Node;
			const answer = await this.#attempt(node, call);
			const { status } = answer;
			const problem = answer.value as Problem;
			if (!isRetried(status, problem)) {
				this.#answeredAt = node.heardAt = nowSeconds();
				if (status < 300) return answer.value;
				if (status >= FAILED) this.#avoid(node, answer);
				throw new RequestRefused(status, problem);
			}
			this.#avoid(node, answer);
			mayHaveHappened ||= isInDoubt(status, problem) && !ROUTES[name].startsWith("GET");
			// A node that is down must not hide why the others refuse.
			const isRecent = last !== undefined && failures - last.failures < this.#nodes.length;
			if (!last || !isRecent || status !== UNREACHED || last.answer.status === UNREACHED) {
				last = { failures, node, answer };
			}
			const rounds = failures / this.#nodes.length;
			const pause = Number.isInteger(rounds) ? (PAUSES_SECONDS[rounds - 1] ?? 1) : 0;
			const left = secondsLeft(call);
			if ((mayHaveHappened && !isRepeatable(name)) || pause >= left) {
				const message = `request to ${this.#urls()} failed; last error from ${last.node.url}: ${reasonOf(last.answer)}`;
				if (mayHaveHappened) throw new OutcomeUnknown(message);
				if (last.answer.status !== FULL) throw new NoQuorum(message);
				throw new RequestRefused(FULL, last.answer.value as Problem);
			}
			// A late heartbeat would cost the worker its leases.
			const asked = pause > 0 && name !== "heartbeat" ? (answer.retryAfterSeconds ?? 0) : 0;
			await sleep(Math.max(pause, Math.min(asked, left, RETRY_AFTER_SECONDS_MAX)), signal);
		}
	}

	async #attempt(node: Node, call: Call): Promise<Answer> {
		const { name, signal } = call.request;
		// `fetch` reconnects unnoticed, so after a quiet time another cluster may have the address.
		if (nowSeconds() > node.heardAt + QUIET_SECONDS) node.greeting = undefined;
		// `fetch` does not always tell whether it has sent anything, but a greeting is harmless.
		if (node.greeting === undefined || !isRepeatable(name)) {
			node.greeting = greet(node.url);
			node.heardAt = nowSeconds();
		}
		const { clusterId, failure } = await unlessAborted(node.greeting, signal);
		if (failure !== undefined) return failure;
		// Another client of this process may have left that cluster since the greeting.
		const obstacle = this.#cluster.meet(node.url, clusterId);
		node.sockets.keepTo(obstacle === undefined ? clusterId : undefined);
		if (obstacle !== undefined) return unanswered(UNREACHED, obstacle);
		const token = await unlessAborted(currentToken(this.#settings.token), signal);
		return node.sockets.send(attemptOf(call, token), () => this.#overHttp(node, call, token));
	}

	async #overHttp(node: Node, call: Call, token: string | undefined): Promise<Answer> {
		const permits = isPoll(call.request) ? this.#httpPolls : this.#httpCalls;
		const { failure } = node;
		const hasWaited = await this.#queue(call, permits);
		try {
			if (hasWaited && node.failure && node.failure !== failure) {
				return unanswered(UNREACHED, reasonOf(node.failure));
			}
			const attempt = attemptOf(call, token, permits.isCrowded ? CROWDED_WAIT_SECONDS : undefined);
			return await overHttp(node.url, attempt, (seconds) => {
				call.transferSeconds = seconds;
			});
		} finally {
			permits.release();
		}
	}

	#avoid(node: Node, answer: Answer): void {
		if (this.#nodes[0] !== node) return; // Another request has done it.
		if (answer.status !== FULL) Object.assign(node, { greeting: undefined, failure: answer });
		this.#nodes = [...this.#nodes.slice(1), node];
	}

	#urls(): string {
		return this.#settings.urls.toSorted().join(", ");
	}
}

function attemptOf(call: Call, token: string | undefined, waitSecondsMax = Infinity): Attempt {
	const {
		name,
		parameters,
		signal,
		waitSeconds = 0,
		answerSeconds = ANSWER_SECONDS,
	} = call.request;
	const given = typeof parameters === "function" ? parameters() : parameters;
	const wait = Math.min(waitSeconds, waitSecondsMax);
	// Near the deadline, the node is asked to say in time whether it has executed the request.
	const left = Math.max(1, Math.ceil(secondsLeft(call)));
	const preferences = name.startsWith("submit") ? ["return=minimal"] : [];
	if (left < LEADER_SECONDS) preferences.push(`wait=${left}`);
	return {
		name,
		parameters: wait > 0 ? { ...given, wait } : given,
		prefer: preferences.join(", "),
		token,
		timeoutSeconds: wait + Math.min(answerSeconds, left + 1),
		onPart: call.request.onPart,
		needsHttp: call.request.needsHttp,
		signal,
	};
}

function secondsLeft({ until, transferSeconds }: Call): number {
	return until + transferSeconds - nowSeconds();
}

/** A heartbeat counts as a poll, so that it does not queue behind reports. */
function isPoll({ name, waitSeconds }: Request): boolean {
	return waitSeconds !== undefined || name === "heartbeat";
}

function isRetried(status: number, problem: Problem): boolean {
	if (PASSING.includes(status)) return !LEFT_TO_CALLER.includes(problem.code ?? "");
	return (status >= FAILED || PASSING_AT_PROXY.includes(status)) && problem.code === undefined;
}

/** Only a node's 503 proves that nothing was executed. A proxy may have passed the request on. */
function isInDoubt(status: number, problem: Problem): boolean {
	return status >= FAILED && (status !== UNAVAILABLE || problem.code === undefined);
}

function reasonOf({ status, value }: Answer): string {
	return (value as Problem).detail ?? `it answered with HTTP ${status}`;
}
