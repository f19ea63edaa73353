// One task: why it does not run, its data, its result, its steps, and every attempt.

import { get, part, read, readAll } from "../api.js";
import { h } from "../dom.js";
import { rounded } from "../exact.js";
import { brief, counted, duration, since, time } from "../format.js";
import { celeryEnding, stoppedBy } from "../frozen_texts.js";
import { may, metaFilters } from "../grants.js";
import {
	block,
	button,
	callout,
	card,
	crumbs,
	exception,
	fact,
	link,
	OPEN,
	startWorker,
	status,
	table,
	titled,
} from "../parts.js";
import { to } from "../route.js";
import { approvalPart, approvalsOf } from "./approvals.js";
import { childrenPart, loadChildren } from "./children.js";
import { graphPart } from "./graph.js";
import { loadLogs, loadOutput, logsPart, outputPart } from "./output.js";
import { phasesOf, timeOf } from "./phases.js";
import { failedStep, loadRelatives, loadSteps, stepsPart, undoingFrom } from "./steps.js";
import { actions, canRetry, resume, retryAnew } from "./task_actions.js";
import { childrenBar, dataOf, progressBar, reasonOf, took, waitOf } from "./task_table.js";
import { valueBlock } from "./values.js";

const COLUMNS = {
	When: "n state",
	After: "n wide",
	What: "grow lead",
	Attempt: "n wide",
};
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

export const task = {
	title: ({ path }) => `Task ${path[1].slice(0, 8)}`,
	events: ({ path }) => (/^[0-9a-f-]{36}$/i.test(path[1]) ? { task: path[1] } : null),
	pauseMax: 500, // Reading one task is cheap, and its clock must not run on after its end.
	hasClock: ({ one }) => one.status === "processing", // Its duration grows between requests.

	async load({ path }, before) {
		const id = part(path[1]);
		const [one, events, output, logs] = await Promise.all([
			read(`tasks/${id}`),
			read(`tasks/${id}/events`),
			loadOutput(id, before?.output),
			loadLogs(id),
		]);
		const ids = events.events.map((event) => event.worker_id).filter(Boolean);
		const tree = await loadSteps(one, before?.tree);
		return {
			one,
			events,
			output,
			logs,
			queue: one.status === "pending" ? await read(`queues/${part(one.queue)}`) : null,
			tree,
			children: await loadChildren(tree),
			relatives: await loadRelatives(one),
			path: before?.path ?? askPath(id),
			workers: await named(ids, before?.workers),
		};
	},

	view(
		{ one, events, output, logs, queue, tree, children, relatives, path, workers },
		_route,
		draw,
	) {
		// The retry of a child changes its parent too.
		const changed = [one.queue, relatives.ancestors.at(-1)?.queue ?? one.queue];
		const mayRetry = canRetry(one) && changed.every((each) => may("operate", each));
		const resumeFrom = mayRetry && ((name) => resume(one, name));
		const anew = stoppedBy(one);
		const step = one.status === "failed" && anew.length === 0 && failedStep(tree);
		const undoing = step && undoingFrom(tree, step.name);
		const failing = [...tree.steps.values()].find((each) => each.until && each.failed_attempts);
		const approvals = approvalsOf(one, output, tree);
		const isLive = one.status === "processing";
		return [
			crumbs(link(["tasks"], "Tasks"), link(["types", one.type], brief(one.type, 40))),
			titled([one.type, status(one.status)], actions(one, { mayRetry, approvals, failing })),
			step
				? callout("bad", [
						"It failed at the step ",
						h("b", step.name),
						`: ${brief(step.error, 200)}`,
					])
				: h("p.why", isUndoing(one) && "It is being cancelled. ", why(one, queue, workers)),
			anew.length > 0 &&
				callout(
					"bad",
					[
						"The retry has stopped at ",
						link(["tasks", anew[0]], "a child"),
						" that cannot continue.",
					],
					mayRetry && button("Start it anew", () => retryAnew(one, anew)),
				),
			undoing &&
				mayRetry &&
				h(
					"p.hint",
					"It has begun to compensate with ",
					h("b", undoing.name),
					". ",
					h("b", "Resume"),
					" finishes that if it must. Then it lets you start over from the first step that was undone.",
				),
			step &&
				!undoing &&
				!step.task_id &&
				mayRetry &&
				h(
					"p.hint",
					h("b", "Resume"),
					" keeps all completed steps, and runs the failed ones again.",
				),
			approvals.map((each) => approvalPart(one, each)),
			one.warnings.map((text) => callout("warn", [h("b", "Warning: "), text])),
			one.waiting_for === "worker" && h("div.remedy", startWorker(one.queue, one.requires)),
			one.status !== "completed" && progressBar(one.last_progress),
			childrenBar(one),
			childrenPart(tree, children),
			stepsPart(tree, { phases: phasesOf(one, events), draw, resumeFrom }),
			graphPart(tree, relatives, draw),
			h(
				"div.split",
				{ key: "split" },
				h(
					"div",
					failure(one),
					outputPart(output, isLive),
					logsPart(logs, isLive),
					!one.content_hidden && values(one),
					card("What happened", null, timeline(one, events, { path, workers })),
				),
				card("Details", null, facts(one, workers, failing)),
			),
		];
	},
};

/** Whether the task's error is its present state. Otherwise it is only among its events. */
const isFailing = (one) =>
	Boolean(one.error) &&
	!["completed", "processing", "blocked"].includes(one.status) &&
	one.waiting_for !== "snooze";

function failure(one) {
	if (!isFailing(one)) return null;
	const latest = one.exceptions.find((each) => each.lease_token === one.lease_token);
	const [name, kind] = one.status === "failed" ? ["Error", "error"] : ["Last error", "text"];
	return block(
		name,
		one.error,
		kind,
		latest && exception(latest, { open: !one.step_counts?.failed }),
	);
}

function values(one) {
	const { id, last_progress: told, checkpoint } = one;
	const isInBar =
		progressBar(told) &&
		Object.keys(rounded(told)).every((name) => /^(done|total|percent)$/.test(name));
	return [
		h(
			"div.columns",
			{ key: "values" },
			valueBlock("Data", id, dataOf(one), one.data_bytes),
			one.result !== null || one.status === "completed"
				? valueBlock("Result", id, one.result, one.result_bytes)
				: [
						told !== null && !isInBar && block("Progress", told),
						checkpoint !== null && block("Checkpoint", checkpoint),
					],
		),
		one.data?.celery?.envelope &&
			h("details.exception", h("summary", "Celery's message"), block("Message", one.data.celery)),
	];
}

const searchLink = ({ queue }, filter, value) =>
	may("read", queue) || metaFilters().includes(filter)
		? link(["tasks"], value, { [filter]: value })
		: value;

const facts = (one, workers, failing) =>
	h(
		"dl.facts.rows",
		fact("Id", h("code", one.id)),
		fact("Queue", link(["queues", one.queue], one.queue)),
		one.schedule && fact("Schedule", link(["schedules", one.schedule], one.schedule)),
		celeryEnding(one) &&
			fact(
				"Went on as",
				link(["tasks"], "Later attempts", { "meta.celery_id": one.meta.celery_id ?? one.id }),
			),
		one.notify?.on.length > 0 &&
			fact("Notifies", link(["tasks"], one.notify.type, { type: one.notify.type, origin: one.id })),
		one.origin &&
			one.origin !== one.parent &&
			fact("Origin", link(["tasks", one.origin], `Task …${one.origin.slice(-6)}`)),
		one.next_task_id &&
			fact(
				"Unread messages",
				link(["tasks", one.next_task_id], `Went to task …${one.next_task_id.slice(-6)}`),
			),
		one.deliveries > 0 &&
			fact("Origin of", link(["tasks"], "Tasks that it submitted", { origin: one.id })),
		one.tenant && fact("Tenant", link(["tenants", one.tenant], one.tenant)),
		one.key && fact("Ordering key", searchLink(one, "key", one.key)),
		Object.entries(one.limits ?? {}).map(([name, share]) =>
			fact("Limit", link(["limits"], share > 1 ? `${share} of ${name}` : name)),
		),
		fact("Priority", one.priority),
		fact("Submitted", time(one.created_at)),
		fact("Last run took", took(one)),
		failing
			? fact("Failed attempts", `${failing.failed_attempts}, of the step ${failing.name}`)
			: fact(
					"Failed attempts",
					one.status === "failed" && one.attempts < one.max_attempts
						? `${one.attempts}; this error is not retried`
						: `${one.attempts} of ${one.max_attempts}`,
				),
		one.worker_id && fact("Worker", workerLink(one.worker_id, workers)),
		one.code_version && fact("Version", one.code_version),
		one.timeout !== null && fact("Timeout", duration(one.timeout)),
		one.requires.length > 0 && fact("Requires", one.requires.join(", ")),
		Object.entries(one.meta).map(([name, value]) =>
			fact(name, searchLink(one, `meta.${name}`, value)),
		),
	);

/** Read the workers with these ids. A worker that has left is null. `known` has earlier results. */
async function named(ids, known = new Map()) {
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

/** Ask which nodes handled the submission. The page does not wait for the answer. */
function askPath(id) {
	const path = {};
	get(`tasks/${id}/path`)
		.then((told) => Object.assign(path, told))
		.then(() => document.dispatchEvent(new Event("changed")))
		.catch(() => {});
	return path;
}

const isUndoing = (one) => one.cancel_requested && one.step_counts && !one.finished_at;

/** Why the task has its status, in a sentence. */
function why(one, queue, workers) {
	const on = one.worker_id ? ` on ${nameOf(one.worker_id, workers)}` : "";
	const tried = (at) => [time(at), `, in ${duration(Math.max(0, -since(at)))}.`];
	const others = (queue?.depth.pending ?? 0) - 1;
	switch (one.status) {
		case "pending":
			return [
				"It waits, because ",
				reasonOf(one),
				". ",
				one.waiting_for?.startsWith("limit:") &&
					link(["tasks"], "See the tasks that use the limit", {
						needs_limit: one.waiting_for.slice(6),
						status: "processing",
					}),
				one.waiting_for === "worker" && link(["workers"], "See the workers"),
				queue?.paused && [" ", link(["queues", one.queue], "Go to the paused queue")],
				one.waiting_for === "slot" &&
					others > 0 &&
					`${counted(others, "other task waits", "other tasks wait")} in its queue.`,
			];
		case "blocked":
			return ["It ", waitOf(one), "."];
		case "scheduled":
			if (one.debounce)
				return ["It is debounced. Unless newer data arrives, it runs at ", tried(one.run_at)];
			return ["It is not due yet. It runs at ", tried(one.run_at)];
		case "retrying":
			if (one.waiting_for === "snooze")
				return [`It waits, because ${one.waiting_detail}. It runs at `, tried(one.retry_at)];
			return ["The last attempt failed. The next one is at ", tried(one.retry_at)];
		case "processing":
			return one.cancel_requested && !one.step_counts
				? `It was cancelled, and its worker was asked to stop it.`
				: `It ${one.deliveries > 1 ? "started again, and " : ""}has run${on} for ${duration(since(one.started_at))}.`;
		case "completed":
			return celeryEnding(one) === "Retry"
				? `This attempt ended${on}. Celery retries it as a new task.`
				: `It completed${on}.`;
		case "failed":
			if (one.parent)
				return [
					"It failed. ",
					link(["tasks", one.parent], "Its parent"),
					" may handle the failure. Resuming this child leaves its siblings as they are.",
				];
			return `It failed, and is not retried${may("operate", one.queue) ? " unless you ask for it" : ""}.`;
		case "expired":
			return `It waited for more than ${duration(one.ttl)}, which is its limit, so it will not run.`;
		default:
			return `It is ${one.status}.`;
	}
}

/** Only a request opens a task that has ended. */
const isRetry = (event, before) => before && canRetry(before) && OPEN.includes(event.status);

function timeline(one, { events, dropped }, { path, workers }) {
	const at = (event) => event.date ?? new Date(timeOf(event, one, events)).toISOString();
	const raised = new Map(one.exceptions.map((each) => [each.lease_token, each]));
	const versionOf = ({ lease_token: token, worker_id: id }) =>
		(token === one.lease_token ? one : (raised.get(token) ?? workers.get(id)))?.code_version;
	const earlier = ({ lease_token: token }) =>
		(token !== one.lease_token || !isFailing(one)) && raised.get(token);
	const rows = events.map((event, number) => ({
		key: `${event.index}-${event.kind}-${number}`,
		cells: [
			time(at(event)),
			number
				? `+${duration(Math.max(0, Date.parse(at(event)) - Date.parse(at(events[number - 1]))) / 1000)}`
				: "",
			[
				isRetry(event, events[number - 1]) &&
					h("b", `retried ${event.by ? `by ${event.by}` : "on request"}: `),
				what(event, workers, versionOf(event), earlier(event)),
				event.by && !isRetry(event, events[number - 1]) && ` (by ${event.by})`,
			],
			event.attempt ?? "",
		],
	}));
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

function what(event, workers, version, reported) {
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
