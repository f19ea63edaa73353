// Failed and paused tasks by their errors: what has broken, since when, and for whom.

import { LIMIT_MAX } from "../api.js";
import { chart } from "../chart.js";
import { h } from "../dom.js";
import { compact, counted, number, percent, rough } from "../format.js";
import { may, SOME } from "../grants.js";
import { changeAll } from "../many.js";
import {
	actionButton,
	card,
	crumbs,
	DANGER,
	empty,
	link,
	p,
	removable,
	table,
	titled,
} from "../parts.js";
import { to, withoutEmpty } from "../route.js";
import { errorTable, readErrors, totalOf } from "./error_table.js";
import { lastSpans, textField, timeField } from "./task_filters.js";

const PATH = ["failures"];
const ROWS = 50;
const OF_ERRORS = ["error_group", "error_variant"];
const FILTERS = [
	"type",
	"queue",
	"tenant",
	"text",
	"finished_after",
	"finished_before",
	...OF_ERRORS,
];
const SORTS = { Tasks: "count", First: "first", Last: "last" };

const filterOf = (query) =>
	withoutEmpty(Object.fromEntries(FILTERS.map((name) => [name, query[name]])));

export const failures = {
	title: () => "Failures",
	events: () => ({ kind: "failed,paused,ready,removed" }),
	pauseMax: 60_000, // With a new filter or a text, the node examines all failed tasks.
	async load({ query }) {
		const parameters = {
			...filterOf(query),
			sort: query.sort,
			limit: query.all ? LIMIT_MAX : ROWS,
		};
		const [dead, children] = await Promise.all([
			readErrors(parameters),
			readErrors({ ...parameters, children: "true" }),
		]);
		const paused = dead.paused && (await readErrors({ ...parameters, paused: "true" }));
		return { dead, children, paused };
	},

	view({ dead, children, paused }, { query }) {
		const filter = filterOf(query);
		const isFiltered = Object.keys(filter).length > 0;
		const hasAny = dead.count + children.count > 0;
		const heading = (column) => sorting(column, query);
		return [
			filter.error_group && crumbs(link(PATH, "All failures")),
			dead.count ? title(dead, filter) : titled("Failures"),
			(hasAny || paused || isFiltered) && form(query),
			!hasAny && !paused && emptyList(isFiltered),
			paused?.count > 0 &&
				card(
					`${counted(totalOf(paused), "task is", "tasks are")} paused until a resume`,
					link(["tasks"], "List them", { ...filter, paused: true }),
					errorTable("Paused tasks", paused, { ...filter, paused: true }, { heading }),
				),
			dead.count > 0 && [errorTable("Failures", dead, filter, { heading }), rest(dead, query)],
			children.count > 0 &&
				card(
					"Children of workflows that have not completed",
					link(["tasks"], "List them", { ...filter, status: "failed" }),
					errorTable("Failed children", children, filter, { ofChildren: true, heading }),
				),
			rest(children, query),
			hasAny && filter.error_group && details(dead.count ? dead : children, query),
		];
	},
};

function title(dead, filter) {
	const queue = filter.queue ?? SOME;
	const all = { ...filter, status: "failed" };
	const groups = dead.others ? "" : ` in ${counted(dead.count, "group")}`;
	const remove = () => changeAll("delete", { ...all, children: false });
	return titled(
		["Failures", h("small", counted(totalOf(dead), "task") + groups)],
		h(
			"a.button",
			{ href: to(["tasks"], { ...all, children: "false", sort: "last_failed" }) },
			"List the tasks",
		),
		actionButton("Resume all", () => changeAll("resume", all), { queue }),
		actionButton("Cancel all", () => changeAll("cancel", all), { queue }),
		actionButton("Delete all", remove, { ...DANGER, queue }),
	);
}

const form = (query) =>
	h(
		"form.filters",
		{ key: "filters", onsubmit: (event) => event.preventDefault() },
		textField(query, "type", "Type"),
		textField(query, "queue", "Queue"),
		textField(query, "tenant", "Tenant"),
		may("read", query.queue || SOME) && textField(query, "text", "Text"),
		timeField(query, "finished_after", "Failed from"),
		timeField(query, "finished_before", "until"),
		lastSpans(PATH, query, "finished_after"),
		removable(
			PATH,
			query,
			OF_ERRORS.filter((name) => query[name]),
		),
		FILTERS.some((name) => query[name]) && link(PATH, "Remove all filters"),
	);

const sorting = (column, query) =>
	column in SORTS &&
	h(
		"a",
		{ href: to(PATH, { ...query, sort: SORTS[column] }), title: "Sort" },
		column,
		(query.sort ?? "count") === SORTS[column] && " ↓",
	);

const rest = ({ others }, query) =>
	others > 0 &&
	p(
		`${counted(others, "further task")} failed with other errors. `,
		query.all
			? link(["tasks"], "All failed tasks", { ...filterOf(query), status: "failed" })
			: link(PATH, "Show more", { ...query, all: true }),
	);

const emptyList = (isFiltered) =>
	empty(
		isFiltered ? "No failed task matches" : "No task has failed permanently",
		p(
			"A task is listed here when all its attempts have failed, unless its workflow has completed or was cancelled.",
		),
		p(link(["tasks"], "Tasks that failed and will be tried again", { status: "retrying" })),
	);

/** When the tasks of one group failed, and whose they are. */
function details({ groups: [group], until, step_seconds: step }, query) {
	const since = new Date(Date.parse(until) - 1000 * step * group.steps.length).toISOString();
	return [
		chart({
			title: `Failures per ${rough(step)}`,
			lines: [{ name: "failed", values: group.steps, colour: "bad" }],
			marks: [],
			period: { since, until, step_seconds: step },
			format: compact,
		}),
		h("div.views", shares("Type", group, query), shares("Tenant", group, query)),
	];
}

function shares(column, group, query) {
	const field = column.toLowerCase();
	const [largest, total] = [group[`${field}s`], group[`${field}_count`]];
	const rows = largest.map(({ name, count }) => ({
		key: name,
		cells: [
			link(PATH, name, { ...query, [field]: name }),
			number(count),
			percent(count / group.count),
		],
	}));
	return (
		total > 0 &&
		card(
			counted(total, field),
			total > largest.length && `the ${largest.length} with the most failures`,
			table(`Failures by ${field}`, { [column]: "grow lead", Tasks: "n", Share: "n" }, rows),
		)
	);
}
