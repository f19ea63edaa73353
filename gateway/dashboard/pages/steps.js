// The runs and steps of a task on one time axis. Opening a child shows that task's steps too.

import { part, read } from "../api.js";
import { h, json } from "../dom.js";
import { ago, brief, bytes, counted, duration, number, time } from "../format.js";
import { icon } from "../icons.js";
import { button, card, exception, fact, link, none, status, table } from "../parts.js";
import { multiples, roundSeconds, share } from "../scales.js";
import { givenTag, isPaused, settleButtons } from "./settling.js";
import { download } from "./values.js";

const ROWS = 25; // For each list, until the user asks for more.
const PAGES_MAX = 100; // For each refresh, because a busy task always has more.
const BARS = 200; // The positions on the time axis. A row has one bar per position and status.
const FEW = 0.25; // Up to this fraction of a row's steps, failures are drawn as marks.
const URGENT_FIRST = ["failed", "open", "cancelled", "completed"];
const COLUMNS = { Step: "step lead", Status: "state", Time: "track", Took: "n wide" };
const RUNS_MAX = 6; // More runs share a row.
const DEPENDENCIES = 4; // How many are read for the graph.
const OPEN_CHILDREN = 8; // How many are read, oldest first, to show why they have not ended.
const LEGEND = {
	pending: "waiting",
	idle: "delayed or blocked",
	open: "running or open",
	completed: "completed",
	failed: "failed",
};

/**
 * Read the steps that have changed since the tree `before`, and return a new tree. It has:
 * - `task`, and its `steps` by name;
 * - `unread`: the `added` of the signals that the handler has not read;
 * - `opened`: the keys of the rows that the user has opened;
 * - `lengths`: the number of rows of each list that the user has extended;
 * - `below`: the trees of the opened children, by task id;
 * - `children`: the first unfinished children, by task id.
 */
export async function loadSteps(task, before) {
	const { opened = new Set(), lengths = new Map() } = before ?? {};
	const tree = { task, opened, lengths, steps: new Map(), below: new Map(), children: new Map() };
	if (!task.step_counts) return tree;
	Object.assign(tree, { steps: new Map(before?.steps), next: before?.next });
	for (let pages = 0; pages < PAGES_MAX; pages++) {
		const page = await read(`tasks/${task.id}/steps`, { cursor: tree.next });
		if (page.after === null) tree.steps.clear(); // A resume or a restart has discarded steps.
		for (const step of page.steps) tree.steps.set(step.name, step);
		Object.assign(tree, { next: page.next, restarts: page.restarts, unread: new Set(page.unread) });
		if (!page.more) break;
	}
	const loadSubtree = async ({ task_id: id }) => {
		const subtree = read(`tasks/${id}`).then((child) => loadSteps(child, before?.below.get(id)));
		tree.below.set(id, await subtree.catch(unlessGone));
	};
	const loadChild = async ({ task_id: id }) => tree.children.set(id, await loadTask(id));
	const childSteps = [...tree.steps.values()].filter((step) => step.task_id);
	const expanded = childSteps.filter((step) => opened.has(keyOf(step)));
	const unfinished = childSteps.filter((step) => step.status === "open").slice(0, OPEN_CHILDREN);
	await Promise.all([...expanded.map(loadSubtree), ...unfinished.map(loadChild)]);
	return tree;
}

/** Read the task's ancestors, origin and first dependencies. A deleted task has only its id. */
export async function loadRelatives(task) {
	const [ancestors, origin, dependencies] = await Promise.all([
		loadAncestors(task),
		task.origin && task.origin !== task.parent && loadTask(task.origin),
		Promise.all(task.depends_on.slice(0, DEPENDENCIES).map(loadTask)),
	]);
	return { ancestors, origin, dependencies };
}

export const loadTask = async (id) => (await read(`tasks/${part(id)}`).catch(unlessGone)) ?? { id };

/** The oldest ancestor comes first. */
async function loadAncestors({ parent }, ancestors = []) {
	if (!parent || ancestors.some(({ id }) => id === parent)) return ancestors;
	const task = await loadTask(parent);
	return loadAncestors(task, [task, ...ancestors]);
}

function unlessGone(problem) {
	if (!["task_unknown", "body_unavailable"].includes(problem.code)) throw problem;
	return null;
}

export function stepsPart(tree, { phases, draw }) {
	const { task, restarts } = tree;
	const steps = inOrder(tree);
	const began = restarts && steps.length ? steps[0].created_at : task.created_at;
	const ends = [
		task.finished_at ?? ago(0),
		...steps.map((step) => step.finished_at ?? step.created_at),
	];
	const start = Date.parse(began);
	const end = Math.max(...ends.map(Date.parse));
	const hasChildren = steps.some((step) => step.task_id && !isDependency(step));
	const starts = startsOf(steps, phases.runs);
	// What all rows share. `key` prefixes their keys, and `start` and `end` bound the time axis.
	const layout = { tree, key: "", depth: 0, start, end, draw, starts };
	const about = [
		h(
			"span",
			steps.length > 0 && `${counted(steps.length, "step")} in `,
			duration((end - start) / 1000),
			restarts > 0 && `, after ${counted(restarts, "restart")}`,
		),
		steps.some(isModelCall) && h("span", usage(steps.filter(isModelCall))),
		hasChildren && link(["tasks"], "List the children", { parent: task.id }),
	];
	const seconds = Math.max(1, end - start) / 1000;
	const tick = roundSeconds(seconds / 6);
	const ticks = multiples(tick, seconds).filter((at) => at < 0.95 * seconds);
	const axis = h(
		"div",
		ticks.map((at) => h("span", { style: { left: share(at / seconds) } }, duration(at))),
	);
	const rows = [...runRows(phases, layout), ...rowsOf(layout)];
	return card(
		"Timeline",
		about,
		h(
			"div",
			{ style: { "--tick": share(tick / seconds) } },
			table("Steps", COLUMNS, rows, (name) => name === "Time" && axis),
		),
		h(
			"p.legend",
			Object.entries(LEGEND).map(([state, word]) =>
				h("span", h("i", { class: `phase ${state}` }), word),
			),
		),
	);
}

/** The first row has the task's whole life. If it has a few runs and no steps, each gets a row. */
function runRows({ runs, waits }, layout) {
	const { task, steps } = layout.tree;
	const all = [...waits, ...runs]
		.filter(({ until }) => until >= layout.start)
		.sort((a, b) => a.from - b.from);
	const first = row(
		"task",
		layout,
		[h("b", "This task"), none(counted(task.deliveries, "run"))],
		status(task.status),
		...bars(all, layout),
	);
	if (steps.size || runs.length < 2 || runs.length > RUNS_MAX) return [first];
	const runDetails = runs.map((run, at) => {
		const { kind = "processing", error } = run.ending ?? {};
		const name = [
			h("span", `Run\u00a0${at + 1}`),
			h("span.detail", { title: error }, brief(error ?? "", 120)),
		];
		return row(
			`run ${at}`,
			{ ...layout, depth: 1 },
			name,
			status(kind === "retrying" ? "failed" : kind),
			...bars([run], layout),
		);
	});
	return [first, ...runDetails];
}

/**
 * Estimate when each function step began, because most are stored only when they end. A step
 * began with its run, or when the step before it ended.
 */
function startsOf(steps, runs) {
	const starts = new Map();
	let previousEnd = 0;
	for (const step of steps) {
		const storedAt = Date.parse(step.created_at);
		const run = step.kind === "function" && runs.findLast(({ from }) => from <= storedAt);
		if (run) starts.set(step, Math.max(run.from, previousEnd <= storedAt ? previousEnd : 0));
		// The timeout of a signal is cancelled only when the next step is stored.
		if (step.kind !== "signal" && step.status !== "cancelled")
			previousEnd = Date.parse(step.finished_at);
	}
	return starts;
}

/** Open the row of these steps, and move the focus to it. */
export function reveal({ opened, lengths, steps: all }, steps, draw) {
	const key = steps.length > 1 ? `group ${groupOf(steps[0])}` : keyOf(steps[0]);
	const toggleOf = () => [...document.querySelectorAll(".toggle")].find(({ name }) => name === key);
	opened.add(key);
	// If the row is cut off, extend the top list, whose key is "", to all steps.
	if (!toggleOf()) lengths.set("", all.size);
	draw();
	toggleOf().focus();
}

/** The step that made a task fail: the one that its error names, perhaps with escaped quotes. */
export const failedStep = (tree) =>
	inOrder(tree).findLast(
		(step) => step.status === "failed" && mentions(tree.task.error, step.name),
	);

/** Whether `error` has the step's `name` without a digit after it: `pay#12` is not `pay#1`. */
function mentions(error, name) {
	if (typeof error !== "string") return false;
	const unescaped = (text) => text.replaceAll("\\", "");
	const [, ...textsAfterName] = unescaped(error).split(unescaped(name));
	return textsAfterName.some((text) => !/^\d/.test(text));
}

const keyOf = ({ name }) => `step ${name}`;
const inOrder = ({ steps }) => [...steps.values()].sort((a, b) => a.added - b.added);
export const isDependency = ({ name }) => name.startsWith("dependency:");
/** Steps share a group if their names differ only in the counter after `#`. */
export const groupOf = (step) =>
	isDependency(step) ? "dependencies" : step.name.replace(/#([0-9a-f]+-)?\d+$/, "");
/** The position of the most urgent status of these steps in `URGENT_FIRST`. */
const urgency = (steps) => Math.min(...steps.map((step) => URGENT_FIRST.indexOf(step.status)));

export const mostUrgent = (steps) => URGENT_FIRST[urgency(steps)];
export const groupsOf = (tree) => [...Map.groupBy(inOrder(tree), groupOf).values()];

const rowsOf = (layout) => groupRows(groupsOf(layout.tree), "", layout);

/** The rows of these groups of steps. If they are too many, failed and open ones are preferred. */
function groupRows(groups, key, layout) {
	const { lengths } = layout.tree;
	const length = lengths.get(key) ?? ROWS;
	const ranked = Map.groupBy(groups, urgency);
	const chosen = new Set(URGENT_FIRST.flatMap((_, at) => ranked.get(at) ?? []).slice(0, length));
	const rows = groups
		.filter((group) => chosen.has(group))
		.flatMap((group) =>
			group.length > 1 ? foldedRows(group, layout) : stepRows(group[0], layout),
		);
	if (groups.length <= length) return rows;
	const extend = () => {
		lengths.set(key, 4 * length);
		layout.draw();
	};
	const hint = h("span.hint", ` ${number(length)} of ${number(groups.length)} are shown.`);
	const more = button("Show more", extend, { "data-row": true });
	return [...rows, row(`more ${key}`, layout, [more, hint])];
}

/** The API calls a signal completed as soon as it is stored. */
function stateOf(step, { tree }) {
	if (isPaused(tree, step)) return "paused";
	return tree.unread.has(step.added) ? "unread" : step.status;
}

function foldedRows(steps, layout) {
	const name = groupOf(steps[0]);
	const key = `group ${name}`;
	const byStatus = Map.groupBy(steps, (step) => stateOf(step, layout));
	const states = ["paused", "unread", ...URGENT_FIRST].filter((state) => byStatus.has(state));
	const first = row(
		key,
		layout,
		[
			toggle(key, [name, h("span.quiet", ` ×\u00a0${number(steps.length)}`)], layout),
			states.length > 1 &&
				h(
					"span.detail",
					states.map((state) => `${number(byStatus.get(state).length)} ${state}`).join(", "),
				),
			h("span.detail", whyOpen(steps, layout)),
		],
		status(states[0]),
		...timeCells(steps, layout),
	);
	if (!layout.tree.opened.has(key)) return first;
	const others = steps.filter((step) => step.status !== "failed");
	const singleGroups = [...(byStatus.get("failed") ?? []), ...others].map((step) => [step]);
	return [first, ...groupRows(singleGroups, key, { ...layout, depth: layout.depth + 1 })];
}

function stepRows(step, layout) {
	const key = keyOf(step);
	const name = isDependency(step) ? `dependency …${step.task_id.slice(-4)}` : step.name;
	const cells = [status(stateOf(step, layout)), ...timeCells([step], layout)];
	const first = row(
		key,
		layout,
		[
			toggle(key, name, layout),
			h("span.detail", givenTag(step), outcome(step), whyOpen([step], layout)),
		],
		...cells,
	);
	if (!layout.tree.opened.has(key)) return first;
	const tree = layout.tree.below.get(step.task_id);
	const inner = { ...layout, key: first.key, depth: layout.depth + 1 };
	return [
		first,
		row("details", inner, details(step, tree, layout)),
		...(tree ? rowsOf({ ...inner, tree }) : []),
	];
}

/** Why the open children or dependencies among `steps` have not ended: an error, or else a wait. */
function whyOpen(steps, { tree }) {
	const tasks = steps.map((step) => step.status === "open" && tree.children.get(step.task_id));
	const failing = tasks.find((task) => task?.paused || task?.error);
	const error = failing && h("span.bad", brief((failing.paused ?? failing).error, 120));
	const why = failing
		? [`${failing.paused ? "paused" : failing.status} after `, error]
		: brief(tasks.find((task) => task?.waiting_detail)?.waiting_detail, 120);
	return why && h("span.wrapping", why);
}

const row = (key, layout, first, ...cells) => ({
	key: `${layout.key}\n${key}`,
	style: { "--depth": layout.depth },
	cells: [h("div.indented", first), ...cells],
});

function toggle(key, label, { tree: { opened }, draw }) {
	const turn = () => {
		if (!opened.delete(key)) opened.add(key);
		draw();
		document.dispatchEvent(new Event("changed"));
	};
	const isOpen = opened.has(key);
	const options = { class: "toggle", name: key, "aria-expanded": String(isOpen), "data-row": true };
	return button([icon("next"), h("span", { title: key }, label)], turn, options);
}

const outcome = ({ kind, until, error, result, result_bytes: size, compensates, limits }) => [
	compensates && [h("span.tag", compensates === "cleanup" ? "cleanup" : "compensation"), " "],
	limits && `waits for the limit ${Object.keys(limits).join(" and ")} `,
	until && [deadlineLabel(kind, limits), time(until), " "],
	kind === "cancel" && "the request to cancel the task",
	error && h("span.bad", brief(error, 120)),
	size && bytes(size),
	isModelCall({ result })
		? usage([{ result }])
		: !size && result !== null && h("code.data", brief(result, 120)),
];

function deadlineLabel(kind, limits) {
	if (limits) return "until ";
	return kind === "sleep" ? "sleep until " : "next attempt ";
}

/** Whether the result says which model the step has called, and with how many tokens. */
const isModelCall = ({ result }) =>
	typeof result?.model === "string" &&
	[result.input_tokens, result.output_tokens].every(Number.isInteger);

function usage(steps) {
	const models = [...new Set(steps.map(({ result }) => result.model))].join(", ");
	const sum = (name) => steps.reduce((total, { result }) => total + result[name], 0);
	return `${brief(models, 60)}: ${counted(sum("input_tokens"), "token")} in, ${number(sum("output_tokens"))} out`;
}

function timeCells(steps, layout) {
	const spans = steps.map((step) => ({
		from: layout.starts.get(step) ?? Date.parse(step.created_at),
		until: Date.parse(step.finished_at) || Infinity,
		state: step.until || step.paused ? "idle" : step.status,
	}));
	const [drawn] = bars(withFailuresAsMarks(spans), layout);
	const [, took] = bars(spans, layout);
	const isEstimate = layout.starts.has(steps[0]);
	return [
		drawn,
		[isEstimate && h("span.quiet", { title: "Since the step before it" }, "≈ "), took],
	];
}

/** A few failed steps would paint over many others, so only the moments of failure are drawn. */
function withFailuresAsMarks(spans) {
	const hasFailed = ({ state }) => state === "failed";
	if (spans.filter(hasFailed).length > FEW * spans.length) return spans;
	return spans.map((span) => (hasFailed(span) ? { ...span, from: span.until } : span));
}

/** Two cells: the bars of the `spans`, and their total duration. The spans must be in order. */
function bars(spans, { start, end }) {
	const placeOf = (ms) =>
		Math.round(BARS * Math.min(1, Math.max(0, (ms - start) / (end - start || 1))));
	// For each state, in the order of painting: a map from a bar's start to its end.
	const layers = new Map(
		["idle", "pending", ...URGENT_FIRST.toReversed()].map((state) => [state, new Map()]),
	);
	let totalMs = 0;
	let coveredUntil = start; // Spans that overlap count once.
	for (const { from, state, ...span } of spans) {
		const until = Math.min(end, span.until);
		const ends = layers.get(state);
		ends.set(placeOf(from), Math.max(placeOf(until), ends.get(placeOf(from)) ?? 0));
		totalMs += Math.max(0, until - Math.max(from, coveredUntil));
		coveredUntil = Math.max(coveredUntil, until);
	}
	const drawn = [...layers].map(([state, ends]) =>
		[...ends].map(([from, until]) =>
			h("i", {
				class: `phase ${state}`,
				style: { "--from": from / BARS, "--until": until / BARS },
			}),
		),
	);
	const offset = (ms) => duration((ms - start) / 1000);
	const label = `from ${offset(spans[0]?.from ?? start)} to ${offset(coveredUntil)}`;
	const track = h("div", { role: "img", "aria-label": label, title: label }, drawn);
	return [track, duration(totalMs / 1000)];
}

/** `subtree` is the tree of the step's task: null if that is gone, undefined until it is loaded. */
function details(step, subtree, { tree }) {
	const { name, error, result = null } = step; // A large result is left out.
	const task = subtree?.task;
	const text = error ?? (result === null ? "" : json(result));
	return [
		h(
			"dl.facts",
			task
				? fact("Task", link(["tasks", task.id], task.type), " ", status(task.status))
				: fact("Kind", step.kind, subtree === null && ", which was removed or is hidden from you"),
			fact("Added", time(step.created_at)),
			step.finished_at && fact("Ended", time(step.finished_at)),
			step.failed_attempts && fact("Retries", number(step.failed_attempts)),
			step.code_version && fact("Version", step.code_version),
			task?.waiting_detail && fact("Why it waits", task.waiting_detail),
		),
		text && h("pre", { tabindex: "0", class: error && "bad" }, text),
		step.result_bytes &&
			!tree.task.content_hidden &&
			download(tree.task.id, "result", step.result_bytes, name),
		step.exception && exception(step.exception),
		settleButtons(tree, step),
	];
}
