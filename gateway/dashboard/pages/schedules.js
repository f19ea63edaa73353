// All schedules: when each runs next, the status of its last task, and a button to pause them all.

import { change, newId, part, read, readAll } from "../api.js";
import { act, ask, confirmDialog, notify } from "../ask.js";
import { inWords } from "../cron.js";
import { h } from "../dom.js";
import { brief, counted, duration, moment, number, relative, since } from "../format.js";
import { mayInGroup, queuesOf } from "../grants.js";
import {
	button,
	empty,
	link,
	nextPage,
	p,
	pausedTag,
	request,
	rowButton,
	rowLink,
	status,
	table,
	titled,
} from "../parts.js";
import { resume as resumeTask } from "../resumes.js";
import { go } from "../route.js";

const ROWS = 100;
const AT_ONCE = 50; // How many schedules are changed at the same time.
// "Pause all" sets this note, and "Resume all" resumes only the schedules that have it.
const TOGETHER = "paused with all others";
const COLUMNS = {
	Schedule: "grow lead",
	"Next, in your time": "tight",
	"Last task": "",
	Tasks: "n",
	Missed: "n wider",
	Skipped: "n wider",
	"": "actions",
};

export const schedules = {
	title: () => "Schedules",
	events: () => ({}),
	load: ({ query }) => read("schedules", { cursor: query.cursor, limit: ROWS }),

	view({ schedules: scheduleList, next }, { query }) {
		if (!scheduleList.length) return [titled("Schedules"), none()];
		return [
			titled(
				"Schedules",
				scheduleList.some(isTogether) && button("Resume all", resumeAll),
				scheduleList.some(isActive) && button("Pause all", pauseAll),
			),
			table(
				"Schedules",
				COLUMNS,
				scheduleList.map((schedule) => ({ key: schedule.name, cells: cells(schedule) })),
			),
			h(
				"p.pages",
				query.cursor && link(["schedules"], "First page"),
				next && nextPage(["schedules"], { cursor: next }, "Next page →"),
			),
		];
	},
};

const none = () =>
	empty(
		"There are no schedules",
		p("A schedule submits a task at fixed times, such as each day at 9:"),
		request(
			"schedules/morning",
			'{"cron": "0 9 * * *", "task": {"type": "process", "data": 1}}',
			"-X PUT ",
		),
	);

const cells = (schedule) => [
	[
		h(
			"div.named",
			rowLink(["schedules", schedule.name], schedule.name),
			schedule.paused && pausedTag(),
		),
		h("div.detail", when(schedule)),
	],
	schedule.next.length
		? [moment(schedule.next[0], schedule), h("div.detail", relative(since(schedule.next[0])))]
		: "–",
	lastTask(schedule),
	link(["tasks"], number(schedule.submitted), { schedule: schedule.name }),
	number(schedule.missed),
	number(schedule.skipped),
	buttons(schedule),
];

/** Describe when a schedule runs, such as `every day at 09:00 (Europe/Berlin)` or `every 5 min`. */
export function when({ cron, every, timezone }) {
	if (!cron) {
		const hasZone = timezone !== "UTC" && every % 86_400 === 0;
		return `every ${duration(every)}${hasZone ? ` (${timezone})` : ""}`;
	}
	const all = [cron].flat();
	return h(
		"span.reason",
		{ title: all.join("\n") },
		`${all.map(inWords).join("; ")} (${timezone})`,
	);
}

export function lastTask({ last }) {
	if (!last) return "–";
	const badge = status(last.status);
	if (last.status === "gone") return badge;
	return [
		link(["tasks", last.task_id], badge),
		last.status === "failed" && h("div.detail", "Run resumes it"),
	];
}

/** The buttons that run, pause, resume and delete a schedule. */
export const buttons = (schedule) =>
	[["Run", run], schedule.paused ? ["Resume", resume] : ["Pause", pause], ["Delete", remove]].map(
		([verb, action]) =>
			rowButton(verb, schedule.name, () => action(schedule), {
				key: verb,
				queue: queuesOf(schedule)[0],
			}),
	);

const path = (name, ending) => `schedules/${part(name)}/${ending}`;

const RESUMES_RUN =
	"The last run has failed, so Run resumes it. To get a new run, cancel the failed one first.";

/** The node resumes a failed run by itself too, in case this page is out of date. */
function run({ name, task, last }) {
	if (last?.status === "failed")
		return resumeTask({ id: last.task_id }, h("span.reach", RESUMES_RUN));
	return ask({
		question: `Run ${name} now?`,
		detail: `A task of type ${brief(task.type)} is submitted, even if the last one has not ended.`,
		run: () => change("POST", path(name, "run"), { id: newId() }),
		done: ({ resumed }) =>
			resumed ? `The failed run of ${name} was resumed.` : `A task of ${name} was submitted.`,
	});
}

const resume = ({ name }) => act(() => change("POST", path(name, "resume")), `${name} runs again.`);

const pause = (schedule) =>
	ask({
		question: `Pause ${schedule.name}?`,
		detail: "It submits no tasks until you resume it.",
		fields: [{ name: "note", label: "Why (optional)", example: "holidays", required: false }],
		run: ({ note }) => change("POST", path(schedule.name, "pause"), { note: note || null }),
		done: `${schedule.name} is paused.`,
		undo: { label: "Resume", run: () => resume(schedule) },
	});

const remove = ({ name }) =>
	ask({
		question: `Delete ${name}?`,
		detail: "Its tasks stay. This cannot be undone.",
		isDangerous: true,
		run: async () => {
			await change("DELETE", `schedules/${part(name)}`);
			go(["schedules"]);
		},
		done: `${name} is deleted.`,
	});

const isActive = (schedule) =>
	!schedule.paused && schedule.next.length > 0 && mayInGroup("operate", schedule);
const isTogether = (schedule) => schedule.note === TOGETHER && mayInGroup("operate", schedule);

const pauseAll = () =>
	changeAll("Pause", isActive, "They submit no tasks until you resume them.", { note: TOGETHER });

const resumeAll = () =>
	changeAll("Resume", isTogether, "Schedules that were paused individually stay paused.");

/** Show how many schedules `isEligible` selects. If the user confirms, change them. */
async function changeAll(verb, isEligible, detail, body) {
	const changeOne = (name) => change("POST", path(name, verb.toLowerCase()), body);
	try {
		const names = await namesOf(isEligible);
		const what = counted(names.length, "schedule");
		if (!(await confirmDialog({ question: `${verb} ${what}?`, detail }))) return;
		while (names.length) await Promise.all(names.splice(0, AT_ONCE).map(changeOne));
		notify(`${verb}d ${what}.`);
	} catch (problem) {
		notify(`Some schedules may be unchanged: ${problem.message}.`, { isError: true });
	}
	document.dispatchEvent(new Event("changed"));
}

async function namesOf(isEligible) {
	const { schedules: all } = await readAll("schedules");
	return all.filter(isEligible).map(({ name }) => name);
}
