// Copies finished tasks: submits new tasks with the same options. The ids are derived as in
// `quorate/client/copies.py`, so the command line and this page can finish each other's work.

import { change, get, LIMIT_MAX, part, readWhole } from "./api.js";
import { confirmDialog, notify, waiting } from "./ask.js";
import { counted, number } from "./format.js";
import { withoutEmpty } from "./route.js";

// `make reference` writes this list from the table in `task_options.py`.
const COPIED = [
	"type",
	"queue",
	"priority",
	"max_attempts",
	"backoff",
	"timeout",
	"ttl",
	"retention",
	"requires",
	"meta",
	"argument",
	"key",
	"key_on_failure",
	"tenant",
	"limits",
	"origin",
	"origin_tenant",
	"notify",
];
const PRIME = (1n << 80n) - 65n; // Reduces an original's id to 80 bits, which are 20 hex digits.
const MARK = "-8c0b-a7e5-"; // The middle of every copy's id.
const AT_ONCE = 4; // A browser opens at most six connections to a host.

/** The data of a task, exactly as the node writes it. */
export const dataText = async ({ id }) => (await readWhole(`tasks/${part(id)}/data`)).text();

const namesOf = (task) => COPIED.filter((name) => !task.omitted?.includes(name));

const optionsOf = (task) => ({
	...withoutEmpty(Object.fromEntries(namesOf(task).map((name) => [name, task[name]]))),
	...(task.schedule && { meta: { ...task.meta, quorate_scheduled_for: task.run_at } }),
});

/** Submit a task with the options of `task`. `data` is JSON text: parsing would round numbers. */
export const submitLike = (task, id, data) =>
	change(
		"POST",
		"tasks",
		`{"data": ${data}, ${JSON.stringify({ id, ...optionsOf(task) }).slice(1)}`,
	);

/** The start of the ids of the task's copies. The last four digits of an id are the round. */
function stemOf({ id }) {
	if (id.slice(13, 24) === MARK) return id.slice(0, 32); // The task is itself a copy.
	const digits = (BigInt(`0x${id.replaceAll("-", "")}`) % PRIME).toString(16).padStart(20, "0");
	return `${digits.slice(0, 8)}-${digits.slice(8, 12)}${MARK}${digits.slice(12)}`;
}

const isSkipped = (task) =>
	task.parent ||
	task.data?.celery?.envelope ||
	task.data_bytes ||
	task.body_unavailable ||
	task.content_hidden;

/** Show how many tasks match the parameters in `filter`. If the user confirms, copy them. */
export async function copyAll(filter) {
	try {
		const { originals, skipped } = await waiting("Counting the tasks…", () => originalsOf(filter));
		const left = skipped
			? ` ${counted(skipped, "task is", "tasks are")} skipped: children, tasks of Celery, and those with large or unreadable data.`
			: "";
		if (!originals.length) return notify(`No task can be copied.${left}`);
		const verb = `Copy ${counted(originals.length, "task")}`;
		const values = await confirmDialog({
			question: `${verb}?`,
			detail: `Each runs again as a new task, with all its steps and side effects. No task is copied twice in one round, so you can repeat this if it is interrupted.${left}`,
			fields: [
				{ name: "round", label: "Round", example: "1", value: "1", mistakeIn: mistakeInRound },
			],
			verb,
			isDangerous: true,
		});
		if (values) await copyEach(originals, values.round.padStart(4, "0"));
	} catch (problem) {
		notify(`Copying has stopped: ${problem.message}. You can repeat it.`, { isError: true });
	}
}

const mistakeInRound = (text) =>
	/^[1-9]\d{0,3}$/.test(text) ? "" : "Write a number from 1 to 9999.";

/** The matching tasks, oldest first. A task and its copies share a stem, and count as one. */
async function originalsOf(filter) {
	const byStem = new Map();
	let skipped = 0;
	let cursor = null;
	do {
		const page = await get("tasks", { ...filter, cursor, limit: LIMIT_MAX });
		for (const task of page.tasks)
			if (isSkipped(task)) skipped++;
			else byStem.set(stemOf(task), { id: task.id, ...optionsOf(task) });
		cursor = page.next;
	} while (cursor);
	return { originals: [...byStem.values()].reverse(), skipped };
}

async function copyEach(originals, round) {
	let copied = 0;
	await waiting("Copying…", async (say) => {
		for (let at = 0; at < originals.length; at += AT_ONCE) {
			say(`Copying: ${number(at)} of ${number(originals.length)}. Keep this tab open.`);
			const some = originals.slice(at, at + AT_ONCE).map((task) => copy(task, round));
			copied += (await Promise.all(some)).filter(Boolean).length;
		}
	});
	const rest = originals.length - copied;
	const others = rest ? ` ${number(rest)} already had a copy in this round.` : "";
	notify(`${counted(copied, "task was", "tasks were")} copied.${others}`, { stays: true });
	document.dispatchEvent(new Event("changed"));
}

/** Resolves to whether the copy is new. */
async function copy(task, round) {
	try {
		return !(await submitLike(task, stemOf(task) + round, await dataText(task))).duplicate;
	} catch (problem) {
		if (problem.code !== "id_conflict") throw problem;
		return false; // Another client has made it, in another format.
	}
}
