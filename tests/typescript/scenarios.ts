// Performs the steps of scenarios.py, and prints what each gives.

import { Client, type Handle, NoResult, QuorateError, RequestRefused } from "quorate";
import { tasks } from "./tasks.js";

const client = new Client({ tasks }) as unknown as Client;
let handle: Handle;

// biome-ignore lint/suspicious/noExplicitAny: The steps come from JSON.
const STEPS: Record<string, (...given: any[]) => Promise<unknown>> = {
	async submit(type, data, options) {
		handle = await client.submit(type, data, options);
		return handle.isDuplicate ? "duplicate" : "new";
	},
	async many(list: { type: string }[]) {
		const handles = await client.submitMany(list);
		return Promise.all(handles.map(async (each) => [each.isDuplicate, await each.result()]));
	},
	async follow(type, data) {
		handle = await client.submit(type, data, { depends_on: [handle] });
	},
	async find(type, id) {
		handle = client.handle(type, id);
	},
	async fields(names: string[]) {
		const task = await handle.task();
		return names.map((name) => task[name]);
	},
	async output(withGaps) {
		const seen: unknown[] = [];
		const onGap = withGaps ? (missed: number) => seen.push({ missed }) : undefined;
		for await (const value of handle.output({ onGap })) seen.push(String(value).slice(0, 9));
		return seen;
	},
	async watch() {
		let last: unknown;
		for await (const task of handle.watch()) last = [task.status, task.last_progress];
		return last;
	},
	result: () => handle.result(),
	signal: (name, data, id) => handle.signal(name, data, { id }),
	step: (name, newer) => handle.step(name, { newer }),
	cancel: () => handle.cancel(),
	retry: async () => void (await handle.retry()),
};

function described(error: unknown) {
	if (error instanceof RequestRefused) return { refused: error.code };
	if (error instanceof NoResult) return { [error.name]: error.task.error };
	if (error instanceof QuorateError && error.name === "InvalidValue") return "invalid";
	throw error;
}

const outcomes: Record<string, unknown[]> = {};
const scenarios: Record<string, [string, ...unknown[]][]> = JSON.parse(process.argv[2]);
for (const [name, steps] of Object.entries(scenarios)) {
	outcomes[name] = [];
	for (const [step, ...given] of steps) {
		outcomes[name].push(await STEPS[step](...given).catch(described));
	}
}
console.log(JSON.stringify(outcomes));
