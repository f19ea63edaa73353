// Does what each line of its input says, and prints a number. program.py does the same in Python.

import { createInterface } from "node:readline";
import { Client } from "quorate";
import { Worker } from "quorate/worker";
import { tasks } from "./tasks.ts";

const client = new Client({ tasks });
const times = (count, make) => Promise.all(Array.from({ length: count }, make));

const ORDERS = {
	async submit(queue, count, callers) {
		await times(callers, async () => {
			for (let a = 0; a < count / callers; a++) await client.submit("add", { a, b: 1 }, { queue });
		});
	},

	work(queue, slots) {
		new Worker({ tasks, queues: [queue], slots, handlers: { add: ({ a, b }) => a + b } }).run();
	},

	/** The longest time from an `emit` to its reader, while other readers wait. */
	async read(idleIds, ticks) {
		const ending = new AbortController();
		const { signal } = ending;
		const idle = Promise.allSettled(
			idleIds.map((id) => client.handle("add", id).output({ signal }).next()),
		);
		let longest = 0;
		for await (const emitted of (await client.submit("tick", { ticks })).output()) {
			longest = Math.max(longest, Date.now() / 1000 - emitted);
		}
		ending.abort();
		await idle;
		return longest;
	},

	/** Check chains of a recursive union. The signal ends each call before it sends anything. */
	async check(terms, depth) {
		let term = null;
		for (let level = 0; level < depth; level++) term = { inner: term, op: "or" };
		const signal = AbortSignal.abort();
		for (let done = 0; done < terms; done += 600) {
			const data = { terms: Array(600 / depth).fill(term) };
			await client.submit("search", data, { signal }).catch((error) => {
				if (error !== signal.reason) throw error;
			});
		}
	},
};

for await (const line of createInterface({ input: process.stdin })) {
	const [name, ...given] = JSON.parse(line);
	console.log(String((await ORDERS[name](...given)) ?? 0));
}
process.exit(0);
