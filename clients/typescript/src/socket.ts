// Concurrent calls over one WebSocket of the runtime. See docs/reference/connect.md.
// It closes itself when it is idle, because it would keep the program from ending.

import { type Bytes, type Members, type Plain, pack, packedArray, unpack } from "./msgpack.js";
import { type Answer, type Attempt, LOST, unanswered } from "./requests.js";
import { unlessAborted } from "./waiting.js";

interface Pending {
	number: number;
	frame: Bytes;
	/** Set if it is a `complete` that may join others in one call. */
	result?: Members;
	settle(answer: Answer | undefined): void;
}

const PROTOCOLS = ["quorate.1.5"];
const CALLS_MAX = 900; // A node takes 1,000.
const FRAMES_MAX = 1_000;
const MESSAGE_BYTES_MAX = 60 * 1024; // A larger call would hold up the others.
const OPEN_SECONDS = 3;
const IDLE_SECONDS = 0.25;
const CLOSE_SECONDS = 1;

// The calls of one turn of the event loop share a message.
const { setImmediate: soon = setTimeout } = globalThis as {
	setImmediate?: (run: () => void) => void;
};

export class Socket {
	/** Whether it takes no more calls. It closes when the others are answered. */
	isRetired = false;
	#socket: WebSocket;
	#close: () => void;
	#isOpen = false;
	#hasAnswered = false;
	#lastNumber = 0;
	#pending = new Map<number, Pending["settle"]>();
	#unsent = new Map<number, Pending>();
	#cancels: Bytes[] = [];
	#willFlush = false;
	#timer: ReturnType<typeof setTimeout>;

	/** `onFailure` is called if it ends before its first reply, or if a call gets none in time. */
	constructor(
		url: string,
		readonly token: string | undefined,
		readonly onFailure: () => void,
	) {
		[this.#socket, this.#close] = connect(url, token);
		const end = () => {
			if (!this.#hasAnswered && !this.isRetired) onFailure();
			this.end();
		};
		this.#timer = setTimeout(end, OPEN_SECONDS * 1000);
		this.#socket.binaryType = "arraybuffer";
		this.#socket.onerror = this.#socket.onclose = end;
		this.#socket.onmessage = ({ data }) => this.#receive(data);
		this.#socket.onopen = () => {
			this.#isOpen = true;
			clearTimeout(this.#timer);
			this.#flush();
			this.#endIfIdle();
		};
	}

	get hasRoom(): boolean {
		return this.#pending.size + this.#unsent.size < CALLS_MAX;
	}

	/** Resolves to nothing if the call was not sent, so that it should use HTTP. */
	async call({ name, parameters, prefer, timeoutSeconds, signal }: Attempt) {
		const number = ++this.#lastNumber;
		const frame = pack(["call", number, name, parameters, prefer ? { prefer } : {}]);
		if (frame.length > MESSAGE_BYTES_MAX) return undefined;
		let timer: ReturnType<typeof setTimeout> | undefined;
		const answered = new Promise<Answer | undefined>((settle) => {
			const result = name === "complete" ? parameters : undefined;
			this.#unsent.set(number, { number, frame, result, settle });
			timer = setTimeout(() => {
				this.isRetired = true;
				this.onFailure();
				const reason = `timed out after ${Math.round(timeoutSeconds)} s`;
				settle(this.#isOpen ? unanswered(LOST, reason) : undefined);
			}, timeoutSeconds * 1000);
		});
		this.#flushSoon();
		try {
			return await unlessAborted(answered, signal);
		} finally {
			clearTimeout(timer);
			this.#unsent.delete(number);
			if (this.#pending.delete(number)) {
				this.#cancels.push(pack(["cancel", number]));
				this.#flushSoon();
			}
			this.#endIfIdle();
		}
	}

	#flushSoon(): void {
		if (!this.#willFlush) soon(() => this.#flush());
		this.#willFlush = true;
	}

	#flush(): void {
		this.#willFlush = false;
		if (this.#socket.readyState !== WebSocket.OPEN) return;
		while (this.#cancels.length > 0) {
			this.#socket.send(packedArray(this.#cancels.splice(0, FRAMES_MAX)));
		}
		let [calls, bytes]: [Pending[], number] = [[], 0];
		for (const call of this.#unsent.values()) {
			if (bytes + call.frame.length > MESSAGE_BYTES_MAX) {
				this.#send(calls);
				[calls, bytes] = [[], 0];
			}
			calls.push(call);
			bytes += call.frame.length;
		}
		if (calls.length > 0) this.#send(calls);
		this.#unsent.clear();
	}

	#send(calls: Pending[]): void {
		const results = calls.filter((call) => call.result);
		const sent =
			results.length > 1 ? [...calls.filter((call) => !call.result), this.#joined(results)] : calls;
		for (const { number, settle } of sent) this.#pending.set(number, settle);
		this.#socket.send(packedArray(sent.map((call) => call.frame)));
	}

	/** One call for several results. One that is refused is sent again alone, to learn why. */
	#joined(calls: Pending[]): Pending {
		const { number } = calls[0] as Pending;
		const results = calls.map(({ result: it }) => [it?.id, it?.lease_token, it?.result] as Plain);
		const settle = (answer: Answer | undefined) => {
			const { refused } = (answer?.value ?? {}) as { refused?: unknown[] };
			for (const call of calls) {
				const isRefused =
					refused?.includes(call.result?.lease_token) ?? (answer?.status ?? 0) <= 500;
				call.settle(isRefused ? undefined : answer);
			}
		};
		return { number, frame: pack(["call", number, "complete_batch", { results }]), settle };
	}

	#receive(data: ArrayBuffer): void {
		try {
			const frames = unpack(new Uint8Array(data)) as [string, number, number, Plain][];
			for (const [kind, number, status, value] of frames) {
				if (kind === "leaving") this.isRetired = true;
				if (kind !== "reply") continue;
				this.#hasAnswered = true;
				this.#pending.get(number)?.({ status, value });
				this.#pending.delete(number);
			}
		} catch {
			this.onFailure(); // The peer is not a node.
			this.end();
		}
	}

	#endIfIdle(): void {
		const isIdle = () => this.#pending.size + this.#unsent.size === 0;
		if (!this.#isOpen || !isIdle()) return;
		clearTimeout(this.#timer);
		this.#timer = setTimeout(() => isIdle() && this.end(), IDLE_SECONDS * 1000);
	}

	end(): void {
		this.isRetired = true;
		clearTimeout(this.#timer);
		this.#socket.onerror = this.#socket.onclose = () => {};
		this.#close();
		for (const settle of this.#pending.values()) settle(unanswered(LOST, "the connection closed"));
		for (const { settle } of this.#unsent.values()) settle(undefined);
		this.#pending.clear();
		this.#unsent.clear();
	}
}

type Sent = { headers: string; socket: { destroy(): void } };
type Channels = Record<
	"subscribe" | "unsubscribe",
	(name: string, on: (sent: Sent) => void) => void
>;

/**
 * Open a WebSocket, and return it with a function that closes it.
 *
 * `close()` waits for the peer, so a frozen node would keep the program from ending. Bun has
 * `terminate()` for that, and Node.js names the TCP connection on a diagnostics channel.
 */
function connect(url: string, token: string | undefined): [WebSocket, () => void] {
	const { process } = globalThis as { process?: { getBuiltinModule?(name: string): Channels } };
	const channels = process?.getBuiltinModule?.("node:diagnostics_channel");
	const id = crypto.randomUUID();
	const headers = { "X-Request-Id": id, ...(token && { Authorization: `Bearer ${token}` }) };
	const options = { protocols: PROTOCOLS, headers } as unknown as string[];
	const socket = new WebSocket(`${url.replace("http", "ws")}/connect`, options);
	let terminate = () => (socket as { terminate?(): void }).terminate?.();
	const note = (sent: Sent) => {
		if (sent.headers.includes(id)) terminate = () => sent.socket.destroy();
	};
	const unsubscribe = () => channels?.unsubscribe("undici:client:sendHeaders", note);
	channels?.subscribe("undici:client:sendHeaders", note);
	socket.addEventListener("open", unsubscribe);
	const close = () => {
		unsubscribe();
		if (socket.readyState >= WebSocket.CLOSING) return;
		const timer = setTimeout(terminate, CLOSE_SECONDS * 1000);
		socket.addEventListener("close", () => clearTimeout(timer));
		socket.close();
	};
	return [socket, close];
}
