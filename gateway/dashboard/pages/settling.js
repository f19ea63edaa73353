// The buttons at a step that settle it in a resume. The node's preview decides what is possible.

import { confirmDialog, notifyFailure } from "../ask.js";
import { h } from "../dom.js";
import { parseExactly } from "../exact.js";
import { brief } from "../format.js";
import { hasChangedInputs } from "../frozen_texts.js";
import { actionButton } from "../parts.js";
import { previewOf, resume } from "../resumes.js";

const GIVEN = "(given)";
const WAITING = ["retrying", "pending"];
const ENDED = ["failed", "cancelled", "expired"];

export const givenTag = (step) => step.code_version === GIVEN && [h("span.tag", "given"), " "];

/** The two ways to end the pause of a step without another attempt. `task` has the step. */
export const pauseButtons = (task, name) =>
	[
		["Resume with its result…", () => giveResult(task, name)],
		["Let it fail…", () => resume(task, null, { fail: [name] })],
	].map(([label, run]) => [actionButton(label, run, { queue: task.queue }), " "]);

/** Whether the step's function has paused, or its child as a whole. */
export const isPaused = ({ task, below, children }, { paused, task_id: id }) =>
	paused || (below.get(id)?.task ?? children.get(id))?.paused?.workflow_id === task.id;

export function settleButtons(tree, step) {
	const { task, steps } = tree;
	if (isPaused(tree, step)) return h("p", pauseButtons(task, step.name));
	const name = step.name.replace(/^begun:/, ""); // A trace stands for a step that was discarded.
	const isTrace = name !== step.name;
	const isWork = ["function", "task"].includes(step.kind) && !name.includes(":");
	const isRejected = WAITING.includes(task.status) && /^steps_changed/.test(task.error);
	if (!isWork || (isTrace && steps.has(name)) || !(ENDED.includes(task.status) || isRejected))
		return null;
	const isDone = step.status === "completed" && !isTrace;
	const lacksResult = !isDone || step.code_version === GIVEN || Boolean(step.result?.$placeholder);
	const undoes = step.compensates && step.compensates !== "cleanup";
	const offer = (label, run) => [actionButton(label, run, { queue: task.queue }), " "];
	const buttons = [
		lacksResult && offer("Resume with its result…", () => giveResult(task, name)),
		isDone && undoes && !isRejected && offer("Resume past it…", () => goPast(task, name)),
		hasChangedInputs(task.error) &&
			task.error.includes(name) &&
			offer("Resume with its new inputs…", () => resume(task, null, { accept: [name] })),
	];
	return buttons.some(Boolean) && h("p", buttons);
}

async function giveResult(task, name) {
	const values = await confirmDialog({
		question: `Which result has ${brief(name, 60)} had?`,
		detail: "The step does not run again. Give what its function would have returned.",
		fields: [{ name: "result", label: "Result, in JSON", example: "null", rows: 4, mistakeIn }],
		verb: "Continue",
	});
	if (values) await resume(task, null, { results: { [name]: parseExactly(values.result) } });
}

function mistakeIn(text) {
	try {
		JSON.parse(text);
		return "";
	} catch {
		return 'This must be JSON, such as true, null or "a text".';
	}
}

/** If other compensations have completed too, the node refuses, and the dialog offers them all. */
async function goPast(task, name) {
	const plan = await previewOf(task.id)
		.catch(() => previewOf(task.id, { from: "cancel", keep_keys: false }))
		.catch(notifyFailure);
	if (!plan) return;
	const [{ past_from: from, past_to_finish: later }] = plan.groups;
	await resume(task, null, { from: later.includes(name) ? null : from, past: [name] });
}
