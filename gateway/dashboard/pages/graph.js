// A graph of a task. From left to right: its ancestors and dependencies, the task, and its steps.

import { h } from "../dom.js";
import { number, shortId } from "../format.js";
import { card, colourOf, statusIcon, wordFor } from "../parts.js";
import { to } from "../route.js";
import { groupOf, groupsOf, isDependency, mostUrgent, reveal } from "./steps.js";

const ROWS_MAX = 5;
const STAGES_MAX = 10;
const FIRST_STAGES = 2; // If there are too many stages, some after the first two are folded.
const GAP = 0.16; // The part of a column that the edges use.

/** `relatives` has the `ancestors`, the `origin` and the first `dependencies`, as tasks. */
export function graphPart(tree, { ancestors, origin, dependencies }, draw) {
	const { task } = tree;
	const above = ancestors.map((relative) =>
		relativeNode(relative, relative.id === task.parent ? "parent" : "ancestor"),
	);
	const others = task.depends_on.length - dependencies.length;
	const columns = [
		...above.slice(0, -1).map((node) => [node]),
		[
			above.at(-1),
			origin && relativeNode(origin, "origin"),
			...dependencies.map((relative) => relativeNode(relative, "dependency")),
			others > 0 && more(others),
		].filter(Boolean),
		[{ name: task.type, note: "this task", state: task.status, isOwn: true }],
		...stages(tree, draw),
	].filter(({ length }) => length);
	// A plain chain of steps needs no graph, because the timeline shows it just as well.
	const isSingleNode = (column) => column.length === 1 && !column[0].isMany;
	if (columns[0][0].isOwn && columns.every(isSingleNode)) return null;
	const rows = Math.max(...columns.map(({ length }) => length));
	const edges = edgesOf(columns, rows, above.length);
	const box = {
		viewBox: `0 0 ${columns.length} ${rows}`,
		preserveAspectRatio: "none",
		"aria-hidden": "true",
	};
	return card(
		"Graph",
		null,
		h(
			"div.graph",
			h(
				"div",
				{ style: { "--columns": columns.length, "--gap-share": GAP } },
				h("svg.edges", box, h("path", { d: edges.join("") })),
				columns.map((column) => h("ul", column.map(nodeView))),
			),
		),
	);
}

/** SVG paths from each node to the nodes of the next column. A column and a row are 1 unit each. */
function edgesOf(columns, rows, ancestorCount) {
	const centre = (column, at) => (rows - column.length) / 2 + at + 0.5;
	const curve = (x, y0, y1) => `M${x - GAP / 2} ${y0}C${x} ${y0} ${x} ${y1} ${x + GAP / 2} ${y1}`;
	return columns.slice(1).flatMap((right, at) => {
		const left = columns[at];
		// An ancestor leads only to the next one, which is first in its column.
		const targets = at < ancestorCount - 1 ? [right[0]] : right;
		return targets.flatMap((_, target) =>
			left.map((_, source) => curve(at + 1, centre(left, source), centre(right, target))),
		);
	});
}

const relativeNode = ({ id, type, status }, note) => ({
	name: type ?? shortId(id),
	note,
	state: status ?? "gone",
	href: to(["tasks", id]),
});

const more = (count) => ({ name: `${number(count)} more`, note: "in the timeline" });

/** Steps that were open at the same time share a column. */
function stages(tree, draw) {
	const stageList = [];
	let firstEnd = 0; // The earliest end in the current stage. A later step begins the next stage.
	for (const steps of groupsOf(tree).filter(([step]) => !isDependency(step))) {
		const end = Date.parse(steps[0].finished_at) || Infinity;
		const isLater = Date.parse(steps[0].created_at) >= firstEnd;
		if (isLater) stageList.push([]);
		firstEnd = isLater ? end : Math.min(firstEnd, end);
		stageList.at(-1).push(stepNode(steps, () => reveal(tree, steps, draw)));
	}
	if (stageList.length > STAGES_MAX) {
		const hidden = stageList.splice(FIRST_STAGES, stageList.length - STAGES_MAX + 1);
		stageList.splice(FIRST_STAGES, 0, [more(hidden.flat().length)]);
	}
	return stageList.map(shorten);
}

/** Cut a column to `ROWS_MAX` nodes. Failed nodes are kept first. */
function shorten(nodes) {
	if (nodes.length <= ROWS_MAX) return nodes;
	const failed = nodes.filter(({ state }) => state === "failed");
	const others = nodes.filter(({ state }) => state !== "failed");
	const kept = [...failed, ...others].slice(0, ROWS_MAX - 1);
	return [...kept, more(nodes.length - kept.length)];
}

function stepNode(steps, onclick) {
	const [first] = steps;
	const state = mostUrgent(steps);
	const name = groupOf(first);
	if (steps.length > 1) {
		const count = steps.filter((step) => step.status === state).length;
		const part = count < steps.length ? `${number(count)} of ` : "";
		return { name, state, onclick, isMany: true, note: `${part}${number(steps.length)} ${state}` };
	}
	if (first.task_id) return { name, state, note: "child", href: to(["tasks", first.task_id]) };
	return { name, state, onclick, note: state === "failed" ? state : first.kind };
}

const nodeView = ({ name, note, state, href, onclick, isOwn, isMany }) =>
	h(
		"li",
		h(
			href ? "a" : onclick ? "button" : "div",
			{
				class: `node ${colourOf(state)} ${isOwn ? "own" : ""} ${isMany ? "many" : ""}`,
				title: state && `${name}: ${wordFor(state)}`,
				href,
				onclick,
			},
			statusIcon(state),
			h("b", name),
			h("small", note),
		),
	);
