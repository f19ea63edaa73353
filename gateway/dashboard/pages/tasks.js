// A list of tasks, with filters. A page has at most 50 rows, however many tasks exist.

import { lastWrite, read } from "../api.js";
import { copyAll } from "../copies.js";
import { h } from "../dom.js";
import { compact, counted, percent, sum } from "../format.js";
import { may, SOME } from "../grants.js";
import { changeAll, changeEach } from "../many.js";
import {
	button,
	DANGER,
	empty,
	link,
	nextPage,
	p,
	previousPage,
	request,
	STATUSES,
	tabs,
	titled,
	wordFor,
} from "../parts.js";
import { to, withoutEmpty } from "../route.js";
import { canCancel, canResume } from "./task_actions.js";
import { filters, form } from "./task_filters.js";
import { taskTable } from "./task_table.js";

const SORTS = {
	newest: "Newest first",
	oldest: "Oldest first",
	last_failed: "Latest failures first",
};
const ROWS = 50;
const CHILDREN = 10; // For each task whose children the user has opened.
const SLOW_MS = 3_000; // A search that took longer is repeated only after the user's own changes.
const SEARCH_EVERY_MS = 60_000; // A text search is expensive, because it examines all tasks.

export const tasks = {
	title: ({ query }) => (query.status ? `Tasks: ${wordFor(query.status)}` : "Tasks"),
	events: ({ query }) =>
		query.cursor || isSearch(query)
			? null
			: withoutEmpty({ queue: query.queue, schedule: query.schedule }),
	every: ({ query }) => (isSearch(query) ? SEARCH_EVERY_MS : undefined),

	async load({ query }, before, show) {
		const address = to([], query);
		const isRefresh = before?.address === address;
		const previous = isRefresh ? before : { chosen: new Set() };
		const { opened = new Set(), chosen } = previous;
		// The rows stay while some are selected, or while the pointer is over a check box.
		const isFrozen = () => isRefresh && (chosen.size > 0 || isPointingAtCheckBox());
		// Only queues know their counts. For other filters, the node would have to examine all tasks.
		const isCounted = Object.keys(query).every((name) =>
			/^(status|queue|cursor|children|sort)$/.test(name),
		);
		// A refresh keeps the old rows until its search has ended, so it shows no partial results.
		const report = (part) => show(isRefresh ? null : { ...part, chosen, opened, below: new Map() });
		const isSlowAndUnchanged = previous.slowAt === lastWrite.index; // See `SLOW_MS`.
		const skipsSearch = isFrozen() || isSlowAndUnchanged;
		const [page, counts] = await Promise.all([
			skipsSearch ? previous : find(query, report),
			isCounted && read("queues"),
		]);
		const hasAllQueues = counts && !counts.next;
		const queues =
			hasAllQueues && counts.queues.filter(({ name }) => name === (query.queue ?? name));
		// `isFrozen` is asked again after each wait, since the user may have selected a row meanwhile.
		const keepsChildren = isFrozen() && previous.below;
		const below = keepsChildren ? previous.below : await childrenOf(page.matches, opened);
		return { ...(isFrozen() ? previous : page), address, queues, chosen, opened, below };
	},

	view({ matches, next, searched, slowAt, queues, chosen, opened, below }, { query }, draw) {
		const onToggle = (id) => {
			if (!opened.delete(id)) opened.add(id);
			chosen.clear(); // A selection would freeze the list, so the children would not appear.
			document.dispatchEvent(new Event("changed"));
		};
		const mayChange = may("operate", query.queue || SOME);
		const isFiltered = Object.values(filters(query)).some(Boolean);
		return [
			titled("Tasks", mayChange && isFiltered && matches.length > 0 && !chosen.size && all(query)),
			statusTabs(filters(query), queues, query.status ?? ""),
			form(query),
			tabs(
				"Order",
				Object.entries(SORTS)
					.filter(([sort]) => sort !== "last_failed" || query.status === "failed")
					.map(([sort, label]) => [
						label,
						to(["tasks"], { ...query, sort, cursor: null }),
						sort === (query.sort ?? "newest"),
					]),
				"segments",
			),
			// `searched` is a percentage, which is set only while the search goes on.
			searched >= 0 && searching(matches, searched),
			Number.isInteger(slowAt) &&
				h(
					"p.hint",
					`${next ? "The page is full" : `The search is complete, and has found ${counted(matches.length, "task")}`}. Reload the page to repeat it.`,
				),
			/^\d+$/.test(query.text ?? "") &&
				h(
					"p.hint",
					`A text also matches parts of ids and numbers. For one field, write it like order_id=${query.text} under Argument.`,
				),
			matches.length
				? taskTable(
						matches,
						mayChange ? { chosen, draw } : null,
						isFolded(query) ? { below, onToggle } : null,
					)
				: searched === undefined && emptyList(query, isFiltered),
			h(
				"p.pages",
				query.cursor && link(["tasks"], "First page", { ...query, cursor: null }),
				query.cursor && previousPage(),
				next && nextPage(["tasks"], { ...query, cursor: next }),
				isFolded(query) && link(["tasks"], "List children too", { children: "true" }),
			),
			chosen.size > 0 && selectionBar([...matches, ...[...below.values()].flat()], chosen, draw),
		];
	},
};

const isPointingAtCheckBox = () =>
	matchMedia("(hover: hover)").matches && document.querySelector("td.check:hover");

/**
 * Search until the page is full. `report` gets the matches so far, and returns whether to go on.
 * After a slow search, `slowAt` is the log index of the user's last change. Otherwise it is null.
 */
async function find(query, report) {
	const matches = [];
	const began = performance.now();
	const { index } = lastWrite;
	const parameters = {
		...filters(query),
		sort: query.sort,
		children: isFolded(query) ? "false" : query.children,
	};
	let page = { next: query.cursor };
	do {
		page = await read("tasks", { ...parameters, cursor: page.next, limit: ROWS - matches.length });
		matches.push(...page.tasks);
	} while (
		page.next &&
		matches.length < ROWS &&
		report({ matches, searched: page.searched_percent })
	);
	return { matches, next: page.next, slowAt: performance.now() - began > SLOW_MS ? index : null };
}

const searching = (matches, searched) =>
	h(
		"p.progress",
		{ key: "searching" },
		h("progress", { value: searched / 100, "aria-label": "Searched" }),
		`Searching: ${percent(searched / 100)} done, ${counted(matches.length, "task")} found so far`,
	);

/** The newest children of the `opened` tasks, and of their opened children, by the parent's id. */
async function childrenOf(tasks, opened, below = new Map()) {
	const load = async ({ id, children, created_at: created }) => {
		const limit = Math.min(children, CHILDREN);
		const page = await read("tasks", { parent: id, created_after: created, limit });
		below.set(id, page.tasks);
		await childrenOf(page.tasks, opened, below);
	};
	await Promise.all(tasks.filter(({ id, children }) => children && opened.has(id)).map(load));
	return below;
}

/** Whether children are folded below their parents. With a filter, they are listed like others. */
const isFolded = (query) => !query.children && !Object.values(filters(query)).some(Boolean);

/** A link to the tasks of each status, with their number if the `queues` are given. */
export function statusTabs(filter, queues, current) {
	const count = (state) =>
		state ? sum(queues, ({ depth }) => depth[state] ?? 0) : sum(STATUSES, count);
	return tabs(
		"Status",
		["", ...STATUSES].map((state) => [
			[h("span", wordFor(state) || "all"), " ", queues && h("small", compact(count(state)))],
			to(["tasks"], { ...filter, status: state }),
			state === current,
		]),
	);
}

/** The actions on the selected tasks. Each applies to those whose status allows it. */
function selectionBar(matches, chosen, draw) {
	const clear = () => {
		chosen.clear();
		draw();
		document.dispatchEvent(new Event("changed"));
	};
	const action = (verb, isEligible, options) => {
		const targets = matches.filter((task) => chosen.has(task.id) && isEligible(task));
		const ids = targets.map(({ id }) => id);
		const run = async () => {
			if (await changeEach(verb.toLowerCase(), ids)) clear();
		};
		return ids.length > 0 && button(`${verb} ${ids.length}`, run, options);
	};
	return h(
		"div.selection",
		{ role: "group", "aria-label": "Selected tasks" },
		h("b", `${chosen.size} selected`),
		h("span.quiet.wide", "The list is not updated meanwhile."),
		action("Resume", canResume),
		action("Cancel", canCancel),
		action("Delete", (task) => task.status !== "processing", DANGER),
		button("Clear", clear, { class: "plain" }),
	);
}

const isSearch = (query) =>
	Object.keys(query).some((name) =>
		/^((text|origin|parent|signal|paused)$|error|meta\.|arguments\.|created_|finished_|code_)/.test(
			name,
		),
	);

/** The actions on all matching tasks, including the tasks on other pages. */
function all(query) {
	const { status: state } = query;
	const isOver = ["completed", "failed", "cancelled", "expired"].includes(state);
	const run = (action) => () =>
		changeAll(action, {
			...body(filters(query)),
			...(action === "delete" && query.children === "false" && { children: false }),
		});
	return h(
		"div.actions",
		{ role: "group", "aria-label": "All tasks that match" },
		h("span.hint", "All that match:"),
		(!state || query.paused || (isOver && state !== "completed")) &&
			button("Resume", run("resume")),
		state === "completed" &&
			may("submit", query.queue || SOME) &&
			button("Copy", () => copyAll(filters(query))),
		state === "retrying" && button("Run now", run("run-now")),
		state === "blocked" && button("Wake", run("wake")),
		(!isOver || state === "failed") && button("Cancel", run("cancel")),
		state !== "processing" && button("Delete", run("delete"), DANGER),
	);
}

/** The filters as fields of a request's body, where `meta` and `arguments` are objects. */
function body(query) {
	const fields = {};
	for (const [name, value] of Object.entries(withoutEmpty(query))) {
		const [, field, member] = /^(meta|arguments)\.(.*)$/s.exec(name) ?? [];
		fields[field ?? name] = field ? { ...fields[field], [member]: value } : value;
	}
	return fields.paused ? { ...fields, paused: true } : fields;
}

function emptyList(query, isFiltered) {
	const mayBeUnnamed = !query.type && Object.keys(query).some((name) => /^arguments\./.test(name));
	if (isFiltered)
		return empty(
			"No task matches",
			mayBeUnnamed && p("If the value is the whole data of its task, give the type too."),
			p(link(["tasks"], "Show all tasks")),
		);
	return empty(
		"There are no tasks",
		p("To submit one:"),
		request("tasks", '{"type": "process", "data": "Hello World"}'),
	);
}
