import { Worker } from "quorate/worker";
import { tasks } from "./tasks.ts";

const worker = new Worker({
	tasks,
	tags: ["node"],
	handlers: {
		"story.render": ({ text }) => `<p>${text.replaceAll("&", "&amp;").replaceAll("<", "&lt;")}</p>`,
	},
});
process.on("SIGTERM", () => worker.stop());
await worker.run();
