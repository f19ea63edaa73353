// A handler's `AbortSignal`, which knows whether the handler can have seen its abort.
// It is a real signal and no proxy, because `fetch` accepts nothing else.

import { getEventListeners } from "node:events";

// Bun's built-in functions, such as `fetch`, follow a signal without a listener that can be seen.
const HIDES_LISTENERS = "Bun" in globalThis;
// Deno's leave a trace under these symbols.
const DENO_FOLLOWERS = ["[[abortAlgos]]", "[[dependentSignals]]"];

let combined: WeakSet<AbortSignal> | undefined;

export class WatchedSignal {
	#isSeen = false;
	#controller = new AbortController();
	#isAborted = false;
	/** How often the handler took the signal without checking it next, and so to pass it on. */
	#passedOn = 0;
	#isJustTaken = false;

	constructor() {
		combined ??= watchCombinations();
		const { signal } = this.#controller;
		for (const name of ["aborted", "reason", "throwIfAborted"]) {
			const get = () => {
				this.#isSeen ||= this.#isAborted;
				if (this.#isJustTaken) this.#passedOn--;
				this.#isJustTaken = false;
				return Reflect.get(AbortSignal.prototype, name, signal);
			};
			Object.defineProperty(signal, name, { get, configurable: true });
		}
	}

	/** Ask this only after the abort. */
	get mayBeSeen(): boolean {
		const isPassedOn = HIDES_LISTENERS && this.#passedOn > 0;
		return this.#isSeen || isPassedOn || combined?.has(this.#controller.signal) === true;
	}

	take(): AbortSignal {
		this.#passedOn++;
		this.#isJustTaken = true;
		return this.#controller.signal;
	}

	abort(reason: DOMException): void {
		if (this.#isAborted) return;
		const { signal } = this.#controller;
		this.#isSeen = isFollowed(signal);
		this.#controller.abort(reason);
		this.#isAborted = true;
	}
}

function isFollowed(signal: AbortSignal): boolean {
	if (signal.onabort || getEventListeners(signal, "abort").length > 0) return true;
	return Object.getOwnPropertySymbols(signal).some(
		(key) => DENO_FOLLOWERS.includes(key.description ?? "") && Reflect.get(signal, key),
	);
}

/** `AbortSignal.any` leaves no public trace on its sources, so a wrapper notes them. */
function watchCombinations(): WeakSet<AbortSignal> {
	const sources = new WeakSet<AbortSignal>();
	const any = AbortSignal.any.bind(AbortSignal);
	Reflect.set(AbortSignal, "any", (given: Iterable<AbortSignal>) => {
		const signals = [...given];
		const result = any(signals);
		for (const each of signals) sources.add(each);
		return result;
	});
	return sources;
}
