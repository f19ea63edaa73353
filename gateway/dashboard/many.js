// Actions on many tasks: count them, ask the user, and report the outcome.

import { change, get, newId, part, readAll, SEARCH_MS } from "./api.js";
import { act, close, confirmDialog, notify, notifyFailure, updateNotice, waiting } from "./ask.js";
import { h } from "./dom.js";
import { brief, counted } from "./format.js";
import { may } from "./grants.js";
import { PACE, paceIn } from "./pace.js";
import { confirmResume, previewOf } from "./resumes.js";

const POLL_MS = 500;
const WERE = ["task was", "tasks were"];

// `request` gives the arguments of `change` for one task, and `past` ends the message afterwards.
// The dialog shows `detail`. A resume has its own dialog.
const ACTIONS = {
	resume: { verb: "Resume", request: (id) => ["POST", `tasks/${id}/resume`], past: "resumed" },
	cancel: {
		verb: "Cancel",
		request: (id) => ["DELETE", `tasks/${id}`],
		past: "cancelled",
		detail: "Workers are asked to stop the running tasks. Workflows may first undo their work.",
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
	},
};

/** Show how many tasks match `filter`, and ask before `action`. */
export async function changeAll(action, userFilter) {
	try {
		const needsQueue = !userFilter.queue && !may("operate");
		const queue = needsQueue && (await chooseQueue(action, userFilter));
		if (needsQueue && !queue) return;
		const filter = queue ? { ...userFilter, queue } : userFilter;
		if (action === "resume") return await resumeAll(filter, queue);
		const values = await confirmAction(action, await dryRun(action, filter), {
			queue,
			filter: userFilter,
		});
		if (!values) return;
		const body = { ...filter, ...paceIn(values), id: newId() };
		const { operation } = await change("POST", `tasks/${action}`, body);
		const mayOwe = action === "cancel" && filter.status === "failed";
		follow(operation, ACTIONS[action].past, mayOwe ? () => findOwing(filter) : null);
	} catch (problem) {
		notifyFailure(problem);
	}
}

const dryRun = (action, filter) =>
	waiting("Counting the tasks…", () =>
		change("POST", `tasks/${action}`, { ...filter, dry_run: true }, SEARCH_MS),
	);

/** After a cancel of failed tasks, count those that still match. */
async function findOwing(filter) {
	const plan = await dryRun("cancel", filter).catch(() => null);
	warnOfOwing(plan?.matching);
}

function warnOfOwing(count) {
	if (!count) return;
	const which = counted(count, "workflow stays", "workflows stay");
	const why = "a compensation has begun, or a shielded step has failed";
	notify(`${which} failed, because ${why}. Check the steps, and resume to finish the cancel.`, {
		stays: true,
	});
}

async function resumeAll(filter, queue) {
	const planOf = (options) => dryRun("resume", { ...filter, ...options });
	const scope = { about: describeFilter(filter), isMany: true, isPaced: true, queue };
	const options = await confirmResume(planOf, scope);
	if (!options) return;
	const body = { ...filter, ...options, id: newId() };
	follow((await change("POST", "tasks/resume", body, SEARCH_MS)).operation, "resumed");
}

/** A user who may change only some queues changes one at a time. Ask if several have matches. */
async function chooseQueue(action, filter) {
	const options = {};
	for (const { name, depth } of (await readAll("queues")).queues) {
		if (!may("operate", name) || depth[filter.status] === 0) continue;
		try {
			const plan = await dryRun(action, { ...filter, queue: name });
			if (plan.matching || plan.reach || plan.compensated || plan.overtaken || plan.cut_off)
				options[name] = `${name}: ${counted(plan.matching, "task")}`;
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
export async function changeEach(action, ids) {
	const isResume = action === "resume";
	const plan = await (isResume ? previewOfResumes(ids) : preview(action, ids));
	const { reach, matching: count } = plan.reach || isResume ? plan : { matching: ids.length };
	const values = await (isResume
		? confirmResume(() => plan, { isMany: true })
		: confirmAction(action, { matching: count, reach }));
	if (!values) return false;
	const { request, past } = ACTIONS[action];
	const outcomes = await Promise.allSettled(ids.map((id) => change(...request(id))));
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
	// The dialog has already said which workflows a deletion skips.
	const others = ids.length - problems.length;
	const isError = problems.length > 0 && !(action === "delete" && others >= reach?.tasks);
	const done = counted(isError ? others : count, ...WERE);
	notify(`${done} ${past}.${rest}`, { isError, stays: problems.length > 0 });
	if (action === "cancel")
		warnOfOwing(outcomes.filter(({ value }) => value?.status === "failed").length);
	return true;
}

/** One plan for the plain resumes of these tasks. The other ways are on each task's page. */
async function previewOfResumes(ids) {
	const outcomes = await Promise.allSettled(ids.map((id) => previewOf(id)));
	const previews = outcomes.flatMap(({ value }) => value ?? []);
	const plans = previews.filter(({ matching }) => matching);
	const all = (field) => [...new Set(plans.flatMap((plan) => plan[field] ?? []))];
	return {
		summary: `${counted(plans.length, "task")} would be resumed`,
		matching: plans.length,
		reason:
			outcomes.find(({ reason }) => reason)?.reason.message ??
			(plans.length < previews.length ? "a later task of its key has overtaken one" : null),
		warning: all("warning").join(" "),
		dependants: all("dependants"),
		groups: [],
	};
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

/** Only an action by a `filter` can have a pace. If nothing matches, `reach` says why. */
function confirmAction(action, { matching, reach }, { queue, filter } = {}) {
	if (!matching) {
		const text = reach ? `This reaches ${reach.summary}.` : "No task matches any more.";
		notify(text, { stays: Boolean(reach) });
		return null;
	}
	const { verb: bareVerb, detail, isPaced } = ACTIONS[action];
	const verb = `${bareVerb} ${counted(matching, "task")}`;
	return confirmDialog({
		question: queue ? `${verb} in ${queue}?` : `${verb}?`,
		detail: [describeFilter(filter ?? {}), withReach(reach, detail)],
		fields: filter && matching > 1 && isPaced ? [PACE] : [],
		verb,
		isDangerous: ["cancel", "delete"].includes(action),
	});
}

/**
 * Show a message when one or more operations have finished, and then call `afterwards`. If they
 * take a while, offer to stop.
 */
export function follow(ids, past, afterwards) {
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
		if (operation) afterwards?.();
	}, POLL_MS);
}

const combine = (all) => ({
	...all.at(-1),
	finished: all.every(({ finished }) => finished),
	done: all.reduce((count, { done }) => count + done, 0),
});

function remarks(operation) {
	const { kind, cut_short, skipped, compensated, overtaken, cut_off, unfinished, hidden } =
		operation;
	const left =
		kind === "resume"
			? ["task that cannot go on is", "tasks that cannot go on are"]
			: ["started or compensating task is", "started or compensating tasks are"];
	return [
		cut_short && " The cluster is too full for the others.",
		skipped && ` ${counted(skipped, ...left)} left.`,
		compensated &&
			` ${counted(compensated, "workflow has compensated, and is", "workflows have compensated, and are")} left.`,
		overtaken && ` ${counted(overtaken, "overtaken task is", "overtaken tasks are")} left.`,
		cut_off &&
			` ${counted(cut_off, "task was cut off, and is", "tasks were cut off, and are")} left.`,
		unfinished &&
			` ${counted(unfinished, "child is deleted once it has", "children are deleted once they have")} ended.`,
		hidden && ` ${counted(hidden, "child stays", "children stay")} in other queues.`,
	]
		.filter(Boolean)
		.join("");
}
