// Whether the work gets done: the numbers first, and a sentence if something needs a person.

import { spark } from "../chart.js";
import { h } from "../dom.js";
import { changeTag, failureRate, flowCharts, flowTiles } from "../figures.js";
import { brief, compact, counted, duration } from "../format.js";
import { readHealth } from "../health.js";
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
import { marksOf, perSecond, rangeChoice, rangeOf, readStatistics } from "../statistics.js";
import { LONG_SECONDS, ofDeployment, troubles } from "../verdicts.js";
import { queueName, taskCount } from "./queues.js";
import { unsupported, worseFirst } from "./runs.js";
import { usableSlots } from "./workers.js";

const EVERY_MS = 3_000;
const ROWS = 5;
const KINDS = "queue_paused,queue_resumed,worker_joined,worker_left,worker_lost,leader_changed";
const QUEUES = { Queue: "grow lead", Waiting: "n", Running: "n", Completed: "n", "": "wider" };
const TYPES = { Type: "grow lead", Runs: "n", "Failed runs": "n", "Run p95": "n" };

export const overview = {
	title: () => "Overview",
	events: () => ({ kind: KINDS }),
	every: () => EVERY_MS,

	async load({ query }) {
		const [health, figures] = await Promise.all([readHealth(), readFigures(query)]);
		return {
			...health,
			...figures,
			notices: noticesOf(health),
			problems: troubles([...health.verdicts, ofDeployment(figures.types)]),
		};
	},

	view(loaded, route) {
		const { problems, notices, queues, workers, history, range, flow, types } = loaded;
		const isNew = !queues.length && !flow?.totals.submitted;
		return [
			titled(["Overview", summary(loaded)], flow && rangeChoice(range, route)),
			h("p.subtitle", notes(loaded)),
			h(
				"div.problems",
				!problems.length && allClear(loaded),
				[...problems, ...notices].map(({ colour, text, path, query }) =>
					callout(colour, rowLink(path, text, query)),
				),
			),
			flowTiles(queues, flow, { slots: usableSlots(workers) }),
			isNew
				? start()
				: [
						flow && flowCharts(flow, marksOf(types, history)),
						h("div.pair", flow ? busiestTypes(types, range) : unsupported(), busiestQueues(loaded)),
					],
		];
	},
};

/** What may be intended, and what the checks could not see. */
function noticesOf({ verdicts, queues, hasMoreQueues }) {
	const notices = verdicts.filter(({ colour }) => colour === "accent");
	const text = `Only the first ${counted(queues.length, "queue")} were examined for stuck tasks.`;
	return hasMoreQueues ? [...notices, { colour: "accent", text, path: ["queues"] }] : notices;
}

function summary({ problems, notices }) {
	const [found, what] = problems.length ? [problems, "problem"] : [notices, "notice"];
	if (!found.length) return status("active", "Healthy");
	return h("span", { class: `tag ${found[0].colour}` }, counted(found.length, what));
}

async function readFigures(query) {
	const range = await rangeOf(query);
	const [flow, runs] = await Promise.all([
		readStatistics("", { range }),
		readStatistics("/types", { range }),
	]);
	return { range, flow, types: runs?.types ?? [] };
}

/** Explains the figures that may look like a problem. It reassures only if there is no notice. */
function allClear(loaded) {
	const { queues, flow, notices } = loaded;
	const paused = queues.filter((queue) => queue.paused);
	const notable = worthALook(loaded);
	if (notices.length && !notable.length && !paused.length) return null;
	const sentences = [
		!notices.length && h("b", notable.length ? "Work is getting done." : "Nothing is wrong."),
		...notable,
		paused.length === 1 &&
			`Someone paused the queue ${brief(paused[0].name, 30)}, so its tasks wait on purpose.`,
		paused.length > 1 && `Someone paused ${paused.length} queues, so their tasks wait on purpose.`,
		!notable.length &&
			!notices.length &&
			flow?.totals.failed_attempts > 0 &&
			"No failure needs your attention.",
	];
	return callout(
		notices.length ? "accent" : "good",
		sentences.filter(Boolean).map((sentence) => [sentence, " "]),
	);
}

/** What stops no work, but may not be what the user wants. */
function worthALook({ types, range, queues, active, dead }) {
	const slower = types.find(({ change }) => change?.verdict === "slower");
	const held = active.findLast(
		(task) =>
			task.waiting_for &&
			queues.find(({ name }) => name === task.queue)?.oldest_seconds > LONG_SECONDS,
	);
	return [
		slower &&
			link(
				["types", slower.type],
				`${brief(slower.type, 40)} is slower since the last deployment.`,
				{ range },
			),
		held &&
			link(
				["tasks", held.id],
				`A limit or a key holds back tasks in the queue ${brief(held.queue, 30)}.`,
			),
		dead > 0 && link(["failures"], "Earlier failures are still to be reviewed."),
	].filter(Boolean);
}

/** What is good to know, but no problem. */
function notes({ listed, workers, queues, dead }) {
	const paused = queues.filter((queue) => queue.paused);
	return [
		link(["cluster"], counted(listed.length, "node")),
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
		.map((one) => ({
			key: one.type,
			cells: [
				h("div.named", rowLink(["types", one.type], one.type, { range }), changeTag(one)),
				compact(one.attempts),
				failureRate(one),
				one.run ? duration(one.run.p95_seconds) : none(),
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
	const flows = new Map(flow?.queues.map((one) => [one.queue, one]));
	const work = ({ name, depth }) => depth.pending + (flows.get(name)?.totals.completed ?? 0);
	const rows = queues
		.toSorted((one, other) => work(other) - work(one))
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
