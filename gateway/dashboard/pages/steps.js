// The steps of a task on a time line. Opening the step of another task shows that task's steps too.

import { part, read } from "../api.js";
import { h } from "../dom.js";
import { ago, brief, bytes, counted, duration, number, time } from "../format.js";
import { button, exception, fact, link, rowButton, status, table, taskLink } from "../parts.js";

const ROWS = 25; // For each list, until the user asks for more.
const PAGES_MAX = 100; // For each refresh, because a busy task always has more.
const BARS = 200; // A row has at most one bar for each of this many places and each status.
const URGENT_FIRST = ["failed", "open", "cancelled", "completed"];
const COLUMNS = { Step: "step", Status: "", Outcome: "grow", "Time line": "track", Took: "n wide" };

/**
 * Read the steps that have changed since `before`, and the tasks whose steps the user has opened.
 * `opened` has the keys of the open rows, and `lengths` the number of rows of each extended list.
 */
export async function loadSteps(one, before) {
	const { opened = new Set(), lengths = new Map() } = before ?? {};
	const tree = { one, opened, lengths, steps: new Map(), below: new Map() };
	if (!one.step_counts) return tree;
	Object.assign(tree, { steps: new Map(before?.steps), next: before?.next });
	for (let pages = 0; pages < PAGES_MAX; pages++) {
		const page = await read(`tasks/${one.id}/steps`, { cursor: tree.next });
		if (page.after === null) tree.steps.clear(); // A retry or a restart has discarded steps.
		for (const step of page.steps) tree.steps.set(step.name, step);
		Object.assign(tree, { next: page.next, restarts: page.restarts });
		if (!page.more) break;
	}
	const load = async ({ task_id: id }) => {
		const other = read(`tasks/${id}`).then((each) => loadSteps(each, before?.below.get(id)));
		tree.below.set(id, await other.catch(unlessGone));
	};
	const wanted = [...tree.steps.values()].filter((step) => step.task_id && opened.has(keyOf(step)));
	await Promise.all(wanted.map(load));
	return tree;
}

/** The ancestors of a task, the oldest first. One that is gone has only its id. */
export async function loadAncestors({ parent }, known = []) {
	if (!parent || known.some(({ id }) => id === parent)) return known;
	const one = (await read(`tasks/${part(parent)}`).catch(unlessGone)) ?? { id: parent };
	return loadAncestors(one, [one, ...known]);
}

function unlessGone(problem) {
	if (problem.code !== "task_unknown") throw problem;
	return null;
}

/** `retryFrom` takes a step's name; leave it out if the task cannot be retried. */
export function stepsPart(tree, { draw, retryFrom }) {
	const { one, restarts } = tree;
	const steps = inOrder(tree);
	if (!steps.length) return null;
	const began = restarts ? steps[0].created_at : one.created_at;
	const ends = [
		one.finished_at ?? ago(0),
		...steps.map((step) => step.finished_at ?? step.created_at),
	];
	const [start, end] = [Date.parse(began), Math.max(...ends.map(Date.parse))];
	const about = `${counted(steps.length, "step")} in ${duration((end - start) / 1000)}`;
	const hasChildren = steps.some((step) => step.task_id && !isDependency(step));
	const place = { tree, key: "", depth: 0, start, end, draw, retryFrom };
	return h(
		"section.block",
		{ key: "steps" },
		h(
			"h2",
			"Steps",
			h("small", about, restarts > 0 && `, after ${counted(restarts, "restart")}`),
			hasChildren && h("small", link(["tasks"], "List the children", { parent: one.id })),
		),
		table("Steps", COLUMNS, rowsOf(place)),
	);
}

const keyOf = ({ name }) => `step ${name}`;
const inOrder = ({ steps }) => [...steps.values()].sort((one, other) => one.added - other.added);
const isDependency = ({ name }) => name.startsWith("dependency:");
const groupOf = (step) => (isDependency(step) ? "dependencies" : step.name.replace(/#\d+$/, ""));
const urgency = (steps) => Math.min(...steps.map((step) => URGENT_FIRST.indexOf(step.status)));

const rowsOf = (place) =>
	listed([...Map.groupBy(inOrder(place.tree), groupOf).values()], "", place);

/** The rows of these groups of steps. If they are too many, failed and open ones are preferred. */
function listed(groups, key, place) {
	const { lengths } = place.tree;
	const length = lengths.get(key) ?? ROWS;
	const ranked = Map.groupBy(groups, urgency);
	const chosen = new Set(URGENT_FIRST.flatMap((_, at) => ranked.get(at) ?? []).slice(0, length));
	const rows = groups
		.filter((group) => chosen.has(group))
		.flatMap((group) => (group.length > 1 ? folded(group, place) : single(group[0], place)));
	if (groups.length <= length) return rows;
	const extend = () => {
		lengths.set(key, 4 * length);
		place.draw();
	};
	const hint = h("span.hint", ` ${number(length)} of ${number(groups.length)} are shown.`);
	const more = button("Show more", extend, { "data-row": true });
	return [...rows, row(`more ${key}`, place, [more, hint])];
}

function folded(steps, place) {
	const name = groupOf(steps[0]);
	const key = `group ${name}`;
	const byStatus = Map.groupBy(steps, (step) => step.status);
	const states = URGENT_FIRST.filter((state) => byStatus.has(state));
	const first = row(
		key,
		place,
		toggle(key, [name, h("span.quiet", ` ×\u00a0${number(steps.length)}`)], place),
		status(states[0]),
		states.map((state) => `${number(byStatus.get(state).length)} ${state}`).join(", "),
		...timed(steps, place),
	);
	if (!place.tree.opened.has(key)) return first;
	const each = steps.map((step) => [step]);
	return [first, ...listed(each, key, { ...place, depth: place.depth + 1 })];
}

function single(step, place) {
	const key = keyOf(step);
	const name = isDependency(step) ? `dependency …${step.task_id.slice(-4)}` : step.name;
	const cells = [status(step.status), outcome(step), ...timed([step], place)];
	const first = row(key, place, toggle(key, name, place), ...cells);
	if (!place.tree.opened.has(key)) return first;
	const tree = place.tree.below.get(step.task_id);
	const inner = { ...place, key: first.key, depth: place.depth + 1 };
	return [
		first,
		row("details", inner, details(step, tree, place.retryFrom)),
		...(tree ? rowsOf({ ...inner, tree, retryFrom: null }) : []),
	];
}

const row = (key, place, first, ...cells) => ({
	key: `${place.key}\n${key}`,
	style: { "--depth": place.depth },
	cells: [h("div.indented", first), ...cells],
});

function toggle(key, label, { tree: { opened }, draw }) {
	const turn = () => {
		if (!opened.delete(key)) opened.add(key);
		draw();
		document.dispatchEvent(new Event("changed"));
	};
	const isOpen = opened.has(key);
	const sign = h("span.sign", { "aria-hidden": "true" }, isOpen ? "▾" : "▸");
	const options = { class: "toggle", "aria-expanded": String(isOpen), "data-row": true };
	return button([sign, h("span", label)], turn, options);
}

const outcome = ({ kind, task_id: id, until, error, result, result_bytes: size }) => [
	id && [taskLink(id), " "],
	until && ["sleep until ", time(until)],
	kind === "cancel" && "the request to cancel the task",
	error && h("span.bad", brief(error, 120)),
	size && bytes(size),
	result !== null && h("code.data", brief(result, 120)),
];

/** The cells with the bars and the duration. A function is stored only when it has ended. */
function timed(steps, { start, end }) {
	const placeOf = (ms) =>
		Math.round(BARS * Math.min(1, Math.max(0, (ms - start) / (end - start || 1))));
	const bars = new Map(URGENT_FIRST.toReversed().map((state) => [state, new Map()]));
	let [ms, covered] = [0, 0]; // Steps that overlap count once.
	for (const step of steps) {
		const [from, until] = [Date.parse(step.created_at), Date.parse(step.finished_at) || end];
		const ends = bars.get(step.status);
		ends.set(placeOf(from), Math.max(placeOf(until), ends.get(placeOf(from)) ?? 0));
		ms += Math.max(0, until - Math.max(from, covered));
		covered = Math.max(covered, until);
	}
	const drawn = [...bars].map(([state, ends]) =>
		[...ends].map(([from, until]) =>
			h("i", { class: state, style: { "--from": from / BARS, "--until": until / BARS } }),
		),
	);
	const label = `from ${duration((Date.parse(steps[0].created_at) - start) / 1000)} on`;
	return [
		h("div", { role: "img", "aria-label": label, title: label }, drawn),
		ms ? duration(ms / 1000) : h("span.none", "–"),
	];
}

/** `other` has the step's task. It is null if that is gone, and undefined until it is loaded. */
function details(step, other, retryFrom) {
	const { name, error, result } = step;
	const one = other?.one;
	const text = error ?? (result === null ? "" : JSON.stringify(result, null, 2));
	return [
		h(
			"dl.facts",
			one
				? fact("Task", link(["tasks", one.id], one.type), " ", status(one.status))
				: fact("Kind", step.kind, other === null && ", which was removed or is hidden from you"),
			fact("Added", time(step.created_at)),
			step.finished_at && fact("Ended", time(step.finished_at)),
			step.code_version && fact("Version", step.code_version),
			one?.waiting_detail && fact("Why it waits", one.waiting_detail),
		),
		text && h("pre", { tabindex: "0", class: error && "bad" }, text),
		step.exception && exception(step.exception),
		retryFrom && rowButton("Retry from this step", name, () => retryFrom(name)),
	];
}
