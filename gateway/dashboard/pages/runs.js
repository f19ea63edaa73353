// Run statistics by task type or by tenant. Both have a list page and a detail page.

import { LIMIT_MAX, read, SEARCH_MS } from "../api.js";
import { spark } from "../chart.js";
import { h } from "../dom.js";
import { changeTag, failureRate, tiles, timeCharts } from "../figures.js";
import { age, compact, counted, duration, number, rough } from "../format.js";
import {
	card,
	crumbs,
	empty,
	finder,
	link,
	none,
	OPEN,
	p,
	rowLink,
	table,
	titled,
} from "../parts.js";
import { problemCard, readProblems } from "../problems.js";
import { go, to } from "../route.js";
import {
	marksOf,
	perSecond,
	rangeChoice,
	rangeName,
	rangeOf,
	readStatistics,
} from "../statistics.js";
import { errorTable, readErrors, totalOf } from "./error_table.js";
import { taskTable } from "./task_table.js";

const ROWS = 100;
const EVERY_MS = 5_000;
const DEFAULT_RANGE = "24h"; // Long enough to include the last deployment.
const ERRORS_MAX = 5;
const PROBLEMS_MAX = 3;
const OPEN_MAX = 3; // How many unfinished tasks of each status are shown.
// A column is sorted by its `value`. Without a `format`, that value is shown as a duration.
const FIGURES = {
	Runs: { value: (stats) => stats.attempts, format: (stats) => number(stats.attempts ?? "–") },
	"Failure rate": { value: (stats) => stats.failure_rate, format: failureRate },
	"Wait p50": { value: (stats) => stats.wait?.median_seconds },
	"Wait p95": { value: (stats) => stats.wait?.p95_seconds },
	"Run p50": { value: (stats) => stats.run?.median_seconds },
	"Run p95": { value: (stats) => stats.run?.p95_seconds },
};
const COLUMNS = Object.fromEntries(
	Object.keys(FIGURES).map((name) => [name, name.endsWith("p50") ? "n wide" : "n"]),
);
// What differs between the two kinds of pages. `field` is the filter and the field of a row that
// has its name. `list` is the path of the page, and the field of the response that has the rows.
const TYPES = {
	title: "Task types",
	column: "Type",
	field: "type",
	list: "types",
	hint: "A type is listed when one of its runs has ended.",
};
const TENANTS = {
	title: "Tenants",
	column: "Tenant",
	field: "tenant",
	list: "tenants",
	readBacklog: (limit) => read("statistics/waiting", { limit }, SEARCH_MS),
	hint: 'To see each customer here, submit tasks with .using(tenant="name").',
};

export const types = listOf(TYPES);
export const tenants = listOf(TENANTS);
export const type = pageOf(TYPES);
export const tenant = pageOf(TENANTS);

const seconds = (value) => (value === undefined ? none() : duration(value));
const cells = (stats) =>
	Object.values(FIGURES).map(({ value, format }) => format?.(stats) ?? seconds(value(stats)));
const refusedTag = ({ refused_starts: count }) =>
	count > 0 &&
	h(
		"span.tag.warn",
		{ title: "The task's data or saved steps were incompatible with the worker's code." },
		counted(count, "rejected delivery", "rejected deliveries"),
	);
const isWorse = ({ change }) => ["failing", "slower"].includes(change?.verdict);

/** Types that a deployment has made worse come first. Otherwise the order stays. */
export const worseFirst = (rows) => [
	...rows.filter(isWorse),
	...rows.filter((row) => !isWorse(row)),
];

function listOf(kind) {
	const { title, field, list, hint } = kind;
	return {
		title: () => title,
		events: () => null,
		every: () => EVERY_MS,

		async load({ query }) {
			const range = await rangeOf(query, DEFAULT_RANGE);
			const [response, backlog] = await Promise.all([
				readStatistics(`/${list}`, { range, limit: query.all ? LIMIT_MAX : ROWS }),
				kind.readBacklog?.(LIMIT_MAX),
			]);
			return { range, response, backlog };
		},

		view({ range, response, backlog }, route) {
			const open = (name) => name && go([list, name], { range: route.query.range });
			return [
				titled(title, finder(`Open a ${field}`, "", open), rangeChoice(range, route)),
				response[list].length || backlog?.tenant_count
					? [
							listing(kind, { response, backlog }, route),
							h(
								"p.hint",
								"Rates and times cover only runs that have ended. ",
								link(["tasks"], "See the tasks that still wait", { status: "pending" }),
							),
							timeCharts(response, marksOf(response.types)),
						]
					: empty(`No runs in the last ${rangeName(range)}`, p(hint)),
			];
		},
	};
}

/** Sort by the column `sort`, or else by waiting tasks. Tenants with only waiting tasks are added. */
function sortedStats(withRuns, field, waits, sort) {
	const value = FIGURES[sort]?.value;
	const sorted = value
		? withRuns.toSorted((a, b) => (value(b) ?? 0) - (value(a) ?? 0))
		: worseFirst(withRuns);
	const names = new Set(sorted.map((stats) => stats[field]));
	const onlyWaiting = [...waits.keys()].filter((name) => !names.has(name)).slice(0, ROWS);
	const all = [...sorted, ...onlyWaiting.map((name) => ({ [field]: name }))];
	const waitingCount = (stats) => waits.get(stats[field])?.count ?? 0;
	return value ? all : all.sort((a, b) => waitingCount(b) - waitingCount(a));
}

function listing({ title, column, field, list }, { response, backlog }, { path, query }) {
	const waits = new Map(backlog?.tenants.map((wait) => [wait.tenant, wait]));
	// The cell of the column "Waiting now", as a list: only tenants have that column.
	const waiting = (name) => (backlog ? [name && backlogCell(name, waits.get(name), backlog)] : []);
	const rows = sortedStats(response[list], field, waits, query.sort).map((stats) => ({
		key: `of ${stats[field]}`,
		cells: [
			h(
				"div.named",
				rowLink([list, stats[field]], stats[field], { range: query.range }),
				changeTag(stats),
				refusedTag(stats),
			),
			...waiting(stats[field]),
			...cells(stats),
			stats.steps &&
				spark(stats.steps.run_mean_seconds, "Mean run time", isWorse(stats) ? "warn" : "busy"),
		],
	}));
	const isCut = !query.all && response[list].length === ROWS;
	const more = isCut && [" ", link(path, "Show more", { ...query, all: true })];
	if (response.other)
		rows.push({
			key: "other",
			cells: [[none("all others"), more], ...waiting(), ...cells(response.other), ""],
		});
	const sorting = (sort) =>
		sort in FIGURES &&
		h(
			"a",
			{ href: to(path, { ...query, sort }), title: "Sort" },
			sort,
			query.sort === sort && " ↓",
		);
	const first = { [column]: "grow lead", ...(backlog && { "Waiting now": "n" }) };
	return table(title, { ...first, ...COLUMNS, "Run time": "wider" }, rows, sorting);
}

/** The backlog lists only the largest tenants. Any other has at most as many tasks as the last. */
function backlogCell(tenant, wait, backlog) {
	const isCut = backlog.tenant_count > backlog.tenants.length;
	if (!wait && !isCut) return none("0");
	const label = wait
		? `${number(wait.count)} (${rough(wait.oldest_seconds)})`
		: `≤ ${backlog.tenants.at(-1)?.count}`;
	return link(["tasks"], label, { tenant, status: "pending" });
}

function pageOf({ title, field, list }) {
	return {
		title: ({ path }) => path[1],
		events: () => null,
		every: () => EVERY_MS,
		pauseMax: 60_000, // The node may have to examine all unfinished tasks.

		async load({ path, query }, before, show) {
			const range = await rangeOf(query, DEFAULT_RANGE);
			const filter = { [field]: path[1] };
			const [response, work, ...pages] = await Promise.all([
				readStatistics(`/${list}`, { range, ...filter }),
				field === "type" && readProblems(),
				...OPEN.map((status) => read("tasks", { ...filter, status, limit: OPEN_MAX })),
			]);
			const isPartial = pages.some((page) => page.next && !page.tasks.length);
			const data = {
				range,
				filter,
				response,
				isPartial,
				// A broken worker, and not a release, may be the cause of what the figures show.
				problems: (work.problems ?? []).filter(
					({ kind, types }) =>
						kind !== "failing_tasks" && types.some(({ name }) => name === path[1]),
				),
				unfinished: pages.flatMap((page) => page.tasks),
			};
			show({ ...data, errors: before?.errors }); // The errors may take seconds.
			return { ...data, errors: await readErrors({ ...filter, limit: ERRORS_MAX }) };
		},

		view({ range, filter, response, isPartial, problems, unfinished, errors }, route) {
			const stats = response[list][0];
			const blamesWorker = problems.some(({ kind }) => kind === "failing_worker");
			return [
				crumbs(link([list], title)),
				titled(
					[filter[field], stats && !blamesWorker && changeTag(stats), stats && refusedTag(stats)],
					h("a.button", { href: to(["tasks"], filter) }, "All its tasks"),
					rangeChoice(range, route),
				),
				h("div.problems", problems.slice(0, PROBLEMS_MAX).map(problemCard)),
				stats && totals(stats, response, filter),
				errorsCard(errors, filter),
				stats?.versions && versions(stats),
				unfinished.length > 0 &&
					card("Unfinished tasks", "the newest of each status", taskTable(unfinished)),
				isPartial &&
					h(
						"p.hint",
						"Only the newest tasks were searched. ",
						link(["tasks"], "Search all", filter),
					),
				stats
					? timeCharts(response, marksOf(response.types))
					: empty(`No run has ended in the last ${rangeName(range)}`),
			];
		},
	};
}

function errorsCard(errors, filter) {
	if (!errors) return h("p.hint", "Loading its errors…");
	const all = link(["failures"], counted(totalOf(errors), "failed task"), filter);
	return errors.count > 0 && card("Errors", all, errorTable("Failures", errors, filter));
}

function totals(stats, response, filter) {
	const timed = (name, part, colour) => ({
		name,
		value: seconds(stats[part]?.median_seconds),
		note: ["95 % within ", seconds(stats[part]?.p95_seconds)],
		values: response.steps.map((step) => step?.[part]?.median_seconds ?? null),
		colour,
	});
	return tiles(
		{
			name: "Runs",
			value: compact(stats.attempts),
			note: `${counted(stats.completed, "task")} completed`,
			href: to(["tasks"], { ...filter, status: "completed" }),
			values: perSecond(stats.steps.attempts, response),
			colour: "good",
		},
		{
			name: "Failure rate",
			value: failureRate(stats),
			note: `${counted(stats.failed_attempts, "run")} failed`,
			href: to(["tasks"], { ...filter, status: "failed" }),
			values: response.steps.map((step) => step?.failure_rate ?? null),
			colour: "bad",
		},
		timed("Median run", "run", "busy"),
		timed("Median past wait", "wait", "accent"),
	);
}

function versions({ type: name, versions: all }) {
	if (!all.some((entry) => entry.code_version))
		return h("p.hint", "To compare deployments, start the workers with --code-version.");
	const rows = all.map(({ code_version: version, ...stats }) => ({
		key: version ?? "",
		cells: [
			h(
				"div.named",
				version ? rowLink(["tasks"], version, { type: name, code_version: version }) : "no version",
				refusedTag(stats),
			),
			...cells(stats),
			age(stats.first_seen),
			age(stats.last_seen),
		],
	}));
	const columns = {
		Version: "grow lead",
		...COLUMNS,
		"First run": "n wide",
		"Last run": "n wider",
	};
	return card("Versions of the code", null, table("Versions", columns, rows));
}
