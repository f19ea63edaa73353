// A table of tasks. Each row says what matters in its status: the error, the reason or the progress.

import { h } from "../dom.js";
import { age, brief, bytes, counted, number, relative, since } from "../format.js";
import { may } from "../grants.js";
import { icon } from "../icons.js";
import { button, link, none, progressBar, rowLink, status, table } from "../parts.js";
import { reasonOf, took, waitOf } from "./phases.js";
import { awaited, sendButton } from "./task_actions.js";
import { dataOf } from "./values.js";

const COLUMNS = {
	Status: "state",
	Task: "grow lead",
	Tenant: "short",
	Queue: "short",
	Id: "wider",
	"Last run": "n wide",
	Submitted: "n",
};

/**
 * Both `selection` and `folding` are optional.
 * - `selection` is `{ chosen, draw }`. It gives a check box to each task that the user may change.
 *   `chosen` is the set of the selected ids, and `draw` redraws the page.
 * - `folding` is `{ below, onToggle }`. It lets the user show the children of a task below it.
 *   `below` maps the id of each opened task to its loaded children.
 */
export function taskTable(tasks, selection, folding) {
	const rows = tasks.flatMap((task) => rowsOf(task, 0, selection, folding));
	if (!selection) return table("Tasks", COLUMNS, rows);
	const selectAll = checkBox("Select all on this page", tasks, selection);
	return table("Tasks", { "": "check", ...COLUMNS }, rows, (name) => name === "" && selectAll);
}

/** A check box that selects those of `tasks` that the user may change, if there are any. */
function checkBox(label, tasks, { chosen, draw }) {
	const ids = tasks.filter(({ queue }) => may("operate", queue)).map(({ id }) => id);
	if (!ids.length) return null;
	return h("input", {
		type: "checkbox",
		"aria-label": label,
		checked: ids.every((id) => chosen.has(id)),
		onchange({ target }) {
			for (const id of ids) {
				if (target.checked) chosen.add(id);
				else chosen.delete(id);
			}
			draw();
		},
	});
}

/** The row of `task`, followed by the rows of its opened children. `depth` indents them. */
function rowsOf(task, depth, selection, folding) {
	const row = {
		key: task.id,
		style: { "--depth": depth },
		class: selection?.chosen.has(task.id) && "chosen",
		cells: cells(task, folding),
	};
	if (selection) row.cells.unshift(checkBox(`Select ${task.id}`, [task], selection));
	const children = folding?.below.get(task.id) ?? [];
	const rows = [row, ...children.flatMap((child) => rowsOf(child, depth + 1, selection, folding))];
	const hasMoreChildren = children.length > 0 && children.length < task.children;
	if (hasMoreChildren) rows.push(allChildrenRow(task, depth + 1, selection));
	return rows;
}

/** A row that has only a link to all children of `task`. */
function allChildrenRow(task, depth, selection) {
	const all = link(["tasks"], `All ${number(task.children)} children`, { parent: task.id });
	const content = Object.keys(COLUMNS).map((name) => (name === "Task" ? all : ""));
	return {
		key: `rest of ${task.id}`,
		style: { "--depth": depth },
		cells: selection ? ["", ...content] : content,
	};
}

const toggle = ({ id, children }, { below, onToggle }) =>
	button([icon("next"), counted(children, "child", "children")], () => onToggle(id), {
		class: "toggle",
		"aria-expanded": String(below.has(id)),
	});

const cells = (task, folding) => [
	status(task.paused ? "paused" : task.status),
	[
		h(
			"div.named",
			rowLink(["tasks", task.id], task.type),
			task.parent && h("span.tag", "child"),
			task.attempts > 0 &&
				task.status !== "failed" &&
				h("span.tag", `attempt ${number(task.attempts + 1)}`),
			task.body_unavailable &&
				h("span.tag.bad", { title: "No node can read its data or its result." }, "data lost"),
			h("code.detail", summary(task)),
		),
		h("div.detail", detail(task)),
		folding && task.children > 0 && toggle(task, folding),
	],
	task.tenant ? link(["tenants", task.tenant], task.tenant) : none(),
	link(["queues", task.queue], task.queue),
	h("code.quiet", { title: task.id }, `…${task.id.slice(-6)}`),
	took(task),
	age(task.created_at),
];

/** The role `monitor` gets no data, but may get some fields of `meta`. */
function summary(task) {
	if (!task.content_hidden)
		return task.data_bytes ? bytes(task.data_bytes) : brief(dataOf(task) ?? "", 160);
	const pairs = Object.entries(task.meta).map((pair) => pair.join("="));
	return brief(pairs.join(" "), 160);
}

function detail(task) {
	if (task.paused) return h("span.bad", brief(`${task.paused.step}: ${task.paused.error}`, 160));
	if (task.status === "blocked")
		return h("span.reason", waitOf(task), " ", awaited(task) && sendButton(task, awaited(task)));
	if (task.waiting_detail) return h("span.reason", reasonOf(task));
	if (task.status === "scheduled") return `due ${relative(since(task.run_at))}`;
	const error = task.error && task.content_hidden ? task.exceptions.at(-1)?.type : task.error;
	if (error && task.status !== "completed") return h("span.bad", brief(error, 160));
	return task.status === "processing" && progressBar(task.last_progress);
}
