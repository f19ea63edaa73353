// Actions on many tasks: count them, ask the user, and report the outcome.

import { change, get, newId, part, readAll, SEARCH_MS } from "./api.js";
import { act, close, confirmDialog, notify, notifyFailure, updateNotice, waiting } from "./ask.js";
import { h } from "./dom.js";
import { brief, counted } from "./format.js";
import { may } from "./grants.js";
import { PACE, paceIn } from "./pace.js";
import { confirmResume } from "./resumes.js";

const POLL_MS = 500;
const WERE = ["task was", "tasks were"];

/** The choice of step keys. An old key can at worst repeat an error, a new one a payment. */
export const KEYS = {
	name: "keys",
	legend: "Failed steps of workflows run again with",
	options: {
		keep: "Their old step keys. Try this first.",
		new: "New step keys, if the same error came back. This can repeat a payment.",
	},
	chosen: "keep",
};

/** Convert the user's choice in `KEYS` to the field of a retry request. */
export const keysIn = ({ keys }) => (keys === "keep" ? { keep_keys: true } : {});

// `request` gives the arguments of `change` for one task, and `past` ends the message afterwards.
// The dialog shows `detail`, and also `more` if the action has a reach (see `withReach`).
const ACTIONS = {
	retry: {
		verb: "Retry",
		request: (id, values) => ["POST", `tasks/${id}/retry`, keysIn(values)],
		choice: KEYS,
		isPaced: true,
		past: "put back into the queue",
		detail: "Each runs again, and its attempts count from 0. Completed steps are kept.",
		more: " Cancelled and deleted children run again too.",
	},
	cancel: {
		verb: "Cancel",
		request: (id) => ["DELETE", `tasks/${id}`],
		past: "cancelled",
		detail: "Workers are asked to stop the running tasks. Workflows may first undo their work.",
		more: " Compensations continue.",
	},
	"run-now": {
		verb: "Run",
		request: (id) => ["POST", `tasks/${id}/run-now`],
		past: "made due",
		isPaced: true,
		detail: "Their backoff ends now. The next attempt counts as usual.",
	},
	wake: {
		verb: "Wake",
		past: "woken",
		detail:
			"Each replays, so that new code can wait for something else. Otherwise it blocks again.",
	},
	delete: {
		verb: "Delete",
		request: (id) => ["POST", `tasks/${id}/delete`],
		past: "deleted",
		detail: "Their data, results and errors are removed. This cannot be undone.",
		more: " Unfinished children are cancelled first, even those that are compensations.",
	},
};

/** Show how many tasks match `filter`, and ask before `action`. A retry of workflows is a resume. */
export async function changeAll(action, userFilter) {
	try {
		const needsQueue = !userFilter.queue && !may("operate");
		const queue = needsQueue && (await chooseQueue(action, userFilter));
		if (needsQueue && !queue) return;
		const filter = queue ? { ...userFilter, queue } : userFilter;
		const plan = action === "retry" && (await previewOfResume(filter));
		if (plan && hasWorkflows(plan, filter)) return await resumeAll(filter, plan, queue);
		const { matching, reach } = await dryRun(action, filter);
		if (!matching)
			return notify(reach ? `This reaches ${reach.summary}.` : "No task matches any more.");
		const values = await confirmAction(action, matching, reach, {
			queue,
			filter: userFilter,
			isPlain: Boolean(plan), // The plan has shown that no task is a workflow.
		});
		if (!values) return;
		const body = { ...filter, ...keysIn(values), ...paceIn(values), id: newId() };
		const { operation } = await change("POST", `tasks/${action}`, body);
		follow(operation, ACTIONS[action].past);
	} catch (problem) {
		notifyFailure(problem);
	}
}

const dryRun = (action, filter) =>
	waiting("Counting the tasks…", () =>
		change("POST", `tasks/${action}`, { ...filter, dry_run: true }, SEARCH_MS),
	);

/** The filter for a resume, which always covers both root tasks and children. */
const resumeFilter = ({ children, ...filter }) => filter;

/** Resolves to undefined if the filter excludes failed tasks. */
async function previewOfResume(filter) {
	if ((filter.status ?? "failed") !== "failed") return;
	return dryRun("resume", resumeFilter(filter));
}

const hasWorkflows = ({ groups, other_groups }, { children, parent }) =>
	children ||
	parent ||
	other_groups > 0 ||
	groups.some((entry) => entry.group || entry.again.length + entry.stay.length > 0);

async function resumeAll(filter, first, queue) {
	const planOf = (options) => dryRun("resume", { ...resumeFilter(filter), ...options });
	const options = await confirmResume(planOf, { about: describeFilter(filter), first, queue });
	if (!options) return;
	const body = { ...resumeFilter(filter), ...options, id: newId() };
	follow((await change("POST", "tasks/resume", body, SEARCH_MS)).operation, "resumed");
}

/** A user who may change only some queues changes one at a time. Ask if several have matches. */
async function chooseQueue(action, filter) {
	const options = {};
	for (const { name, depth } of (await readAll("queues")).queues) {
		if (!may("operate", name) || depth[filter.status] === 0) continue;
		try {
			const { matching, reach } = await dryRun(action, { ...filter, queue: name });
			if (matching || reach) options[name] = `${name}: ${counted(matching, "task")}`;
		} catch (problem) {
			if (problem.status !== 403) throw problem;
			options[name] = `${name}: refused`; // Choosing it shows the reason.
		}
	}
	const [first, second] = Object.keys(options);
	if (!first) notify("No task matches in the queues that you may change.");
	if (!second) return first;
	const choice = { name: "queue", legend: "You may change these, one at a time", options };
	const question = `${ACTIONS[action].verb} the tasks of which queue?`;
	return (await confirmDialog({ question, choice, verb: "Continue" }))?.queue;
}

/** If the user confirms, run `action` on the tasks with these ids. Resolves to whether it ran. */
export async function changeEach(action, ids, { isPlain } = {}) {
	const { matching, reach } = await preview(action, ids);
	const count = reach ? matching : ids.length;
	const values = await confirmAction(action, count, reach, { isPlain });
	if (!values) return false;
	const { request, past } = ACTIONS[action];
	const outcomes = await Promise.allSettled(ids.map((id) => change(...request(id, values))));
	// A selected child may have gone with its selected parent.
	const isGone = (problem) => reach && action === "delete" && problem.code === "task_unknown";
	const problems = outcomes.flatMap(({ reason }) => (reason && !isGone(reason) ? reason : []));
	const unknown = problems.find((error) => error.mayHaveHappened);
	if (unknown) {
		notifyFailure(unknown);
		return true;
	}
	const rest = problems.length
		? ` ${counted(problems.length, "was", "were")} not: ${problems[0].message}.`
		: "";
	const done = counted(problems.length ? ids.length - problems.length : count, ...WERE);
	notify(`${done} ${past}.${rest}`, { isError: problems.length > 0 });
	return true;
}

/** Ask which tasks `action` on these ids would affect. A failed preview does not stop the action. */
export const preview = (action, ids) =>
	get("tasks/preview", { action, ids: ids.join(",") }).catch(() => ({}));

/** The text of a dialog. A `reach` is the node's summary of the children that are affected too. */
export const withReach = (reach, detail) =>
	reach ? [h("b.reach", `This reaches ${reach.summary}.`), detail] : detail;

/** A line for each filter of an action. */
const describeFilter = ({ children, all, ...filter }) =>
	Object.entries(filter).map(
		([name, value]) =>
			value && h("span.reach", `${name.replaceAll("_", " ")}: ${brief(value, 120)}`),
	);

/** Only an action by a `filter` can have a pace. If it `isPlain`, no task has steps. */
function confirmAction(action, count, reach, { queue, filter, isPlain } = {}) {
	const { verb: bareVerb, detail, more = "", isPaced, choice } = ACTIONS[action];
	const verb = `${bareVerb} ${counted(count, "task")}`;
	return confirmDialog({
		question: queue ? `${verb} in ${queue}?` : `${verb}?`,
		detail: [describeFilter(filter ?? {}), withReach(reach, reach ? detail + more : detail)],
		fields: filter && count > 1 && isPaced ? [PACE] : [],
		choice: !isPlain && choice,
		verb,
		isDangerous: ["cancel", "delete"].includes(action),
	});
}

/** Show a message when one or more operations have finished. If that takes a while, offer to stop. */
export function follow(ids, past) {
	const paths = [ids].flat().map((id) => `operations/${part(id)}`);
	const cancel = () => Promise.all(paths.map((path) => change("POST", `${path}/cancel`)));
	const stop = () => act(cancel, "It has ended.");
	let notice = null;
	const timer = setInterval(async () => {
		const operation = await Promise.all(paths.map((path) => get(path))).then(combine, () => null);
		if (operation && !operation.finished) {
			notice ??= notify("", { undo: { label: "Stop", run: stop }, stays: true });
			updateNotice(notice, `The operation is running: ${counted(operation.done, "task")} so far.`);
			return;
		}
		clearInterval(timer);
		if (notice) close(notice);
		if (operation) notify(`${counted(operation.done, ...WERE)} ${past}.${remarks(operation)}`);
		else notify("The operation has begun, but its outcome cannot be read now.", { stays: true });
		document.dispatchEvent(new Event("changed"));
	}, POLL_MS);
}

const combine = (all) => ({
	...all.at(-1),
	finished: all.every(({ finished }) => finished),
	done: all.reduce((count, { done }) => count + done, 0),
});

function remarks({ kind, cut_short, skipped, compensated, unfinished, hidden }) {
	const left =
		kind === "retry_children" || kind === "resume"
			? [
					"child whose parent cannot wait for it is",
					"children whose parents cannot wait for them are",
				]
			: ["started or compensating task is", "started or compensating tasks are"];
	return [
		cut_short && " The cluster is too full for the others.",
		skipped && ` ${counted(skipped, ...left)} left.`,
		compensated &&
			` ${counted(compensated, "workflow has compensated, and is", "workflows have compensated, and are")} left.`,
		unfinished &&
			` ${counted(unfinished, "child is deleted once it has", "children are deleted once they have")} ended.`,
		hidden && ` ${counted(hidden, "child stays", "children stay")} in other queues.`,
	]
		.filter(Boolean)
		.join("");
}
