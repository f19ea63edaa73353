// Chooses between HTTP and a WebSocket for each request to one node.
// A request that is alone uses HTTP, so that a short program opens nothing that outlasts it.

import { type Answer, type Attempt, isRepeatable } from "./requests.js";
import { Socket } from "./socket.js";
import { nowSeconds } from "./waiting.js";

// A heartbeat must not wait behind a large message.
const ONLY_HTTP = ["task_value", "heartbeat"];
// After a WebSocket has failed, HTTP is used for a while. A proxy may not pass WebSockets, and only
// `fetch` shows that a large response is still arriving.
const PAUSE_SECONDS_MAX = 60;

export class Sockets {
	#url: string;
	#clusterId: string | undefined;
	#sockets: Socket[] = [];
	#pausedUntil: number;
	#pauseSeconds = 0;
	/** The requests in progress over HTTP. Only those with the same token could share a socket. */
	#countsByToken = new Map<string | undefined, number>();

	constructor(url: string, { webSocket }: { webSocket: boolean }) {
		this.#url = url;
		this.#pausedUntil = webSocket && "WebSocket" in globalThis ? 0 : Infinity;
	}

	/** Close the sockets if they were opened to another cluster, which may still run. */
	keepTo(clusterId: string | undefined): void {
		if (clusterId !== this.#clusterId) for (const each of this.#sockets.splice(0)) each.end();
		this.#clusterId = clusterId;
	}

	async send(attempt: Attempt, overHttp: () => Promise<Answer>): Promise<Answer> {
		const socket = this.#socketFor(attempt);
		const answer = socket && (await socket.call(attempt));
		if (answer !== undefined) return answer;
		this.#count(attempt.token, 1);
		return overHttp().finally(() => this.#count(attempt.token, -1));
	}

	#socketFor({ name, token, needsHttp }: Attempt): Socket | undefined {
		if (needsHttp || ONLY_HTTP.includes(name) || !isRepeatable(name)) return undefined;
		this.#sockets = this.#sockets.filter((each) => !each.isRetired);
		const own = this.#sockets.filter((each) => each.token === token);
		const free = own.find((each) => each.hasRoom);
		const isAlone = own.length === 0 && !this.#countsByToken.has(token) && name !== "lease";
		if (free !== undefined || isAlone || nowSeconds() < this.#pausedUntil) return free;
		try {
			this.#sockets.push(new Socket(this.#url, token, () => this.#pause()));
			return this.#sockets.at(-1);
		} catch {
			this.#pausedUntil = Infinity; // This runtime's WebSocket cannot send headers.
			return undefined;
		}
	}

	/** The pause begins with a second, and doubles while the failures go on. */
	#pause(): void {
		const sinceLast = nowSeconds() - this.#pausedUntil;
		if (sinceLast < 0) return;
		const doubled = sinceLast > 2 * PAUSE_SECONDS_MAX ? 0 : 2 * this.#pauseSeconds;
		this.#pauseSeconds = Math.min(Math.max(1, doubled), PAUSE_SECONDS_MAX);
		this.#pausedUntil = nowSeconds() + this.#pauseSeconds;
	}

	#count(token: string | undefined, change: number): void {
		const count = (this.#countsByToken.get(token) ?? 0) + change;
		if (count > 0) this.#countsByToken.set(token, count);
		else this.#countsByToken.delete(token);
	}
}
