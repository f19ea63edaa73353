// Actions on all tasks that match a filter: count the tasks, ask the user, and report the outcome.

import { change, get, part } from "./api.js";
import { agreed, tell } from "./ask.js";
import { counted } from "./format.js";

const POLL_MS = 500;
const ACTIONS = {
	retry: {
		verb: "Retry",
		past: "put back into the queue",
		detail: "Each runs again, and its attempts count from 0. Completed steps are kept.",
	},
	cancel: {
		verb: "Cancel",
		past: "cancelled",
		detail: "Workers are asked to stop the running tasks. Workflows may first undo their work.",
	},
	delete: {
		verb: "Delete",
		past: "deleted",
		detail: "Their data, results and errors are removed. This cannot be undone.",
	},
};

/** Show how many tasks match `filter`. If the user confirms, run `action` on them. */
export async function changeAll(action, filter) {
	const { verb, past, detail } = ACTIONS[action];
	try {
		const { matching } = await change("POST", `tasks/${action}`, { ...filter, dry_run: true });
		if (!matching) return tell("No task matches any more.");
		const what = counted(matching, "task");
		if (
			!(await agreed({
				question: `${verb} ${what}?`,
				detail,
				verb: `${verb} ${what}`,
				isDangerous: action !== "retry",
			}))
		)
			return;
		const { operation } = await change("POST", `tasks/${action}`, filter);
		follow(operation, past);
	} catch (problem) {
		tell(`Nothing was changed: ${problem.message}.`, { isError: true });
	}
}

/** Show a message when the operation has finished. */
export function follow(id, past) {
	const timer = setInterval(async () => {
		const operation = await get(`operations/${part(id)}`).catch(() => null);
		if (operation && !operation.finished) return;
		clearInterval(timer);
		const rest = operation?.cut_short ? " The cluster is too full for the others." : "";
		if (operation) tell(`${counted(operation.done, "task was", "tasks were")} ${past}.${rest}`);
		document.dispatchEvent(new Event("changed"));
	}, POLL_MS);
}
