// One schedule: its next due times, its past runs, why it did not run, and its definition.

import { part, read } from "../api.js";
import { h } from "../dom.js";
import { brief, counted, moment, number, since } from "../format.js";
import { block, card, crumbs, fact, link, OPEN, ownersFact, pausedTag, titled } from "../parts.js";
import { withoutEmpty } from "../route.js";
import { buttons, lastTask, when } from "./schedules.js";
import { taskTable } from "./task_table.js";

const RUNS = 10;
const LATE_SECONDS = 10;

export const schedulePage = {
	title: ({ path }) => `Schedule ${path[1]}`,
	events: ({ path }) => ({ schedule: path[1] }),
	pauseMax: 60_000, // To find the past runs, the node may have to examine all tasks.

	async load({ path: [, name] }) {
		const schedule = await read(`schedules/${part(name)}`);
		const limit = Math.min(RUNS, schedule.submitted);
		return { schedule, runs: limit ? (await read("tasks", { schedule: name, limit })).tasks : [] };
	},

	view({ schedule, runs }) {
		const { name, paused, note, next, queued, backlog, last, ...others } = schedule;
		const { submitted, missed, skipped, owners, queue, ...definition } = others;
		const why = reasons(schedule).filter(Boolean);
		return [
			crumbs(link(["schedules"], "Schedules")),
			titled([name, paused && pausedTag()], buttons(schedule)),
			h("p.why", "Due ", when(schedule), "."),
			why.length > 0 &&
				card(
					"Why did it not run?",
					null,
					h(
						"div.inside",
						why.map((reason) => h("p", reason)),
					),
				),
			card(
				"Past runs",
				link(["tasks"], "All its tasks", { schedule: name }),
				runs.length
					? taskTable(runs)
					: h(
							"p.inside.quiet",
							submitted ? "None is among the recent tasks." : "It has not run yet.",
						),
			),
			h(
				"div.pair",
				card(
					"Details",
					null,
					h(
						"dl.facts.rows",
						fact(
							"Next, in your time",
							next.length ? next.map((dueTime) => h("div", moment(dueTime, schedule))) : "–",
						),
						fact("Last task", lastTask(schedule)),
						fact("Tasks", number(submitted)),
						fact("Missed", number(missed)),
						fact("Skipped", number(skipped)),
						ownersFact({ owners }),
					),
				),
				block("Definition", withoutEmpty(definition)),
			),
		];
	},
};

function reasons(schedule) {
	const { paused, note, next, queued, backlog, last, overlap, missed, skipped } = schedule;
	const isDefault = schedule.catch_up === "latest" && !schedule.catches_up_pauses;
	const exception = isDefault ? ", but none after a pause" : "";
	return [
		paused &&
			`It is paused${note ? ` (${brief(note, 300)})` : ""}. It submits no tasks until it is resumed.`,
		!paused && !next.length && "It has no further due times.",
		since(next[0]) > schedule.jitter + LATE_SECONDS &&
			"It is due, but gets no task: there is no leader, or the memory for tasks is full.",
		queued && ["The task of ", moment(queued, schedule), " waits until the last one has ended."],
		backlog > 0 && `It is catching up on ${counted(backlog, "due time")}, one after the other.`,
		last &&
			OPEN.includes(last.status) && [
				link(["tasks", last.task_id], "The last task"),
				" has not ended.",
				overlap === "skip" && " Until then, due times are skipped.",
			],
		missed > 0 &&
			`${counted(missed, "due time")} passed during an outage or a pause (catch_up: ${schedule.catch_up}${exception}).`,
		skipped > 0 &&
			`${counted(skipped, "due time")} came before the last task had ended (overlap: ${overlap}).`,
	];
}
