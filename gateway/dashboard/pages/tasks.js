// A list of tasks, newest first, with filters. A page has at most 50 rows, however many tasks exist.

import { read } from "../api.js";
import { h } from "../dom.js";
import { ago, compact } from "../format.js";
import { may, metaFilters, SOME } from "../grants.js";
import { changeAll, changeEach } from "../many.js";
import {
	button,
	DANGER,
	empty,
	link,
	nextPage,
	OPEN,
	p,
	previousPage,
	removable,
	request,
	STATUSES,
	tabs,
	titled,
	wordFor,
} from "../parts.js";
import { given, refine, to } from "../route.js";
import { sum } from "../verdicts.js";
import { canRetry } from "./task_actions.js";
import { taskTable } from "./task_table.js";

const ROWS = 50;
const CHILDREN = 10; // For each task whose children the user has opened.
// After this time, the page shows what was found, and a link that continues the search.
const SEARCH_MS = 3_000;
const SEARCH_EVERY_MS = 60_000; // A text search is expensive, because it examines all tasks.

export const tasks = {
	title: ({ query }) => (query.status ? `Tasks: ${wordFor(query.status)}` : "Tasks"),
	events: ({ query }) =>
		query.cursor || isSearch(query)
			? null
			: given({ queue: query.queue, schedule: query.schedule }),
	every: ({ query }) => (isSearch(query) ? SEARCH_EVERY_MS : undefined),

	async load({ query }, before) {
		const address = to([], query);
		const held = before?.address === address ? before : { chosen: new Set() };
		// The rows stay while some are selected, or while the user aims at a check box.
		const isAiming = () =>
			matchMedia("(hover: hover)").matches && document.querySelector("td.check:hover");
		const isHeld = () => held === before && (held.chosen.size > 0 || isAiming());
		// Only queues know their counts. For other filters, the node would have to examine all tasks.
		const isCounted = Object.keys(query).every((name) =>
			/^(status|queue|cursor|children)$/.test(name),
		);
		const [page, counts] = await Promise.all([
			isHeld() ? held : find(query),
			isCounted && read("queues"),
		]);
		const queues =
			counts && !counts.next && counts.queues.filter(({ name }) => name === (query.queue ?? name));
		const { opened = new Set(), chosen } = held;
		const below = isHeld() && held.below ? held.below : await childrenOf(page.found, opened);
		return { ...(isHeld() ? held : page), address, queues, chosen, opened, below };
	},

	view({ found, next, queues, chosen, opened, below }, { query }, draw) {
		const turn = (id) => {
			if (!opened.delete(id)) opened.add(id);
			chosen.clear(); // The list must be updated.
			document.dispatchEvent(new Event("changed"));
		};
		const mayChange = may("operate", query.queue || SOME);
		const isFiltered = Object.values(filters(query)).some(Boolean);
		return [
			titled("Tasks", mayChange && isFiltered && found.length > 0 && !chosen.size && all(query)),
			statusTabs(filters(query), queues, query.status ?? ""),
			form(query),
			found.length
				? taskTable(
						found,
						mayChange ? { chosen, draw } : null,
						isFolded(query) ? { below, turn } : null,
					)
				: nothing(isFiltered, next),
			h(
				"p.pages",
				query.cursor && link(["tasks"], "Newest", { ...query, cursor: null }),
				query.cursor && previousPage(),
				next &&
					nextPage(
						["tasks"],
						{ ...query, cursor: next },
						found.length ? "Older →" : "Continue the search →",
					),
				isFolded(query) && link(["tasks"], "List children too", { children: "true" }),
			),
			chosen.size > 0 && selected([...found, ...[...below.values()].flat()], chosen, draw),
		];
	},
};

async function find(query) {
	const found = [];
	let cursor = query.cursor;
	const until = performance.now() + SEARCH_MS;
	do {
		const wanted = isFolded(query) ? { children: "false" } : filters(query);
		const page = await read("tasks", { ...wanted, cursor, limit: ROWS - found.length });
		found.push(...page.tasks);
		cursor = page.next;
	} while (cursor && found.length < ROWS && performance.now() < until);
	return { found, next: cursor };
}

/** The newest children of the `opened` tasks, and of their opened children, by the parent's id. */
async function childrenOf(tasks, opened, below = new Map()) {
	const load = async ({ id, children, created_at: created }) => {
		const limit = Math.min(children, CHILDREN);
		const page = await read("tasks", { parent: id, created_after: created, limit });
		await childrenOf(page.tasks, opened, below.set(id, page.tasks));
	};
	await Promise.all(tasks.filter(({ id, children }) => children && opened.has(id)).map(load));
	return below;
}

/** A filter finds children like any other task. */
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
function selected(found, chosen, draw) {
	const clear = () => {
		chosen.clear();
		draw();
		document.dispatchEvent(new Event("changed"));
	};
	const action = (verb, isMeant, options) => {
		const ids = found.filter((task) => chosen.has(task.id) && isMeant(task)).map(({ id }) => id);
		const run = async () => (await changeEach(verb.toLowerCase(), ids)) && clear();
		return ids.length > 0 && button(`${verb} ${ids.length}`, run, options);
	};
	return h(
		"div.selection",
		{ role: "group", "aria-label": "Selected tasks" },
		h("b", `${chosen.size} selected`),
		h("span.quiet.wide", "The list is not updated meanwhile."),
		action("Retry", canRetry),
		action("Cancel", (task) => OPEN.includes(task.status)),
		action("Delete", (task) => task.status !== "processing", DANGER),
		button("Clear", clear, { class: "plain" }),
	);
}

const isSearch = (query) =>
	Object.keys(query).some((name) =>
		/^((text|error|origin|parent|signal)$|meta\.|created_|finished_|code_)/.test(name),
	);

const filters = ({ cursor, children, ...query }) => query;

/** The actions on all matching tasks, including the tasks on other pages. */
function all(query) {
	const { status: state } = query;
	const isOver = ["completed", "failed", "cancelled", "expired"].includes(state);
	const run = (action) => () => changeAll(action, body(filters(query)));
	return h(
		"div.actions",
		{ role: "group", "aria-label": "All tasks that match" },
		h("span.hint", "All that match:"),
		(!state || (isOver && state !== "completed")) && button("Retry", run("retry")),
		state === "blocked" && button("Wake", run("wake")),
		!isOver && button("Cancel", run("cancel")),
		state !== "processing" && button("Delete", run("delete"), DANGER),
	);
}

/** The filters as members of a request's body, where `meta` is an object. */
function body(query) {
	const members = Object.entries(query).filter(([, value]) => value);
	const meta = members
		.filter(([name]) => name.startsWith("meta."))
		.map(([name, value]) => [name.slice(5), value]);
	return {
		...Object.fromEntries(members.filter(([name]) => !name.startsWith("meta."))),
		...(meta.length && { meta: Object.fromEntries(meta) }),
	};
}

function form(query) {
	const wanted = filters(query);
	const maySearch = may("read", query.queue || SOME);
	const set = (name, value) => refine({ [name]: value });
	const field = (name, label, options = {}) =>
		h(
			"label",
			label,
			h("input", {
				type: "text",
				name,
				value: query[name] ?? "",
				placeholder: "all",
				onchange: (event) => set(name, event.target.value.trim()),
				autocomplete: "off",
				...options,
			}),
		);
	const time = (name, label) =>
		field(name, label, {
			type: "datetime-local",
			value: localTime(query[name]),
			onchange: ({ target }) => set(name, target.value && new Date(target.value).toISOString()),
		});
	const addMeta = ({ target }) => {
		const [name, ...value] = target.value.split("=");
		target.value = "";
		if (value.length) set(`meta.${name.trim()}`, value.join("=").trim());
	};
	const tags = Object.keys(wanted).filter((name) =>
		/^(worker|schedule|needs_limit|key|origin|parent|error|meta\..*)$/.test(name),
	);
	return h(
		"form.filters",
		{ onsubmit: (event) => event.preventDefault() },
		field("type", "Type"),
		field("queue", "Queue"),
		field("tenant", "Tenant"),
		maySearch && field("text", "Text"),
		metaFilters().map((name) => field(name, name.replace("meta.", ""))),
		h(
			"details",
			{ open: Object.keys(wanted).some((name) => /^(created_|finished_|code_|signal)/.test(name)) },
			h("summary", "More"),
			h(
				"div",
				time("created_after", "Submitted from"),
				time("created_before", "until"),
				h(
					"span.hint",
					"or in the last ",
					SPANS.map(([label, seconds]) =>
						link(["tasks"], label, { ...wanted, created_after: minuteBefore(seconds) }),
					),
				),
			),
			h("div", time("finished_after", "Ended from"), time("finished_before", "until")),
			h(
				"div",
				field("code_version", "Version of the code"),
				maySearch && field("signal", "Waits for the signal"),
				maySearch && field("", "Meta", { placeholder: "name=value", onchange: addMeta }),
			),
		),
		removable(
			["tasks"],
			wanted,
			tags.filter((name) => !metaFilters().includes(name)),
		),
		Object.values(wanted).some(Boolean) && link(["tasks"], "Remove all filters"),
	);
}

const SPANS = [
	["10 min", 600],
	["hour", 3600],
	["day", 86400],
];

const minuteBefore = (seconds) => `${ago(seconds).slice(0, 16)}:00Z`;

/** Convert an RFC 3339 time to the format of an input field for local times. */
function localTime(written) {
	const date = new Date(written ?? NaN);
	if (Number.isNaN(date.getTime())) return "";
	return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

function nothing(isFiltered, next) {
	if (next)
		return empty(
			"No match among the newest tasks",
			p("There are more, which were not searched yet."),
		);
	if (isFiltered) return empty("No task matches", p(link(["tasks"], "Show all tasks")));
	return empty(
		"There are no tasks",
		p("To submit one:"),
		request("tasks", '{"type": "process", "data": "Hello World"}'),
	);
}
