// Makes the calls of test_client_rules.py, one for each line of its input.

import { createInterface } from "node:readline";
import { Client } from "quorate";
import { tasks } from "./tasks.js";

const settings = JSON.parse(process.argv[2]) as { patienceSeconds: number };
const client = new Client(settings);
const CALLS: Record<string, (typeOrQueue: string, id: string) => Promise<unknown>> = {
	submit: async (queue) => (await client.submit("parked", null, { queue })).isDuplicate,
	submit_batch: async (queue) =>
		(await client.submitMany([1, 2].map(() => ({ type: "parked", queue })))).length,
	async declared(queue, id) {
		const declaring = new Client({ ...settings, tasks });
		return (await declaring.submit("rule.throw", { gives_up: true }, { queue, id })).isDuplicate;
	},
	task: (type, id) => client.handle(type, id).result(),
	async task_output(type, id) {
		const values = [];
		for await (const value of client.handle(type, id).output()) values.push(value);
		return values;
	},
	signal: (type, id) => client.handle(type, id).signal("answer", 1),
	cancel: (type, id) => client.handle(type, id).cancel(),
	resume: (type, id) => client.handle(type, id).resume(),
	settle: (type, id) =>
		client.handle(type, id).resume({
			from: "charge",
			results: { charge: { id: "ch_1" } },
			past: ["flag"],
			accept: ["charge"],
			fail: ["ship"],
		}),
	again: (type, id) => client.handle(type, id).resume({ overtaken: true, from_start: true }),
	retry: (type, id) => client.handle(type, id).retry(),
};

for await (const line of createInterface({ input: process.stdin })) {
	const [name, first, second] = JSON.parse(line);
	// Beside another request, the call uses a WebSocket if it can.
	const other = client
		.handle("any", crypto.randomUUID())
		.watch()
		.next()
		.catch(() => {});
	const outcome = await CALLS[name](first, second).catch((error) => error.code ?? error.name);
	await other;
	console.log(JSON.stringify(outcome ?? null));
}
