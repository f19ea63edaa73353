// All queues: how many tasks wait, for how long, and the buttons that pause or empty one.

import { change, part, read, readAll } from "../api.js";
import { act, ask } from "../ask.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { queueCharts } from "../figures.js";
import { compact, counted, number, rough } from "../format.js";
import { follow } from "../many.js";
import {
	DANGER,
	empty,
	link,
	nextPage,
	none,
	p,
	pausedTag,
	request,
	rowButton,
	rowLink,
	table,
	titled,
	unservedTag,
} from "../parts.js";
import { to } from "../route.js";
import { rangeChoice, rangeName, rangeOf, readStatistics } from "../statistics.js";
import { isServed } from "../verdicts.js";

const COLUMNS = {
	Queue: "grow lead",
	Waiting: "n",
	Trend: "wider",
	Oldest: "n",
	Running: "n",
	Retrying: "n wider",
	Scheduled: "n wider",
	Blocked: "n wide",
	Failed: "n",
	"In, out / s": "n wide",
	"": "actions",
};

export const queues = {
	title: () => "Queues",
	events: () => ({}),

	async load({ query }) {
		const [page, { workers }, flow] = await Promise.all([
			read("queues", { cursor: query.cursor }),
			readAll("workers"),
			rangeOf(query).then((range) => readStatistics("", { range, limit: 100 })),
		]);
		return { ...page, workers, flow };
	},

	view({ queues: queueList, next, workers, flow }, route) {
		if (!queueList.length) {
			return [
				titled("Queues"),
				empty(
					"No queue has tasks",
					p("A queue exists as soon as a task names it:"),
					request("tasks", '{"type": "process", "data": 1, "queue": "images"}'),
				),
			];
		}
		const isPart = next || route.query.cursor;
		const rows = queueList.map((queue) => ({
			key: queue.name,
			cells: cells(queue, workers, flow),
		}));
		return [
			titled(
				["Queues", h("small", `${number(queueList.length)}${isPart ? " and more" : ""}`)],
				rangeChoice(flow.range, route),
			),
			table("Queues", COLUMNS, rows),
			next && h("p.pages", nextPage(["queues"], { ...route.query, cursor: next }, "Next page →")),
			queueCharts(flow),
		];
	},
};

export const queueName = (queue, workers) =>
	h(
		"div.named",
		rowLink(["queues", queue.name], queue.name),
		queue.paused
			? pausedTag()
			: queue.depth.pending > 0 && !isServed(queue, workers) && unservedTag(),
	);

export const taskCount = ({ name, depth }, status) =>
	depth[status] ? link(["tasks"], number(depth[status]), { queue: name, status }) : none("0");

function cells(queue, workers, flow) {
	const { name, depth, oldest_seconds: oldest, dead_letters: dead = depth.failed } = queue;
	const steps = flow.queues.find((entry) => entry.queue === name)?.steps;
	return [
		queueName(queue, workers),
		taskCount(queue, "pending"),
		steps && spark(steps.waiting, `Waiting tasks in the last ${rangeName(flow.range)}`),
		oldest === null ? none() : rough(oldest),
		...["processing", "retrying", "scheduled", "blocked"].map((state) => taskCount(queue, state)),
		dead ? h("a.tag.bad", { href: to(["failures"], { queue: name }) }, number(dead)) : none("0"),
		queue.submitted_per_second === null
			? none()
			: [rate(queue.submitted_per_second), none(" → "), rate(queue.completed_per_second)],
		buttons(queue),
	];
}

/** The buttons that pause, resume and empty a queue. */
export function buttons({ name, depth, paused }, { hasPurge = false } = {}) {
	const isEmpty = !waitingIn(depth);
	return [
		paused
			? rowButton("Resume", name, () => resume(name), { queue: name })
			: rowButton("Pause", name, () => pause(name, depth), { queue: name }),
		hasPurge &&
			rowButton("Purge", name, () => purge(name, depth), {
				...DANGER,
				queue: name,
				disabled: isEmpty,
			}),
	];
}

const waitingIn = (depth) => depth.pending + depth.scheduled + depth.retrying + depth.blocked;

const rate = (value) => (value ? compact(value) : none("0"));

const path = (name, ending) => `queues/${part(name)}/${ending}`;

const resume = (name) => act(() => change("POST", path(name, "resume")), `${name} runs again.`);

const pause = (name, depth) =>
	ask({
		question: `Pause ${name}?`,
		detail: `${counted(depth.pending, "waiting task")} will not start until you resume it. ${counted(depth.processing, "running task")} will continue.`,
		run: () => change("POST", path(name, "pause")),
		done: `${name} is paused.`,
		undo: { label: "Resume", run: () => resume(name) },
	});

function purge(name, depth) {
	const what = `${depth.blocked ? "up to " : ""}${counted(waitingIn(depth), "task")}`;
	return ask({
		question: `Remove ${what} from ${name}?`,
		detail:
			"All tasks that wait, are scheduled or will be retried are deleted. This cannot be undone. Running tasks continue, and so do workflows that have begun.",
		verb: `Remove ${what}`,
		isDangerous: true,
		run: async () =>
			follow((await change("DELETE", path(name, "tasks"))).operation, `removed from ${name}`),
		done: `Removing tasks from ${name} …`,
	});
}
