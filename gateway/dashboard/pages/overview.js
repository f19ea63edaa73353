// An overview of the cluster.

import { read } from "../api.js";
import { chart, niceDuration } from "../chart.js";
import { h } from "../dom.js";
import { ago, bytes, compact, duration, number } from "../format.js";
import { nodes, readNodes } from "../nodes.js";
import { command, empty, fact, mark, p, request } from "../parts.js";
import { to } from "../route.js";
import {
	FILLING,
	hasLostWorkers,
	isRecent,
	isServed,
	isSlow,
	ofCluster,
	ofCode,
	ofQueues,
	ofWorkers,
	worst,
} from "../verdicts.js";
import { readHistory } from "./queues.js";

const WAIT_SECONDS = 1; // The page asks why tasks wait only if they have waited longer than this.
const STUCK = 3; // How many queues are examined.
const SAMPLE = 20; // How many tasks each request reads.
const TYPES = 3; // How many failing types are examined.
// Labels for the charts' time spans, keyed by the number of ten-second intervals.
const SPANS = { 60: "ten minutes", 180: "half hour", 360: "hour" };
const WORDS = {
	good: "Healthy.",
	warn: "Working, but look at this:",
	bad: "Something does not work:",
};

export const overview = {
	title: () => "Overview",
	events: () => ({}),

	async load(_route, before) {
		const [listed, history, { queues, next }, { workers }, { unknown }] = await Promise.all([
			readNodes(),
			readHistory(before),
			read("queues"),
			read("workers"),
			read("limits", { limit: 1 }),
		]);
		// `queues` is only the first page. If there are more pages, read the tasks in any case.
		const readIfAny = (state, ...request) =>
			next || queues.some((queue) => queue.depth[state])
				? read(...request)
				: { tasks: [], total: 0 };
		const [active, { total: dead }, failed, retrying] = await Promise.all([
			readActive(queues, workers),
			readIfAny("failed", "dlq/failed-tasks", { limit: 1 }),
			readIfAny("failed", "tasks", { status: "failed", limit: 1 }),
			readIfAny("retrying", "tasks", { status: "retrying", limit: SAMPLE }),
		]);
		const retried = retrying.tasks.filter((task) => task.waiting_for !== "snooze");
		const failing = [...retried, ...failed.tasks].sort(byEnd);
		const samples = await readSamples(failing);
		const waiting = active.filter((task) => task.waiting_for && task.waiting_for !== "paused");
		const stuck = waiting.find((task) => task.waiting_for === "worker") ?? waiting[0];
		const killer = [...active, ...failing.filter(isRecent)].find(hasLostWorkers);
		const code = { dead, latest: failing[0], samples, killer };
		return { listed, history, queues, workers, stuck, unknown, code };
	},

	view({ listed, history, queues, workers, stuck, unknown, code }) {
		const verdicts = [
			["Cluster", ofCluster(listed, history)],
			["Queues", ofQueues(queues, stuck, unknown)],
			["Workers", ofWorkers(workers)],
			["Your code", ofCode(code, history)],
		];
		const colour = worst(verdicts.map(([, verdict]) => verdict));
		const first = verdicts
			.map(([, verdict]) => verdict)
			.filter((verdict) => verdict.colour === colour)
			.reduce((one, other) => (other.isCause ? other : one)).text;
		const summary = colour === "good" ? `${first} ${verdicts[1][1].text}` : first;
		return [
			h("h1.summary", mark(colour), h("span", h("b", WORDS[colour]), " ", summary)),
			h(
				"ul.verdicts",
				verdicts.map(([name, verdict]) =>
					h(
						"li",
						h(
							"a",
							{ href: to(verdict.path, verdict.query), "data-row": true, class: verdict.colour },
							h("h2", mark(verdict.colour), name),
							p(verdict.text, verdict.also && ` ${verdict.also}`),
						),
					),
				),
			),
			!queues.length && start(),
			h("h2", `The last ${SPANS[spanOf(history)]}`),
			h("div.charts", charts(history)),
			h("h2", "Nodes"),
			h("ul.nodes", listed.map(node)),
		];
	},
};

const byEnd = (one, other) => (one.started_at < other.started_at ? 1 : -1);

/**
 * Read the tasks that have waited longest, first from queues that have no worker. If a worker was
 * lost, also read running tasks.
 */
async function readActive(queues, workers) {
	const stuck = queues
		.filter((queue) => queue.oldest_seconds > WAIT_SECONDS && !queue.paused)
		.sort(
			(one, other) =>
				isServed(one, workers) - isServed(other, workers) ||
				other.oldest_seconds - one.oldest_seconds,
		);
	const wanted = stuck.slice(0, STUCK).map(({ name, oldest_seconds: seconds }) => ({
		status: "pending",
		queue: name,
		created_before: ago(seconds - WAIT_SECONDS),
	}));
	if (workers.some((worker) => worker.status === "lost")) wanted.push({ status: "processing" });
	const pages = wanted.map((query) => read("tasks", { ...query, limit: SAMPLE }));
	return (await Promise.all(pages)).flatMap((page) => page.tasks);
}

/** For each failing type, read its newest failed task and the tasks submitted just before it. */
function readSamples(failing) {
	const types = [...new Set(failing.map((task) => task.type))].slice(0, TYPES);
	return Promise.all(
		types.map(async (type) => {
			const ofType = failing.filter((task) => task.type === type);
			const newest = Math.max(...ofType.map((task) => Date.parse(task.created_at)));
			const before = new Date(newest + 1).toISOString();
			const page = await read("tasks", { type, created_before: before, limit: SAMPLE });
			return { latest: ofType[0], tasks: page.tasks };
		}),
	);
}

const spanOf = ({ steps }) =>
	Object.keys(SPANS).find((span) => steps.submitted.length <= span) ?? 360;

function charts({ steps, marks, until, step_seconds: step }) {
	const common = { marks, until, step, span: Number(spanOf({ steps })) };
	const rate = (values) => values.map((count) => (count === null ? null : count / step));
	// Count all failed attempts, including those that were retried.
	const failures = steps.failed.map((count, at) =>
		count === null ? null : count + steps.retrying[at],
	);
	const failed = failures.some(Boolean) && { name: "failed", kind: "bad", values: rate(failures) };
	return [
		chart({
			...common,
			title: "Tasks per second",
			written: compact,
			lines: [
				{ name: "in", kind: "second", values: rate(steps.submitted) },
				{ name: "out", kind: "first", values: rate(steps.completed) },
				failed,
			].filter(Boolean),
		}),
		chart({
			...common,
			title: "Waiting tasks",
			written: compact,
			lines: [{ name: "now", kind: "first", values: steps.waiting }],
		}),
		chart({
			...common,
			title: "The oldest waits for",
			written: duration,
			round: niceDuration,
			lines: [{ name: "now", kind: "first", values: steps.oldest_seconds }],
		}),
	];
}

function node({ id, url, cluster, error }) {
	const title = h("h3", id === nodes.own ? id : h("a", { href: url ?? to(["cluster"]) }, id));
	if (!cluster) return h("li", { key: id, class: "bad" }, title, p(mark("bad"), ` ${error}`));
	const leads = cluster.role === "leader";
	const behind = cluster.commit_index - cluster.applied_index;
	return h(
		"li",
		{ key: id, class: leads ? "leads" : "" },
		title,
		h("span.role", leads ? "★ leader" : cluster.role),
		h(
			"dl",
			fact("Lag", behind ? `${number(behind)} entries` : "none"),
			cluster.sync_seconds !== undefined && fact("Disk sync", disk(cluster)),
			cluster.state_bytes !== undefined &&
				fact("Memory", memory(cluster.state_bytes, cluster.state_bytes_max)),
			cluster.unfinished_bytes_max * FILLING < cluster.unfinished_bytes &&
				cluster.unfinished_bytes_max &&
				fact("Unfinished", memory(cluster.unfinished_bytes, cluster.unfinished_bytes_max)),
			cluster.stored_bytes_max &&
				fact("Stored", memory(cluster.stored_bytes, cluster.stored_bytes_max)),
		),
	);
}

/** Show how long a node's disk takes to sync a write. */
export const disk = (cluster) =>
	cluster.sync_seconds
		? [`≤ ${duration(cluster.sync_seconds)}`, isSlow(cluster) && h("span.warn", " ! slow")]
		: "–";

export function memory(used, most) {
	if (!most) return bytes(used);
	return [
		h("meter", { min: 0, max: most, high: most * FILLING, value: used, "aria-label": "used" }),
		`${bytes(used)} of ${bytes(most)}`,
	];
}

function start() {
	return empty(
		"There are no tasks yet",
		p("Submit one to the built-in type ", h("code", "process"), ":"),
		request("tasks", '{"type": "process", "data": "Hello World"}'),
		p("A worker runs it. To start one:"),
		command(`quorate worker --url ${location.origin}`),
	);
}
