// The buttons of a task's page: resume, retry, run now, run again, signal, wake and cancel.

import { change, get, newId, part } from "../api.js";
import { act, ask, confirmDialog, notify, notifyFailure } from "../ask.js";
import { dataText, submitLike } from "../copies.js";
import { h } from "../dom.js";
import { indented } from "../exact.js";
import { brief, counted, number, sentence } from "../format.js";
import { obstacleIn } from "../frozen_texts.js";
import { KEYS, keysIn, preview, withReach } from "../many.js";
import { actionButton, DANGER, OPEN, rowButton } from "../parts.js";
import { confirmResume } from "../resumes.js";
import { go, to } from "../route.js";
import { toolOf } from "./approvals.js";

export const canRetry = (task) => ["failed", "cancelled", "expired"].includes(task.status);

/** Retry is last, so that no button that cancels appears under the pointer after a click on it. */
export const actions = (task, { mayRetry, approvals, failing }) => [
	(task.status === "retrying" || (task.status === "blocked" && failing)) &&
		actionButton("Run now", () => runNow(task), { queue: task.queue, title: "End its backoff" }),
	changes(task, approvals.length > 0 ? undefined : awaited(task)),
	// The data of a Celery task is only a description of its message.
	!task.data_bytes &&
		!task.data?.celery?.envelope &&
		actionButton("Run again with other data", () => runAgain(task), {
			role: "submit",
			queue: task.queue,
		}),
	mayRetry &&
		(hasSteps(task) ? repairs(task) : actionButton("Retry", () => retry(task), main(task))),
];

const main = ({ queue }) => ({ queue, key: "retry", class: "main" });
const hasSteps = (task) => Boolean(task.step_counts || task.parent);

const repairs = (task) => [
	actionButton("Retry…", () => retry(task), { queue: task.queue, title: "For new step keys" }),
	actionButton("Resume", () => resume(task), main(task)),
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
			!task.cancel_requested && actionButton("Cancel", () => cancel(task), { queue }),
			(task.cancel_requested || isWorkflow(task)) &&
				actionButton("Cancel by force", () => force(task), { ...DANGER, queue }),
		]
	);
}

/** Confirm and resume a workflow. With `from`, it starts over from the step of that name. */
export async function resume(task, from) {
	const preview = (options) => get(`${path(task)}/resume-preview`, options);
	const options = await confirmResume(preview, { options: from && { from } }).catch(notifyFailure);
	if (options) await act(() => change("POST", `${path(task)}/resume`, options), RETRIED);
}

export async function retryAnew(task, anew) {
	const plan = await previewOf(task, { anew: anew.join(",") });
	if (!plan) return;
	await ask({
		question: `Start ${anew.length > 1 ? `${anew.length} children` : "that child"} anew?`,
		detail: withPreview(
			plan,
			"A new task runs all the steps again, even those that have completed.",
		),
		verb: "Retry",
		isDangerous: true,
		choice: { ...KEYS, legend: "All other failed steps run again with" },
		run: (values) =>
			change("POST", `${path(task)}/retry`, { anew, ...keysIn(values), ...aloneIf(plan) }),
		done: RETRIED,
	});
}

/** Read a retry's preview. If the node refuses, show the reason and resolve to undefined. */
const previewOf = (task, query) => get(`${path(task)}/retry-preview`, query).catch(notifyFailure);

const aloneIf = (plan) => (plan.needs_alone ? { alone: true } : {});

const LISTED_MAX = 8;
const OUTCOMES = {
	resume: "is resumed",
	anew: "starts anew",
	stop: "stops the retry",
	stay: "stays",
};

function withPreview({ summary, children, others, needs_alone: refusal }, detail) {
	const more = children.length + others - LISTED_MAX;
	const { reason, canResumeAncestor, mayHaveCompensated } = obstacleIn(refusal ?? "");
	const remedy = [
		canResumeAncestor && " Resuming that ancestor would resume it too.",
		mayHaveCompensated && " If it has, resume that ancestor from a step instead.",
	];
	return [
		refusal && h("b.reach", `This child can only run alone, because ${reason}.`, remedy),
		h("b.reach", sentence(summary)),
		children.slice(0, LISTED_MAX).map((child) => h("span.reach", describeChild(child))),
		more > 0 && h("span.reach", `and ${number(more)} more`),
		detail,
	];
}

function describeChild({ step, type, tenant, status, action, completed_steps: count }) {
	const about = [type, tenant, status].filter(Boolean).map((label) => brief(label, 30));
	const repeats = action === "anew" && count ? `, and repeats ${counted(count, "step")}` : "";
	return `${brief(step, 40)} (${about.join(", ")}) ${OUTCOMES[action]}${repeats}`;
}

const RETRIED = "The task was put back into its queue.";

const path = (task) => `tasks/${part(task.id)}`;

/** A task that has never run may have steps too: its dependencies, and early signals. */
const isWorkflow = (task) => task.deliveries > 0 && Boolean(task.step_counts);

/** The name of the first signal that the task waits for. */
export const awaited = (task) =>
	task.blocked_on.map((name) => /^signal:([^#]+)/.exec(name)?.[1]).find(Boolean);

/** Workflows get no undo button: a cancellation runs compensations, which a retry cannot undo. */
const undo = (task, label, run) =>
	!isWorkflow(task) && !task.parent && { label, run: () => run(task) };

const reachOf = async (action, task) =>
	task.children || task.parent ? (await preview(action, [task.id])).reach : undefined;

export async function retry(task) {
	const plan = hasSteps(task) ? await previewOf(task) : {};
	const values = plan && (await confirmedRetry(plan));
	if (!values) return;
	const run = () => change("POST", `${path(task)}/retry`, { ...keysIn(values), ...aloneIf(plan) });
	await act(run, RETRIED, undo(task, "Cancel it", stop));
}

/**
 * Ask if there is something to decide. Gives the chosen values, or null if the user cancels.
 * `new_keys` covers only the first children, so any child may need the choice of keys.
 */
function confirmedRetry(plan) {
	const hasKeys = plan.new_keys?.length > 0 || plan.children?.length > 0;
	if (!hasKeys && !plan.needs_alone) return {};
	const verb = plan.needs_alone ? "Retry it alone" : "Retry the workflow";
	return confirmDialog({
		question: `${verb}?`,
		detail: withPreview(plan),
		choice: hasKeys && KEYS,
		verb,
	});
}

const stop = (task) =>
	act(
		() => change("DELETE", path(task)),
		isWorkflow(task) ? "The task is being cancelled." : "The task is cancelled.",
		undo(task, "Retry it", retry),
	);

function effectOfCancel(task) {
	if (isWorkflow(task))
		return "Its sleeps and children are cancelled, except compensations. Then its handler may undo what it has done.";
	if (task.status === "processing")
		return "Its worker is asked to stop it. What it has done so far stays done.";
	return `It will not run unless you ${task.parent ? "resume" : "retry"} it.`;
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
			"This submits a new task with the same type and options, but without a delay, dependencies or deduplication.",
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
