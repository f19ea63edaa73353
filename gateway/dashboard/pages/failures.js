// Failed tasks, grouped by type and error, with the number and the time of the failures.

import { LIMIT_MAX, read } from "../api.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { age, brief, counted, number } from "../format.js";
import { mayInGroup, SOME } from "../grants.js";
import { changeAll } from "../many.js";
import {
	actionButton,
	card,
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
	async load({ query: { queue, type } }) {
		const of = (children) => read("tasks/failures", { queue, type, children, limit: LIMIT_MAX });
		const [dead, children] = await Promise.all([of(null), of("true")]);
		return { ...dead, children };
	},

	view({ failures: groups, others, children }, { query }) {
		const filter = given({ queue: query.queue, type: query.type });
		const isFiltered = Object.keys(filter).length > 0;
		const total = groups.reduce((sum, group) => sum + group.count, others);
		const ofChildren = childrenCard(children, filter);
		if (!total && ofChildren)
			return [titled("Failures"), isFiltered && p(removable(["failures"], filter)), ofChildren];
		if (!total) {
			return [
				titled("Failures"),
				empty(
					"No task has failed permanently",
					p(
						"A task is listed here when all its attempts have failed, unless its workflow has completed or was cancelled. ",
						isFiltered && link(["failures"], "Show all failures"),
					),
					p(link(["tasks"], "Tasks that failed and will be tried again", { status: "retrying" })),
				),
			];
		}
		const queue = filter.queue ?? SOME;
		const all = { ...filter, status: "failed" };
		return [
			titled(
				["Failures", h("small", `${counted(total, "task")} in ${counted(groups.length, "group")}`)],
				actionButton("Retry all", () => changeAll("retry", all), { queue }),
				actionButton("Delete all", () => changeAll("delete", all), { ...DANGER, queue }),
			),
			isFiltered && p(removable(["failures"], filter)),
			table("Failures", COLUMNS, rowsOf(groups, filter)),
			others > 0 &&
				p(
					`${counted(others, "further task")} failed with other errors. `,
					link(["tasks"], "All failed tasks", all),
				),
			ofChildren,
		];
	},
};

const childrenCard = ({ failures: groups, others }, filter) =>
	groups.length > 0 &&
	card(
		"Children of workflows that have not completed",
		others > 0 && `${number(others)} more have other errors`,
		table("Failed children", COLUMNS, rowsOf(groups, filter, { children: true })),
	);

const rowsOf = (groups, filter, only) =>
	groups.map((group) => ({
		key: mayInGroup("read", group) ? `${group.type}\n${group.error}` : group.last_task_id,
		cells: cells(group, filter, only),
	}));

function cells(group, filter, only) {
	const { type, error, count, steps, first_at: first, last_at: last, last_task_id: id } = group;
	// Empty filters are left out of URLs, so a single space stands for "no error".
	const same = { ...filter, status: "failed", type, error: error || " " };
	const reason = brief(error, 200) || "no reason given";
	const name = `${type}: ${brief(error, 60)}`;
	return [
		h("span.tag.bad", `${number(count)} ×`),
		count === 1 || !mayInGroup("read", group)
			? rowLink(["tasks", id], reason)
			: rowLink(["tasks"], reason, same),
		link(["failures"], type, { ...filter, type }),
		spark(steps, `${number(steps.reduce((sum, step) => sum + step))} in the last hour`, "bad"),
		age(first),
		age(last),
		mayInGroup("operate", group) && [
			rowButton("Retry", name, () => changeAll("retry", { ...same, ...only }), { queue: SOME }),
			!only &&
				rowButton("Delete", name, () => changeAll("delete", same), { ...DANGER, queue: SOME }),
		],
	];
}
