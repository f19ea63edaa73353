// The handlers of rule_handlers.py. Its argument has further settings, as JSON.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { GiveUp, Worker } from "quorate/worker";
import { tasks } from "./tasks.js";

const { exits = true, ...settings } = JSON.parse(process.argv[2]) as { exits?: boolean };
const worker = new Worker({
	...settings,
	tasks,
	handlers: {
		"rule.report": async ({ count }, context) => {
			for (let number = 0; number < count; number++) await context.emit(number);
			context.progress(count);
			return context.leaseToken;
		},
		"rule.throw": ({ gives_up }, context) => {
			throw gives_up ? new GiveUp("no use") : new TypeError(`attempt ${context.attempt}`);
		},
		"rule.export": async ({ gate, listens }, context) => {
			context.progress("started");
			while (!existsSync(gate) && !(listens && context.signal.aborted)) {
				await new Promise((resolve) => setTimeout(resolve, 20));
			}
			writeFileSync(`${gate}.ended`, "");
			return "complete";
		},
		"rule.block": ({ seconds }) => {
			Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, seconds * 1000);
		},
		"rule.read": async ({ pipe }) => {
			// The worker asks for more tasks only once this one has given up the thread.
			for (const _ of [1, 2]) await new Promise((resolve) => setTimeout(resolve, 1));
			readFileSync(pipe, "utf8");
		},
		"rule.derive": async (_, context) => (await context.submit("parked")).id,
		"rule.echo": ({ content }) => content,
	},
});
process.on("SIGTERM", () => worker.stop());
process.on("SIGINT", () => worker.stop());
await worker.run();
console.log("stopped");
if (exits) process.exit(0);
