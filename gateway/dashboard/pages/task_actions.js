// The buttons of a task's page: resume, run now, run again, signal, wake and cancel.

import { change, newId, part } from "../api.js";
import { act, ask, confirmDialog, notify } from "../ask.js";
import { dataText, submitLike } from "../copies.js";
import { h } from "../dom.js";
import { indented } from "../exact.js";
import { brief } from "../format.js";
import { preview, withReach } from "../many.js";
import { actionButton, DANGER, OPEN, rowButton } from "../parts.js";
import { resume } from "../resumes.js";
import { go, to } from "../route.js";
import { toolOf } from "./approvals.js";

export const canResume = (task) =>
	Boolean(task.paused) || ["failed", "cancelled", "expired"].includes(task.status);
export const canCancel = (task) => OPEN.includes(task.status) || task.status === "failed";

/** Resume is last, so that no button that cancels appears under the pointer after a click on it. */
export const actions = (task, { mayResume, approvals, failing }) => [
	(["retrying", "scheduled"].includes(task.status) || (task.status === "blocked" && failing)) &&
		actionButton("Run now", () => runNow(task), {
			queue: task.queue,
			title: "End its backoff or delay",
		}),
	changes(task, approvals.length > 0 ? undefined : awaited(task)),
	canCancel(task) && cancels(task),
	canCopy(task) &&
		actionButton("Run again with other data", () => runAgain(task), {
			role: "submit",
			queue: task.queue,
		}),
	mayResume &&
		actionButton("Resume", () => resume(task), { queue: task.queue, key: "resume", class: "main" }),
];

/**
 * A copy of a workflow or a child would repeat its unfinished work with new keys. The data of a
 * Celery task is only a description of its message.
 */
const canCopy = (task) =>
	(task.status === "completed" || !(task.replay || task.parent)) &&
	!task.data_bytes &&
	!task.data?.celery?.envelope;

const cancels = (task) => [
	!task.cancel_requested && actionButton("Cancel", () => cancel(task), { queue: task.queue }),
	(task.cancel_requested || (isWorkflow(task) && task.status !== "failed")) &&
		actionButton("Cancel by force", () => force(task), { ...DANGER, queue: task.queue }),
];

/** The buttons of an unfinished task. `name` is the signal to offer, if there is one. */
function changes(task, name) {
	const { queue } = task;
	return (
		OPEN.includes(task.status) && [
			task.step_counts &&
				actionButton(name ? `Send ${brief(name, 24)}` : "Signal", () => signal(task, name), {
					role: "submit",
					queue,
					class: name && "main",
				}),
			task.status === "blocked" &&
				!task.blocked_on[0].startsWith("dependency:") &&
				actionButton("Wake", () => wake(task), {
					queue,
					title: "Replay it, for example with new code",
				}),
		]
	);
}

const path = (task) => `tasks/${part(task.id)}`;

/** A task that has never run may have steps too: its dependencies, and early signals. */
const isWorkflow = (task) => task.deliveries > 0 && Boolean(task.step_counts);

/** The name of the first signal that the task waits for. */
export const awaited = (task) =>
	task.blocked_on.map((name) => /^signal:([^#]+)/.exec(name)?.[1]).find(Boolean);

const reachOf = async (action, task) =>
	task.children || task.parent ? (await preview(action, [task.id])).reach : undefined;

const AFTER_CANCEL = {
	cancelled: "The task is cancelled.",
	failed:
		"The task stays failed, because it has begun to compensate, or a shielded step has failed. It remembers the cancel. Check its steps, and resume it to finish.",
};

/** Workflows get no undo button: a cancellation runs compensations, which a resume cannot undo. */
const stop = (task) =>
	act(
		() => change("DELETE", path(task)),
		({ status }) => AFTER_CANCEL[status] ?? "The task is being cancelled.",
		!isWorkflow(task) && !task.parent && { label: "Resume it", run: () => resume(task) },
	);

function effectOfCancel(task) {
	if (isWorkflow(task))
		return "Its sleeps and children are cancelled, except compensations. Then its handler may undo what it has done.";
	if (task.status === "processing")
		return "Its worker is asked to stop it. What it has done so far stays done.";
	return "It will not run unless you resume it.";
}

async function cancel(task) {
	const detail = withReach(await reachOf("cancel", task), effectOfCancel(task));
	if (await confirmDialog({ question: "Cancel this task?", detail, verb: "Cancel the task" }))
		await stop(task);
}

const force = async (task) =>
	ask({
		question: "Cancel this task by force?",
		detail: withReach(
			await reachOf("cancel", task),
			"It ends at once, with all its descendants. No handler undoes what was done so far.",
		),
		verb: "Cancel by force",
		isDangerous: true,
		run: () => change("DELETE", `${path(task)}?force=true`),
		done: "The task is cancelled.",
	});

const runNow = (task) =>
	act(() => change("POST", `${path(task)}/run-now`), "The next attempt is due now.");

const wake = (task) => act(() => change("POST", `${path(task)}/wake`), "The task replays.");

/** An agent's approval is answered on the task's page, which shows the call. */
export function sendButton(task, name) {
	const idSuffix = `…${task.id.slice(-6)}`;
	if (toolOf(name)) {
		const label = `Review ${brief(toolOf(name), 60)} of ${idSuffix}`;
		return h("a.button", { href: to(["tasks", task.id]), "aria-label": label }, "Review");
	}
	return rowButton("Send", `${brief(name, 60)} to ${idSuffix}`, () => signal(task, name), {
		role: "submit",
		queue: task.queue,
	});
}

const JSON_FIELD = {
	name: "data",
	label: "Data, as JSON",
	example: "null",
	mistakeIn: mistakeInJson,
};

const signal = (task, defaultName) =>
	ask({
		question: "Send a signal",
		detail: "The task keeps the signal until its handler asks for it.",
		fields: [
			{ name: "name", label: "Name", example: "approved", value: defaultName },
			{ ...JSON_FIELD, required: false },
		],
		// The data is sent as it was typed, because parsing would round large numbers.
		run: ({ name, data }) =>
			change(
				"POST",
				`${path(task)}/signals/${part(name)}`,
				`{"id": "${newId()}", "data": ${data || null}}`,
			),
		done: "The signal was sent.",
	});

async function runAgain(task) {
	let text;
	try {
		text = indented(await dataText(task));
	} catch (problem) {
		return notify(`The data cannot be read: ${problem.message}.`, { isError: true });
	}
	const id = newId();
	await ask({
		question: "Run again with other data",
		detail:
			"This submits a new task, which repeats all effects. It has the same type and options, but no delay, dependencies or deduplication.",
		fields: [{ ...JSON_FIELD, value: text, rows: 8 }],
		verb: "Submit",
		async run({ data }) {
			await submitLike(task, id, data);
			go(["tasks", id]);
		},
		done: "The new task was submitted.",
	});
}

function mistakeInJson(text) {
	try {
		JSON.parse(text || null);
		return "";
	} catch {
		return 'Write JSON, such as true, 42 or "text" with its quotes.';
	}
}
