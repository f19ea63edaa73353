// The children of a workflow that have failed, and why others wait.

import { h } from "../dom.js";
import { brief, number } from "../format.js";
import { may } from "../grants.js";
import { changeAll } from "../many.js";
import { button, card, link, rowButton, status, table } from "../parts.js";
import { isDependency, loadTask } from "./steps.js";
import { canRetry, resume } from "./task_actions.js";
import { waitOf } from "./task_table.js";

const FAILED_ROWS = 10;
const OPEN_ROWS = 5; // Each refresh reads these again.
const COLUMNS = { Child: "name", Status: "state", "Error or wait": "grow lead", "": "actions" };

const withStatus = ({ steps }, wanted) =>
	[...steps.values()].filter(
		(step) => step.task_id && step.status === wanted && !isDependency(step),
	);

/** The first failed children and the last open ones, such as those just retried, each with its step. */
export function loadChildren(tree) {
	const steps = [
		...withStatus(tree, "failed").slice(0, FAILED_ROWS),
		...withStatus(tree, "open").slice(-OPEN_ROWS).reverse(),
	];
	return Promise.all(steps.map(async (step) => ({ step, one: await loadTask(step.task_id) })));
}

export function childrenPart(tree, children) {
	const shown = children.filter(({ step, one }) => step.status === "failed" || one.waiting_detail);
	if (!shown.length) return null;
	const [failed, open] = ["failed", "open"].map((each) => withStatus(tree, each).length);
	const mayRetry = (one) => may("operate", tree.one.queue) && may("operate", one.queue);
	const all = { parent: tree.one.id };
	const filter = { ...all, status: "failed" };
	return card(
		"Children",
		[
			failed > 0 && link(["tasks"], `${number(failed)} failed`, filter),
			open > 0 && link(["tasks"], `${number(open)} unfinished`, all),
			failed > 1 &&
				shown.some(({ one }) => mayRetry(one)) &&
				button("Resume all failed children", () => changeAll("retry", filter)),
		],
		table(
			"Children",
			COLUMNS,
			shown.map((each) => rowOf(each, mayRetry(each.one))),
		),
	);
}

/** A child that is gone or hidden has only its id. One that ran alone is ahead of its step. */
function rowOf({ step, one }, mayRetry) {
	const name = brief(step.name, 40);
	const error =
		one.status !== "completed" && h("span.bad", brief(one.error ?? step.error ?? "", 200));
	return {
		key: step.name,
		cells: [
			[
				one.type ? link(["tasks", one.id], name) : name,
				one.tenant && h("span.quiet", ` ${brief(one.tenant, 30)}`),
			],
			status(one.status ?? step.status),
			one.waiting_detail ? waitOf(one) : error || "It was retried alone.",
			mayRetry &&
				canRetry(one) &&
				rowButton("Resume", `the child ${name}`, () => resume(one), { queue: one.queue }),
		],
	};
}
