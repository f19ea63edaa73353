// All queues: how many tasks wait, for how long, and the buttons that pause or empty a queue.

import { change, get, part, read } from "../api.js";
import { act, ask } from "../ask.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { compact, counted, number, rough, since } from "../format.js";
import { follow } from "../many.js";
import {
	empty,
	link,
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
import { isServed } from "../verdicts.js";

const COLUMNS = {
	Queue: "grow",
	Waiting: "n",
	"Last hour": "wider",
	Oldest: "n",
	"In / s": "n wide",
	"Out / s": "n wide",
	Running: "n wide",
	Retrying: "n wider",
	Scheduled: "n wider",
	Blocked: "n wide",
	Failed: "n",
	Completed: "n wide",
	"": "actions wide",
};

export const queues = {
	title: () => "Queues",
	events: () => ({}),

	async load(_route, before) {
		const [listed, { workers }, history] = await Promise.all([
			read("queues"),
			read("workers"),
			readHistory(before),
		]);
		return { ...listed, workers, history };
	},

	view({ queues: listed, next, workers, history }) {
		if (!listed.length) {
			return [
				titled("Queues", link(["store"], "Store")),
				empty(
					"No queue has tasks",
					p("A queue exists as soon as a task names it:"),
					request("tasks", '{"type": "process", "data": 1, "queue": "images"}'),
				),
			];
		}
		const rows = listed.map((queue) => ({
			key: queue.name,
			class: queue.paused ? "paused" : "",
			cells: cells(queue, workers, history.queues?.waiting ?? {}),
		}));
		return [
			titled(
				["Queues", h("small", `${number(listed.length)}${next ? " and more" : ""}`)],
				link(["limits"], "Limits"),
				link(["store"], "Store"),
			),
			table("Queues", COLUMNS, rows),
			next && p(`Only the first ${number(listed.length)} queues are shown.`),
		];
	},
};

const HISTORY_SECONDS = 11; // The history gets a new step every ten seconds.

/** The history of the last hour, loaded again only if there is a new step. */
export function readHistory(before) {
	const isNew = before?.history && since(before.history.until) < HISTORY_SECONDS;
	return isNew ? before.history : get("cluster/history");
}

function cells(queue, workers, waiting) {
	const { name, depth, paused, oldest_seconds: oldest, dead_letters: dead = depth.failed } = queue;
	const tasks = (count, state) =>
		count ? link(["tasks"], number(count), { queue: name, status: state }) : h("span.none", "0");
	return [
		[
			paused && pausedTag(),
			depth.pending > 0 && !paused && !isServed(queue, workers) && unservedTag(),
			rowLink(["queues", name], name),
		],
		tasks(depth.pending, "pending"),
		waiting[name] &&
			spark(waiting[name], `At most ${number(Math.max(...waiting[name]))} waited in the last hour`),
		oldest === null ? h("span.none", "–") : rough(oldest),
		rate(queue.submitted_per_second),
		rate(queue.completed_per_second),
		tasks(depth.processing, "processing"),
		tasks(depth.retrying, "retrying"),
		tasks(depth.scheduled, "scheduled"),
		tasks(depth.blocked, "blocked"),
		dead
			? h("a.bad", { href: to(["failures"], { queue: name }) }, `✕ ${number(dead)}`)
			: h("span.none", "0"),
		tasks(depth.completed, "completed"),
		buttons(queue),
	];
}

/** The buttons that pause, resume and empty a queue. */
export function buttons({ name, depth, paused }) {
	const isEmpty = !waitingIn(depth);
	return [
		paused
			? rowButton("Resume", name, () => resume(name))
			: rowButton("Pause", name, () => pause(name, depth)),
		rowButton("Purge", name, () => purge(name, depth), { disabled: isEmpty }),
	];
}

const waitingIn = (depth) => depth.pending + depth.scheduled + depth.retrying + depth.blocked;

const rate = (value) => (value ? compact(value) : h("span.none", value === 0 ? "0" : "–"));

const path = (name, ending) => `queues/${part(name)}/${ending}`;

const resume = (name) => act(() => change("POST", path(name, "resume")), `${name} runs again.`);

const pause = (name, depth) =>
	ask({
		question: `Pause ${name}?`,
		detail: `${counted(depth.pending, "waiting task")} will not start until you resume it. ${counted(depth.processing, "running task")} will go on.`,
		run: () => change("POST", path(name, "pause")),
		done: `${name} is paused.`,
		undo: {
			label: "Resume",
			run: () => resume(name),
		},
	});

function purge(name, depth) {
	const what = `${depth.blocked ? "up to " : ""}${counted(waitingIn(depth), "task")}`;
	return ask({
		question: `Remove ${what} from ${name}?`,
		detail:
			"All tasks that wait, are scheduled or will be retried are deleted. This cannot be undone. Running tasks go on, and so do workflows that have begun.",
		verb: `Remove ${what}`,
		isDangerous: true,
		run: async () =>
			follow((await change("DELETE", path(name, "tasks"))).operation, `removed from ${name}`),
		done: `Removing tasks from ${name} …`,
	});
}
