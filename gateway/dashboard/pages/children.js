// The children of a workflow: how many have ended, which have failed, and why others wait.

import { h } from "../dom.js";
import { brief, number } from "../format.js";
import { may } from "../grants.js";
import { changeAll } from "../many.js";
import { button, card, link, progressBar, rowButton, status, table } from "../parts.js";
import { resume } from "../resumes.js";
import { waitOf } from "./phases.js";
import { isDependency, loadTask } from "./steps.js";
import { canResume } from "./task_actions.js";

const FAILED_ROWS = 10;
const OPEN_ROWS = 5; // Each refresh reads these again.
const COLUMNS = { Child: "name", Status: "state", "Error or wait": "grow lead", "": "actions" };

const withStatus = ({ steps }, state) =>
	[...steps.values()].filter(
		(step) => step.task_id && step.status === state && !isDependency(step),
	);

/** The first failed children and the last open ones, such as those just resumed, each with its step. */
export function loadChildren(tree) {
	const steps = [
		...withStatus(tree, "failed").slice(0, FAILED_ROWS),
		...withStatus(tree, "open").slice(-OPEN_ROWS).reverse(),
	];
	return Promise.all(steps.map(async (step) => ({ step, task: await loadTask(step.task_id) })));
}

/** A bar for the children that have ended, while others have not. */
export const childrenBar = ({ children: total, child_counts: counts }) =>
	total > 1 &&
	counts?.open > 0 &&
	progressBar({ done: total - counts.open, total }, " children have ended");

export function childrenPart(tree, children) {
	const visible = children.filter(
		({ step, task }) => step.status === "failed" || task.waiting_detail,
	);
	if (!visible.length) return null;
	const [failed, open] = ["failed", "open"].map((entry) => withStatus(tree, entry).length);
	const mayResume = (task) => may("operate", tree.task.queue) && may("operate", task.queue);
	const all = { parent: tree.task.id };
	const filter = { ...all, status: "failed" };
	return card(
		"Children",
		[
			failed > 0 && link(["tasks"], `${number(failed)} failed`, filter),
			open > 0 && link(["tasks"], `${number(open)} unfinished`, all),
			failed > 1 &&
				visible.some(({ task }) => mayResume(task)) &&
				button("Resume all failed children", () => changeAll("resume", filter)),
		],
		table(
			"Children",
			COLUMNS,
			visible.map((entry) => rowOf(entry, mayResume(entry.task))),
		),
	);
}

/** A child that is gone or hidden has only its id. One resumed alone is newer than its step. */
function rowOf({ step, task }, mayResume) {
	const name = brief(step.name, 40);
	const text = task.paused?.error ?? task.error ?? step.error ?? "";
	const error = task.status !== "completed" && h("span.bad", brief(text, 200));
	return {
		key: step.name,
		cells: [
			[
				task.type ? link(["tasks", task.id], name) : name,
				task.tenant && h("span.quiet", ` ${brief(task.tenant, 30)}`),
			],
			status(task.paused ? "paused" : (task.status ?? step.status)),
			task.waiting_detail && !task.paused ? waitOf(task) : error || "It was resumed alone.",
			mayResume &&
				canResume(task) &&
				rowButton("Resume", `the child ${name}`, () => resume(task), { queue: task.queue }),
		],
	};
}
