// A task among its relatives, from left to right: what it comes from, the task, and its steps.

import { h } from "../dom.js";
import { number, shortId } from "../format.js";
import { card, colourOf, statusIcon, wordFor } from "../parts.js";
import { to } from "../route.js";
import { groupOf, groupsOf, isDependency, mostUrgent, reveal } from "./steps.js";

const ROWS_MAX = 5;
const STAGES_MAX = 10;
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
	// The timeline shows a row of steps just as well.
	const isLinear =
		columns[0][0].isOwn && columns.every(([first, second]) => !(second || first.isMany));
	if (isLinear) return null;
	const rows = Math.max(...columns.map(({ length }) => length));
	const y = (column, at) => (rows - column.length) / 2 + at + 0.5;
	const edges = columns.slice(1).flatMap((column, x) =>
		// An ancestor leads only to the next one, which is first in its column.
		(x < above.length - 1 ? [column[0]] : column).flatMap((_, at) =>
			columns[x].map((_, from) => {
				const [y0, y1] = [y(columns[x], from), y(column, at)];
				return `M${x + 1 - GAP / 2} ${y0}C${x + 1} ${y0} ${x + 1} ${y1} ${x + 1 + GAP / 2} ${y1}`;
			}),
		),
	);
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

const relativeNode = ({ id, type, status }, note) => ({
	name: type ?? shortId(id),
	note,
	state: status ?? "gone",
	href: to(["tasks", id]),
});

const more = (count) => ({ name: `${number(count)} more`, note: "in the timeline" });

/** Steps that were open at the same time share a column. */
function stages(tree, draw) {
	const found = [];
	let firstEnd = 0;
	for (const steps of groupsOf(tree).filter(([step]) => !isDependency(step))) {
		const end = Date.parse(steps[0].finished_at) || Infinity;
		const isLater = Date.parse(steps[0].created_at) >= firstEnd;
		if (isLater) found.push([]);
		firstEnd = isLater ? end : Math.min(firstEnd, end);
		found.at(-1).push(stepNode(steps, () => reveal(tree, steps, draw)));
	}
	if (found.length > STAGES_MAX)
		found.splice(2, 0, [more(found.splice(2, found.length - STAGES_MAX + 1).flat().length)]);
	const hasFailed = ({ state }) => state === "failed";
	return found.map((nodes) =>
		nodes.length > ROWS_MAX
			? [
					...nodes.sort((a, b) => hasFailed(b) - hasFailed(a)).slice(0, ROWS_MAX - 1),
					more(nodes.length - ROWS_MAX + 1),
				]
			: nodes,
	);
}

function stepNode(steps, onclick) {
	const [[first], state] = [steps, mostUrgent(steps)];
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
