// The audit trail: who did which manual or administrative thing, and when.

import { read } from "../api.js";
import { h } from "../dom.js";
import { brief, number, shortId, time } from "../format.js";
import { siblings } from "../navigation.js";
import { empty, finder, link, nextPage, none, removable, table, titled } from "../parts.js";
import { refine, withoutEmpty } from "../route.js";

const PATH = ["audit"];
// Frequent actions, which the user can hide.
const ROUTINE = "cancel,signal,clear_bucket,read_task,list_tasks,read_log";
const COLUMNS = {
	When: "tight",
	By: "tight",
	Action: "tight lead",
	Target: "tight",
	Details: "grow",
};

const filtersOf = ({ action, without, by, target, after, before }) =>
	withoutEmpty({ action, without, by, target, after, before });

export const audit = {
	title: () => "Audit trail",
	events: () => null,
	load: ({ query }) => read("audit", { ...filtersOf(query), cursor: query.cursor }),

	view(page, { query }) {
		const filters = filtersOf(query);
		const find = (label, name) => finder(label, filters[name], (text) => refine({ [name]: text }));
		return [
			titled(
				"Audit trail",
				removable(PATH, filters),
				!filters.without && link(PATH, "Hide routine actions", { ...filters, without: ROUTINE }),
				find("Name of a token", "by"),
				find("Id or name of a target", "target"),
			),
			siblings("audit"),
			recordList(page, filters),
		];
	},
};

const recordList = ({ records, next, retention_days: days, dropped }, filters) => [
	records.length
		? table(
				"Audit trail",
				COLUMNS,
				records.map((record) => row(record, filters)),
			)
		: empty(Object.keys(filters).length ? "No record matches" : "There are no records"),
	next && h("p.pages", nextPage(PATH, { ...filters, cursor: next })),
	h(
		"p.quiet",
		`Records are kept for ${number(days)} days.`,
		Object.entries(dropped).map(
			([action, count]) => ` Records of ${action} dropped for lack of room: ${number(count)}.`,
		),
	),
];

function row(record, filters) {
	const only = (name, label = record[name]) =>
		label ? link(PATH, brief(label, 30), { ...filters, [name]: record[name] }) : none();
	const details = Object.entries(record.details).map(
		([name, value]) => `${name}: ${brief(value, 2000)}`,
	);
	return {
		key: record.number,
		cells: [
			time(record.date),
			only("by"),
			[only("action"), record.outcome !== "done" && [" ", h("span.tag", record.outcome)]],
			only("target", shortId(record.target)),
			details.join(" · ") || none(),
		],
	};
}
