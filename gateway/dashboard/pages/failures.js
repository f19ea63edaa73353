// Failed tasks, grouped by type and error, with the number and the time of the failures.

import { isMonitor } from "../access.js";
import { LIMIT_MAX, read } from "../api.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { age, brief, counted, number } from "../format.js";
import { changeAll } from "../many.js";
import {
	actionButton,
	DANGER,
	empty,
	link,
	p,
	removable,
	rowButton,
	rowLink,
	table,
	titled,
} from "../parts.js";
import { given } from "../route.js";

const COLUMNS = {
	Tasks: "n state",
	Error: "grow lead",
	Type: "name",
	"Last hour": "wider",
	First: "n wider",
	Last: "n",
	"": "actions",
};

export const failures = {
	title: () => "Failures",
	events: () => ({ kind: "failed,ready,removed" }),
	pauseMax: 60_000, // Each request makes the node examine all failed tasks.
	load: ({ query }) =>
		read("tasks/failures", { queue: query.queue, type: query.type, limit: LIMIT_MAX }),

	view({ failures: groups, others }, { query }) {
		const filter = given({ queue: query.queue, type: query.type });
		const isFiltered = Object.keys(filter).length > 0;
		const total = groups.reduce((sum, group) => sum + group.count, others);
		if (!total) {
			return [
				titled("Failures"),
				empty(
					"No task has failed for good",
					p(
						"A task is listed here when all its attempts have failed, unless it is a child of another task. ",
						isFiltered && link(["failures"], "Show all failures"),
					),
					p(link(["tasks"], "Tasks that failed and will be tried again", { status: "retrying" })),
				),
			];
		}
		const all = { ...filter, status: "failed" };
		return [
			titled(
				["Failures", h("small", `${counted(total, "task")} in ${counted(groups.length, "group")}`)],
				actionButton("Retry all", () => changeAll("retry", all)),
				actionButton("Delete all", () => changeAll("delete", all), DANGER),
			),
			isFiltered && p(removable(["failures"], filter)),
			table(
				"Failures",
				COLUMNS,
				groups.map((group) => ({
					key: isMonitor() ? group.last_task_id : `${group.type}\n${group.error}`,
					cells: cells(group, filter),
				})),
			),
			others > 0 &&
				p(
					`${counted(others, "further task")} failed with other errors. `,
					link(["tasks"], "All failed tasks", all),
				),
		];
	},
};

function cells(
	{ type, error, count, steps, first_at: first, last_at: last, last_task_id: id },
	filter,
) {
	// Empty filters are left out of URLs, so a single space stands for "no error".
	const same = { ...filter, status: "failed", type, error: error || " " };
	const reason = brief(error, 200) || "no reason given";
	const name = `${type}: ${brief(error, 60)}`;
	return [
		h("span.tag.bad", `${number(count)} ×`),
		count === 1 || isMonitor() ? rowLink(["tasks", id], reason) : rowLink(["tasks"], reason, same),
		link(["failures"], type, { ...filter, type }),
		spark(steps, `${number(steps.reduce((sum, step) => sum + step))} in the last hour`, "bad"),
		age(first),
		age(last),
		[
			rowButton("Retry", name, () => changeAll("retry", same)),
			rowButton("Delete", name, () => changeAll("delete", same), DANGER),
		],
	];
}
