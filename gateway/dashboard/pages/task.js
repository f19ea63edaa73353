// One task: why it does not run, its data, its result, its steps, and every attempt.

import { get, part, read, readAll } from "../api.js";
import { h } from "../dom.js";
import { rounded } from "../exact.js";
import { brief, counted, duration, since, time } from "../format.js";
import { celeryEnding } from "../frozen_texts.js";
import { may, metaFilters } from "../grants.js";
import {
	block,
	callout,
	card,
	crumbs,
	exception,
	fact,
	link,
	OPEN,
	pausedTag,
	progressBar,
	startWorker,
	status,
	table,
	titled,
} from "../parts.js";
import { to } from "../route.js";
import { approvalPart, approvalsOf } from "./approvals.js";
import { childrenBar, childrenPart, loadChildren } from "./children.js";
import { graphPart } from "./graph.js";
import { loadLogs, loadOutput, logsPart, outputPart } from "./output.js";
import { phasesOf, reasonOf, timeOf, took, waitOf } from "./phases.js";
import { pauseButtons } from "./settling.js";
import { failedStep, loadRelatives, loadSteps, stepsPart } from "./steps.js";
import { actions, canResume } from "./task_actions.js";
import { dataOf, valueBlock } from "./values.js";

const COLUMNS = { When: "n state", After: "n wide", What: "grow lead", Attempt: "n wide" };
const WORDS = {
	ready: "due, waits for a worker",
	leased: "given to",
	released: "went back to its queue from",
	retrying: "failed, will be retried",
	snoozed: "snoozed, will run again",
	progress: "reported progress",
	cancel_requested: "cancellation requested",
	blocked: "suspended, waits for steps",
	restarted: "restarted without its steps",
	scheduled: "waits only for its delay",
	failed: "failed permanently",
};

export const taskPage = {
	title: ({ path }) => `Task ${path[1].slice(0, 8)}`,
	events: ({ path }) => (/^[0-9a-f-]{36}$/i.test(path[1]) ? { task: path[1] } : null),
	pauseMax: 500, // Reading one task is cheap, and its clock must not run on after its end.
	hasClock: ({ task }) => task.status === "processing", // Its duration grows between requests.

	async load({ path }, before) {
		const id = part(path[1]);
		const [task, events, output, logs] = await Promise.all([
			read(`tasks/${id}`),
			read(`tasks/${id}/events`),
			loadOutput(id, before?.output),
			loadLogs(id),
		]);
		const ids = events.events.map((event) => event.worker_id).filter(Boolean);
		const tree = await loadSteps(task, before?.tree);
		return {
			task,
			events,
			output,
			logs,
			queue: task.status === "pending" ? await read(`queues/${part(task.queue)}`) : null,
			tree,
			children: await loadChildren(tree),
			relatives: await loadRelatives(task),
			path: before?.path ?? askPath(id),
			workers: await loadWorkers(ids, before?.workers),
		};
	},

	view(
		{ task, events, output, logs, queue, tree, children, relatives, path, workers },
		_route,
		draw,
	) {
		// The resume of a child changes its parent too.
		const parentQueue = (!task.paused && relatives.ancestors.at(-1)?.queue) || task.queue;
		const mayResume = canResume(task) && may("operate", task.queue) && may("operate", parentQueue);
		const step = task.status === "failed" && failedStep(tree);
		// A step that has failed, and waits for its next attempt.
		const failing = [...tree.steps.values()].find((entry) => entry.until && entry.failed_attempts);
		const paused = [...tree.steps.values()].find((entry) => entry.paused);
		const approvals = approvalsOf(task, output, tree);
		const isLive = task.status === "processing";
		return [
			crumbs(link(["tasks"], "Tasks"), link(["types", task.type], brief(task.type, 40))),
			titled(
				[task.type, status(task.status), task.paused && pausedTag()],
				actions(task, { mayResume, approvals, failing }),
			),
			task.paused && pausePart(task, mayResume),
			step
				? callout("bad", [
						"It failed at the step ",
						h("b", step.name),
						`: ${brief(step.error, 200)}`,
					])
				: h("p.why", isUndoing(task) && "It is being cancelled. ", why(task, queue, workers)),
			mayResume &&
				step &&
				h(
					"p.hint",
					h("b", "Resume"),
					task.cancel_requested
						? " finishes its cancellation."
						: " keeps all completed steps and all step keys. It first shows what would run. If a step has had its effect, open it to give its result.",
				),
			approvals.map((entry) => approvalPart(task, entry)),
			task.warnings.map((text) => callout("warn", [h("b", "Warning: "), text])),
			task.waiting_for === "worker" && h("div.remedy", startWorker(task.queue, task.requires)),
			task.status !== "completed" && progressBar(task.last_progress),
			childrenBar(task),
			childrenPart(tree, children),
			stepsPart(tree, { phases: phasesOf(task, events), draw }),
			graphPart(tree, relatives, draw),
			h(
				"div.split",
				{ key: "split" },
				h(
					"div",
					failure(task),
					outputPart(output, isLive),
					logsPart(logs, isLive),
					!task.content_hidden && values(task),
					card("What happened", null, timeline(task, events, { path, workers })),
				),
				card("Details", null, facts(task, workers, failing ?? paused)),
			),
		];
	},
};

/** The first pause, which may be that of a descendant, or of this task as its parent's step. */
function pausePart({ id, queue, paused }, mayResume) {
	const { workflow_id: owner, step, error } = paused;
	const whose = owner !== id && [" of ", link(["tasks", owner], `the task …${owner.slice(-6)}`)];
	return [
		callout("bad", ["The step ", h("b", step), whose, ` has paused: ${brief(error, 200)}`]),
		mayResume &&
			h(
				"p.hint",
				["Fix the cause, and then press ", h("b", "Resume"), " to try it again with its key. "],
				pauseButtons({ id: owner, queue }, step),
			),
	];
}

/** Whether the task's error is its present state. Otherwise it is only among its events. */
const isFailing = (task) =>
	Boolean(task.error) &&
	!["completed", "processing", "blocked"].includes(task.status) &&
	task.waiting_for !== "snooze";

function failure(task) {
	if (!isFailing(task)) return null;
	const latest = task.exceptions.find((report) => report.lease_token === task.lease_token);
	const [name, kind] = task.status === "failed" ? ["Error", "error"] : ["Last error", "text"];
	return block(
		name,
		task.error,
		kind,
		latest && exception(latest, { open: !task.step_counts?.failed }),
	);
}

function values(task) {
	const { id, last_progress: reported, checkpoint } = task;
	const isInBar =
		progressBar(reported) &&
		Object.keys(rounded(reported)).every((name) => /^(done|total|percent)$/.test(name));
	return [
		h(
			"div.columns",
			{ key: "values" },
			valueBlock("Data", id, dataOf(task), task.data_bytes),
			task.result !== null || task.status === "completed"
				? valueBlock("Result", id, task.result, task.result_bytes)
				: [
						reported !== null && !isInBar && block("Progress", reported),
						checkpoint !== null && block("Checkpoint", checkpoint),
					],
		),
		task.data?.celery?.envelope &&
			h("details.exception", h("summary", "Celery's message"), block("Message", task.data.celery)),
	];
}

const searchLink = ({ queue }, filter, value) =>
	may("read", queue) || metaFilters().includes(filter)
		? link(["tasks"], value, { [filter]: value })
		: value;

const facts = (task, workers, failing) =>
	h(
		"dl.facts.rows",
		fact("Id", h("code", task.id)),
		fact("Queue", link(["queues", task.queue], task.queue)),
		task.schedule && fact("Schedule", link(["schedules", task.schedule], task.schedule)),
		celeryEnding(task) &&
			fact(
				"Went on as",
				link(["tasks"], "Later attempts", { "meta.celery_id": task.meta.celery_id ?? task.id }),
			),
		task.notify?.on.length > 0 &&
			fact(
				"Notifies",
				link(["tasks"], task.notify.type, { type: task.notify.type, origin: task.id }),
			),
		task.origin &&
			task.origin !== task.parent &&
			fact("Origin", link(["tasks", task.origin], `Task …${task.origin.slice(-6)}`)),
		task.next_task_id &&
			fact(
				"Unread messages",
				link(["tasks", task.next_task_id], `Went to task …${task.next_task_id.slice(-6)}`),
			),
		task.deliveries > 0 &&
			fact("Origin of", link(["tasks"], "Tasks that it submitted", { origin: task.id })),
		task.tenant && fact("Tenant", link(["tenants", task.tenant], task.tenant)),
		task.key && fact("Ordering key", searchLink(task, "key", task.key)),
		Object.entries(task.limits ?? {}).map(([name, share]) =>
			fact("Limit", link(["limits"], share > 1 ? `${share} of ${name}` : name)),
		),
		fact("Priority", task.priority),
		fact("Submitted", time(task.created_at)),
		fact("Last run took", took(task)),
		failing
			? fact("Failed attempts", `${failing.failed_attempts}, of the step ${failing.name}`)
			: fact(
					"Failed attempts",
					task.status === "failed" && task.attempts < task.max_attempts
						? `${task.attempts}; this error is not retried`
						: `${task.attempts} of ${task.max_attempts}`,
				),
		task.worker_id && fact("Worker", workerLink(task.worker_id, workers)),
		task.code_version && fact("Version", task.code_version),
		task.timeout !== null && fact("Timeout", duration(task.timeout)),
		task.requires.length > 0 && fact("Requires", task.requires.join(", ")),
		Object.entries(task.meta).map(([name, value]) =>
			fact(name, searchLink(task, `meta.${name}`, value)),
		),
	);

/** Read the workers with these ids. A worker that has left is null. `known` has earlier results. */
async function loadWorkers(ids, known = new Map()) {
	if (ids.every((id) => known.has(id))) return known;
	const { workers } = await readAll("workers");
	const present = new Map(workers.map((worker) => [worker.id, worker]));
	return new Map(ids.map((id) => [id, present.get(id) ?? known.get(id) ?? null]));
}

const nameOf = (id, workers) => workers.get(id)?.name ?? `worker …${id.slice(-6)}`;

const workerLink = (id, workers) =>
	h(
		"a",
		{ href: workers.get(id) ? to(["workers", id]) : to(["tasks"], { worker: id }) },
		nameOf(id, workers),
	);

/** Ask which nodes handled the submission. Returns an object that the response fills later. */
function askPath(id) {
	const path = {};
	get(`tasks/${id}/path`)
		.then((reported) => Object.assign(path, reported))
		.then(() => document.dispatchEvent(new Event("changed")))
		.catch(() => {});
	return path;
}

const isUndoing = (task) => task.cancel_requested && task.step_counts && !task.finished_at;

/** Why the task has its status, in a sentence. */
function why(task, queue, workers) {
	const on = task.worker_id ? ` on ${nameOf(task.worker_id, workers)}` : "";
	const timeAndDelay = (at) => [time(at), `, in ${duration(Math.max(0, -since(at)))}.`];
	const others = (queue?.depth.pending ?? 0) - 1;
	switch (task.status) {
		case "pending":
			return [
				"It waits, because ",
				reasonOf(task),
				". ",
				task.waiting_for?.startsWith("limit:") &&
					link(["tasks"], "See the tasks that use the limit", {
						needs_limit: task.waiting_for.slice("limit:".length),
						status: "processing",
					}),
				task.waiting_for === "worker" && link(["workers"], "See the workers"),
				queue?.paused && [" ", link(["queues", task.queue], "Go to the paused queue")],
				task.waiting_for === "slot" &&
					others > 0 &&
					`${counted(others, "other task waits", "other tasks wait")} in its queue.`,
			];
		case "blocked":
			return ["It ", waitOf(task), "."];
		case "scheduled":
			if (task.debounce)
				return [
					"It is debounced. Unless newer data arrives, it runs at ",
					timeAndDelay(task.run_at),
				];
			return ["It is not due yet. It runs at ", timeAndDelay(task.run_at)];
		case "retrying":
			if (task.waiting_for === "snooze")
				return [
					`It waits, because ${task.waiting_detail}. It runs at `,
					timeAndDelay(task.retry_at),
				];
			return ["The last attempt failed. The next one is at ", timeAndDelay(task.retry_at)];
		case "processing":
			return task.cancel_requested && !task.step_counts
				? `It was cancelled, and its worker was asked to stop it.`
				: `It ${task.deliveries > 1 ? "started again, and " : ""}has run${on} for ${duration(since(task.started_at))}.`;
		case "completed":
			return celeryEnding(task) === "Retry"
				? `This attempt ended${on}. Celery retries it as a new task.`
				: `It completed${on}.`;
		case "failed":
			if (task.parent)
				return [
					"It failed. ",
					link(["tasks", task.parent], "Its parent"),
					" may handle the failure. Resuming this child leaves its siblings as they are.",
				];
			return `It failed, and is not retried${may("operate", task.queue) ? " unless you ask for it" : ""}.`;
		case "expired":
			return `It waited for more than ${duration(task.ttl)}, which is its limit, so it will not run.`;
		default:
			return `It is ${task.status}.`;
	}
}

/** Whether the event reopens a task that has ended, as a resume or the cancel of a workflow does. */
const isReopening = (event, before) => before && canResume(before) && OPEN.includes(event.status);

function timeline(task, { events, dropped }, { path, workers }) {
	const at = (event) => event.date ?? new Date(timeOf(event, task, events)).toISOString();
	const raised = new Map(task.exceptions.map((report) => [report.lease_token, report]));
	const versionOf = ({ lease_token: token, worker_id: id }) =>
		(token === task.lease_token ? task : (raised.get(token) ?? workers.get(id)))?.code_version;
	// `failure` shows the exception of the current error, so the table does not repeat it.
	const exceptionOf = ({ lease_token: token }) =>
		(token !== task.lease_token || !isFailing(task)) && raised.get(token);
	const secondsBetween = (a, b) => Math.max(0, Date.parse(at(b)) - Date.parse(at(a))) / 1000;
	const rows = events.map((event, number) => {
		const previous = events[number - 1];
		const wasReopened = isReopening(event, previous);
		return {
			key: `${event.index}-${event.kind}-${number}`,
			cells: [
				time(at(event)),
				previous ? `+${duration(secondsBetween(previous, event))}` : "",
				[
					wasReopened && h("b", `reopened ${event.by ? `by ${event.by}` : "on request"}: `),
					describeEvent(event, workers, versionOf(event), exceptionOf(event)),
					event.by && !wasReopened && ` (by ${event.by})`,
				],
				event.attempt ?? "",
			],
		};
	});
	return [
		table("Events", COLUMNS, rows),
		dropped > 0 && h("p.inside.quiet", `${dropped} events after the first are no longer kept.`),
		h(
			"details.inside.entries",
			{ key: "entries" },
			h("summary", "Log entries"),
			h("p", submission(path)),
			events.map(({ kind, index }) =>
				h("p", `${kind}: `, may("read") ? link(["log", index], index) : index),
			),
		),
	];
}

/**
 * Describe how a task was submitted, for example: `submitted: received by node3 → appended by node1
 * → on a majority after 1.1 ms`.
 */
function submission({ received_by: receiver, appended_by: leader, commit_seconds: seconds }) {
	const steps = [
		receiver && `received by ${receiver}`,
		leader && `appended by ${leader}`,
		typeof seconds === "number" && `on a majority after ${duration(seconds)}`,
	].filter(Boolean);
	return ["submitted", steps.length > 0 && `: ${steps.join(" → ")}`];
}

function describeEvent(event, workers, version, reported) {
	const { kind, worker_id: id, error } = event;
	const isHanded = kind === "leased" || kind === "released";
	return [
		h("span", { class: `what ${kind}` }, WORDS[kind] ?? kind),
		isHanded && id && [" ", workerLink(id, workers)],
		kind === "leased" && version && h("span.tag", version),
		error && h("span.error", error),
		error && reported && exception(reported),
	];
}
