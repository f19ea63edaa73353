// Actions on many tasks: count them, ask the user, and report the outcome.

import { change, get, part } from "./api.js";
import { act, agreed, tell } from "./ask.js";
import { counted } from "./format.js";

const POLL_MS = 500;
const ACTIONS = {
	retry: {
		verb: "Retry",
		request: (id) => ["POST", `tasks/${id}/retry`],
		past: "put back into the queue",
		detail: "Each runs again, and its attempts count from 0. Completed steps are kept.",
	},
	cancel: {
		verb: "Cancel",
		request: (id) => ["DELETE", `tasks/${id}`],
		past: "cancelled",
		detail: "Workers are asked to stop the running tasks. Workflows may first undo their work.",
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

/** Show how many tasks match `filter`. If the user confirms, run `action` on them. */
export async function changeAll(action, filter) {
	try {
		const { matching } = await change("POST", `tasks/${action}`, { ...filter, dry_run: true });
		if (!matching) return tell("No task matches any more.");
		if (!(await confirmed(action, matching))) return;
		const { operation } = await change("POST", `tasks/${action}`, filter);
		follow(operation, ACTIONS[action].past);
	} catch (problem) {
		tell(`Nothing was changed: ${problem.message}.`, { isError: true });
	}
}

/** If the user confirms, run `action` on the tasks with these ids. Resolves to whether it ran. */
export async function changeEach(action, ids) {
	if (!(await confirmed(action, ids.length))) return false;
	const { request, past } = ACTIONS[action];
	const outcomes = await Promise.allSettled(ids.map((id) => change(...request(id))));
	const problems = outcomes.flatMap(({ reason }) => reason ?? []);
	const rest = problems.length
		? ` ${counted(problems.length, "was", "were")} not: ${problems[0].message}.`
		: "";
	tell(`${counted(ids.length - problems.length, "task was", "tasks were")} ${past}.${rest}`, {
		isError: problems.length > 0,
	});
	return true;
}

function confirmed(action, count) {
	const verb = `${ACTIONS[action].verb} ${counted(count, "task")}`;
	return agreed({
		question: `${verb}?`,
		detail: ACTIONS[action].detail,
		verb,
		isDangerous: ["cancel", "delete"].includes(action),
	});
}

/** Show a message when the operation has finished. If it takes a while, offer to stop it. */
export function follow(id, past) {
	const stop = () => act(() => change("POST", `operations/${part(id)}/cancel`), "It has ended.");
	let isOffered = false;
	const timer = setInterval(async () => {
		const operation = await get(`operations/${part(id)}`).catch(() => null);
		if (operation && !operation.finished) {
			if (!isOffered) tell("The operation is running.", { undo: { label: "Stop", run: stop } });
			isOffered = true;
			return;
		}
		clearInterval(timer);
		let rest = operation?.cut_short ? " The cluster is too full for the others." : "";
		if (operation?.skipped)
			rest = ` ${counted(operation.skipped, "started task is", "started tasks are")} left.`;
		if (operation) tell(`${counted(operation.done, "task was", "tasks were")} ${past}.${rest}`);
		document.dispatchEvent(new Event("changed"));
	}, POLL_MS);
}
