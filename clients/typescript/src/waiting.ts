// Waits that an `AbortSignal` can end. None leaves a timer or a listener behind.

export function nowSeconds(): number {
	return performance.now() / 1000;
}

// One listener serves all waits of a signal, because Node.js warns of more than ten.
const waits = new WeakMap<AbortSignal, Set<() => void>>();

/** Wait for `work`, or throw the signal's reason. */
export async function unlessAborted<T>(work: Promise<T>, signal?: AbortSignal): Promise<T> {
	if (signal === undefined) return work;
	let abort = () => {};
	const aborted = new Promise<never>((_, reject) => {
		abort = () => reject(signal.reason);
	});
	const others = waitsOf(signal).add(abort);
	if (signal.aborted) abort();
	try {
		return await Promise.race([aborted, work]);
	} finally {
		others.delete(abort);
	}
}

function waitsOf(signal: AbortSignal): Set<() => void> {
	const known = waits.get(signal);
	if (known !== undefined) return known;
	const all = new Set<() => void>();
	waits.set(signal, all);
	signal.addEventListener("abort", () => {
		for (const abort of all) abort();
	});
	return all;
}

export async function sleep(seconds: number, signal?: AbortSignal): Promise<void> {
	let timer: ReturnType<typeof setTimeout> | undefined;
	const slept = new Promise((resolve) => {
		timer = setTimeout(resolve, seconds * 1000);
	});
	await unlessAborted(slept, signal).finally(() => clearTimeout(timer));
}

/** Limits how many requests are in progress. */
export class Permits {
	#free: number;
	#waiters = new Set<() => void>();

	constructor(count: number) {
		this.#free = count;
	}

	get isCrowded(): boolean {
		return this.#waiters.size > 0;
	}

	/** Callers are served in order of arrival. Returns whether this one had to wait. */
	async take(signal?: AbortSignal): Promise<boolean> {
		if (this.#free > 0) {
			this.#free--;
			return false;
		}
		let grant = () => {};
		const granted = new Promise<void>((resolve) => {
			grant = resolve;
		});
		this.#waiters.add(grant);
		try {
			await unlessAborted(granted, signal);
			return true;
		} catch (error) {
			if (!this.#waiters.delete(grant)) this.release();
			throw error;
		}
	}

	release(): void {
		const [next] = this.#waiters;
		if (next === undefined) this.#free++;
		else {
			this.#waiters.delete(next);
			next();
		}
	}
}
