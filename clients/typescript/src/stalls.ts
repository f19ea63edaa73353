// Counts the times when a thread did not run: it was blocked, or its process or host was suspended.
// During a stall, the cluster may take back or cancel the tasks that wait for the thread.

const STALL_MS = 1_000;
const TICK_SECONDS = 0.25;

export class Stalls {
	/** The count as of the last look, for the other thread. */
	readonly shared = new Int32Array(new SharedArrayBuffer(4));
	#awakeAt = Date.now(); // Unlike `performance.now`, it runs on while the host sleeps.

	/** Keep looking until `sleep` throws, so that idle time is no stall. */
	async watch(sleep: (seconds: number) => Promise<unknown>): Promise<void> {
		this.#awakeAt = Date.now();
		try {
			for (; ; this.count()) await sleep(TICK_SECONDS);
		} catch {
			// The worker has ended.
		}
	}

	/** It includes a stall that has just ended. */
	count(): number {
		const now = Date.now();
		if (now - this.#awakeAt >= STALL_MS) Atomics.add(this.shared, 0, 1);
		this.#awakeAt = now;
		return Atomics.load(this.shared, 0);
	}
}
