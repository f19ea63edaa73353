// Whether the work gets done: the numbers first, and a sentence if something needs a person.

import { LIMIT_MAX, readAll } from "../api.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { changeTag, failureRate, flowCharts, flowTiles } from "../figures.js";
import { brief, compact, counted, duration, number, sum } from "../format.js";
import { readNodes } from "../nodes.js";
import {
	callout,
	card,
	command,
	empty,
	link,
	none,
	p,
	request,
	rowLink,
	status,
	table,
	titled,
} from "../parts.js";
import { COLOURS, gapsOf, problemCard, readProblems } from "../problems.js";
import {
	marksOf,
	perSecond,
	rangeChoice,
	rangeOf,
	readHistory,
	readStatistics,
} from "../statistics.js";
import { ofCluster } from "../verdicts.js";
import { queueName, taskCount } from "./queues.js";
import { worseFirst } from "./runs.js";
import { usableSlots } from "./workers.js";

const EVERY_MS = 3_000;
const ROWS = 5;
const CARDS = 3; // Further problems are folded, so that the figures stay on the screen.
const KINDS = "queue_paused,queue_resumed,worker_joined,worker_left,worker_lost,leader_changed";
const QUEUES = { Queue: "grow lead", Waiting: "n", Running: "n", Completed: "n", "": "wider" };
const TYPES = { Type: "grow lead", Runs: "n", "Failed runs": "n", "Run p95": "n" };

export const overview = {
	title: () => "Overview",
	events: () => ({ kind: KINDS }),
	every: () => EVERY_MS,

	async load({ query }) {
		const [nodeList, history, { queues }, { workers }, work, figures] = await Promise.all([
			readNodes(),
			readHistory(),
			readAll("queues"),
			readAll("workers"),
			readProblems(query.all && LIMIT_MAX),
			readFigures(query),
		]);
		const verdicts = [ofCluster(nodeList), ...gapsOf(work, query)].filter(
			({ colour }) => colour !== "good",
		);
		const findings = [
			...verdicts,
			...work.problems.map(({ level }) => ({ colour: COLOURS[level] })),
		];
		return { nodeList, history, queues, workers, work, verdicts, findings, ...figures };
	},

	view(loaded, route) {
		const { verdicts, work, findings, queues, workers, history, range, flow, types } = loaded;
		const isNew = !queues.length && !flow.totals.submitted;
		const toCallout = ({ colour, text, path, query }) =>
			callout(colour, rowLink(path, text, query));
		// A verdict with a `count` stands for omitted problems, so it follows the listed ones.
		const cards = [
			...verdicts.filter(({ count }) => !count).map(toCallout),
			...work.problems.map(problemCard),
			...verdicts.filter(({ count }) => count).map(toCallout),
		];
		const folded = cards.slice(CARDS).flatMap((element) => element.attributes["data-kind"] ?? []);
		const kinds = [...new Set(folded)].join(", ").replaceAll("_", " ");
		return [
			titled(["Overview", summary(findings)], rangeChoice(range, route)),
			h("p.subtitle", notes(loaded)),
			h(
				"div.problems",
				!findings.length && allClear(loaded),
				cards.slice(0, CARDS),
				cards.length > CARDS &&
					h(
						"details.further",
						{ key: "further", open: Boolean(route.query.all) },
						h("summary", `Show ${number(cards.length - CARDS)} more`, kinds && `: ${kinds}`),
						h("div", cards.slice(CARDS)),
					),
			),
			flowTiles(queues, flow, { slots: usableSlots(workers) }),
			isNew
				? start()
				: [
						flowCharts(flow, marksOf(types, history)),
						h("div.pair", busiestTypes(types, range), busiestQueues(loaded)),
					],
		];
	},
};

function summary(findings) {
	if (!findings.length) return status("active", "Healthy");
	const problems = findings.filter(({ colour }) => colour !== "accent");
	const colour = ["bad", "warn", "accent"].find((level) =>
		findings.some((finding) => finding.colour === level),
	);
	const count = sum(problems.length ? problems : findings, (finding) => finding.count ?? 1);
	return h(
		"span",
		{ class: `tag ${colour}` },
		counted(count, problems.length ? "problem" : "notice"),
	);
}

async function readFigures(query) {
	const range = await rangeOf(query);
	const [flow, runs] = await Promise.all([
		readStatistics("", { range }),
		readStatistics("/types", { range }),
	]);
	return { range, flow, types: runs.types };
}

/** Explains the figures that may look like a problem. */
function allClear({ queues, flow, types, range }) {
	const paused = queues.filter((queue) => queue.paused);
	const slower = types.find(({ change }) => change?.verdict === "slower")?.type;
	const sentences = [
		h("b", slower ? "Work is getting done." : "Nothing is wrong."),
		slower &&
			link(["types", slower], `${brief(slower, 40)} is slower since the last deployment.`, {
				range,
			}),
		paused.length === 1 &&
			`Someone paused the queue ${brief(paused[0].name, 30)}, so its tasks wait on purpose.`,
		paused.length > 1 && `Someone paused ${paused.length} queues, so their tasks wait on purpose.`,
		!slower && flow.totals.failed_attempts > 0 && "No failure needs your attention.",
	];
	return callout(
		"good",
		sentences.filter(Boolean).map((sentence) => [sentence, " "]),
	);
}

/** What is good to know, but no problem. */
function notes({ nodeList, workers, queues }) {
	const dead = sum(queues, (queue) => queue.dead_letters);
	const paused = queues.filter((queue) => queue.paused);
	return [
		link(["cluster"], counted(nodeList.length, "node")),
		link(
			["workers"],
			counted(workers.filter((worker) => worker.status === "active").length, "worker"),
		),
		paused.length > 0 && link(["queues"], counted(paused.length, "paused queue")),
		dead > 0 && link(["failures"], `${counted(dead, "failed task")} to review`),
	];
}

function busiestTypes(types, range) {
	const rows = worseFirst(types)
		.slice(0, ROWS)
		.map((stats) => ({
			key: stats.type,
			cells: [
				h("div.named", rowLink(["types", stats.type], stats.type, { range }), changeTag(stats)),
				compact(stats.attempts),
				failureRate(stats),
				stats.run ? duration(stats.run.p95_seconds) : none(),
			],
		}));
	return card(
		"Busiest task types",
		link(["types"], "All types"),
		rows.length
			? table("Busiest types", TYPES, rows)
			: h("p.inside.quiet", "No run has ended in this time."),
	);
}

function busiestQueues({ queues, workers, flow }) {
	const flows = new Map(flow.queues.map((entry) => [entry.queue, entry]));
	const work = ({ name, depth }) => depth.pending + (flows.get(name)?.totals.completed ?? 0);
	const rows = queues
		.toSorted((a, b) => work(b) - work(a))
		.slice(0, ROWS)
		.map((queue) => {
			const { totals, steps } = flows.get(queue.name) ?? {};
			return {
				key: queue.name,
				cells: [
					queueName(queue, workers),
					taskCount(queue, "pending"),
					taskCount(queue, "processing"),
					totals ? compact(totals.completed) : none(),
					steps && spark(perSecond(steps.completed, flow), "Completed over time", "good"),
				],
			};
		});
	return card(
		"Busiest queues",
		link(["queues"], "All queues"),
		table("Busiest queues", QUEUES, rows),
	);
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
