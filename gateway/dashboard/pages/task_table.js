// A table of tasks. Each row says what matters in its status: the error, the reason or the progress.

import { h } from "../dom.js";
import { rounded } from "../exact.js";
import {
	age,
	brief,
	bytes,
	counted,
	duration,
	number,
	percent,
	relative,
	since,
	time,
} from "../format.js";
import { piecesOf, withoutSubject } from "../frozen_texts.js";
import { may } from "../grants.js";
import { icon } from "../icons.js";
import { button, link, none, rowLink, status, table, wordFor } from "../parts.js";
import { awaited, sendButton } from "./task_actions.js";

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
 * With a `selection`, each row that the user may change has a check box. `chosen` has their ids.
 * With `folding`, the children of a task can be shown below it: `below` has those of the open ones.
 */
export function taskTable(tasks, selection, folding) {
	const box = (label, rows, selectable = rows.filter(({ queue }) => may("operate", queue))) =>
		selectable.length > 0 &&
		h("input", {
			type: "checkbox",
			"aria-label": label,
			checked: selectable.every(({ id }) => selection.chosen.has(id)),
			onchange({ target }) {
				for (const { id } of selectable) selection.chosen[target.checked ? "add" : "delete"](id);
				selection.draw();
			},
		});
	const rowsOf = (task, depth) => {
		const children = folding?.below.get(task.id) ?? [];
		const row = (key, first, others) => ({
			key,
			style: { "--depth": depth + (key !== task.id) },
			class: selection?.chosen.has(key) && "chosen",
			cells: selection ? [first, ...others] : others,
		});
		const rest = link(["tasks"], `All ${number(task.children)} children`, { parent: task.id });
		return [
			row(task.id, selection && box(`Select ${task.id}`, [task]), cells(task, folding)),
			...children.flatMap((child) => rowsOf(child, depth + 1)),
			...(children.length > 0 && children.length < task.children
				? [row(`rest of ${task.id}`, "", ["", rest, "", "", "", "", ""])]
				: []),
		];
	};
	const rows = tasks.flatMap((task) => rowsOf(task, 0));
	const columns = selection ? { "": "check", ...COLUMNS } : COLUMNS;
	return table("Tasks", columns, rows, (head) => !head && box("Select all on this page", tasks));
}

const toggle = ({ id, children }, { below, onToggle }) =>
	button([icon("next"), counted(children, "child", "children")], () => onToggle(id), {
		class: "toggle",
		"aria-expanded": String(below.has(id)),
	});

const cells = (task, folding) => [
	status(task.status),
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
	if (task.status === "blocked")
		return h("span.reason", waitOf(task), " ", awaited(task) && sendButton(task, awaited(task)));
	if (task.waiting_detail) return h("span.reason", reasonOf(task));
	if (task.status === "scheduled") return `due ${relative(since(task.run_at))}`;
	const error = task.error && task.content_hidden ? task.exceptions.at(-1)?.type : task.error;
	if (error && task.status !== "completed") return h("span.bad", brief(error, 160));
	return task.status === "processing" && progressBar(task.last_progress);
}

/** What a blocked task waits for, such as `waits for the signal approval until 12:00:00`. */
export function waitOf(task) {
	const others = task.blocked_on.filter((name) => !/^(timeout|timer):/.test(name));
	const signal = others.length === 1 && awaited(task);
	const text = withoutSubject(task.waiting_detail);
	return [
		signal ? ["waits for the signal ", h("b", signal)] : reasonOf({ waiting_detail: text }),
		task.blocked_until && [" until ", time(task.blocked_until)],
	];
}

/** Why a task waits, with a link to each task that the reason names. */
export const reasonOf = ({ waiting_detail: text }) =>
	piecesOf(text, wordFor).map((piece, at) =>
		at % 2 ? link(["tasks", piece], `…${piece.slice(-6)}`) : piece,
	);

/** A bar for the children that have ended, while others have not. */
export const childrenBar = ({ children: total, child_counts: counts }) =>
	total > 1 &&
	counts?.open > 0 &&
	progressBar({ done: total - counts.open, total }, " children have ended");

/** A bar for a report such as `0.4`, `{percent: 40}` or `{done: 2, total: 5}`, or else null. */
export function progressBar(report, suffix = "") {
	const progress = rounded(report);
	const done = rounded(progress?.done);
	const total = rounded(progress?.total);
	let value = done / total;
	if (typeof progress === "number") value = progress;
	else if (progress?.percent !== undefined) value = rounded(progress.percent) / 100;
	if (!(value >= 0 && value <= 1)) return null;
	const count =
		[done, total].every(Number.isInteger) &&
		h("span.quiet", `${number(done)} of ${number(total)}${suffix}`);
	return h("p.progress", h("progress", { value, "aria-label": "Progress" }), percent(value), count);
}

/** The message of a Celery task is left out, because it has what `argsrepr` hides. */
export const dataOf = ({ data }) =>
	data?.celery?.envelope ? { ...data, celery: undefined } : data;

export function took({ started_at: started, finished_at: finished, status: state }) {
	if (started && finished) return duration((Date.parse(finished) - Date.parse(started)) / 1000);
	if (started && state === "processing") return h("span.busy", duration(since(started)));
	return none();
}
