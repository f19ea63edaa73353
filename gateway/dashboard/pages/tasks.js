// A list of tasks, newest first, with filters. A page has at most 50 rows, however many tasks exist.

import { may } from "../access.js";
import { read } from "../api.js";
import { h } from "../dom.js";
import { age, ago, brief, bytes, duration, number, since } from "../format.js";
import { changeAll } from "../many.js";
import {
	actionButton,
	empty,
	link,
	nextPage,
	p,
	previousPage,
	removable,
	request,
	rowLink,
	STATUSES,
	status,
	table,
	titled,
} from "../parts.js";
import { given, go, to } from "../route.js";

const ROWS = 50;
// After this time, the page shows what was found, and a link that continues the search.
const SEARCH_MS = 3_000;
const SEARCH_EVERY_MS = 60_000; // A text search is expensive, because it examines all tasks.
const COLUMNS = {
	Status: "",
	Type: "type",
	"Data, or error": "grow wide",
	Queue: "wide name",
	Runs: "n wider",
	Took: "n wider",
	Submitted: "n",
};

export const tasks = {
	title: ({ query }) => (query.status ? `Tasks: ${query.status}` : "Tasks"),
	events: ({ query }) =>
		query.cursor || isSearch(query)
			? null
			: given({ queue: query.queue, schedule: query.schedule }),
	every: ({ query }) => (isSearch(query) ? SEARCH_EVERY_MS : undefined),

	async load({ query }) {
		const found = [];
		let cursor = query.cursor;
		const until = performance.now() + SEARCH_MS;
		do {
			const page = await read("tasks", { ...filters(query), cursor, limit: ROWS - found.length });
			found.push(...page.tasks);
			cursor = page.next;
		} while (cursor && found.length < ROWS && performance.now() < until);
		return { found, next: cursor };
	},

	view({ found, next }, { query }) {
		const isFiltered = Object.values(filters(query)).some(Boolean);
		const rows = found.map((task) => ({ key: task.id, cells: cells(task) }));
		return [
			titled("Tasks", may("operate") && isFiltered && rows.length > 0 && all(query)),
			form(query),
			rows.length ? table("Tasks", COLUMNS, rows) : nothing(isFiltered, next),
			h(
				"p.pages",
				query.cursor && link(["tasks"], "Newest", filters(query)),
				query.cursor && previousPage(),
				next &&
					nextPage(
						["tasks"],
						{ ...filters(query), cursor: next },
						rows.length ? "Older →" : "Continue the search →",
					),
			),
		];
	},
};

const isSearch = (query) =>
	Object.keys(query).some((name) =>
		/^((text|error|origin|parent|signal)$|meta\.|created_|finished_|code_)/.test(name),
	);

const filters = ({ cursor, ...query }) => query;

/** The actions on all matching tasks, including the tasks on other pages. */
function all(query) {
	const { status: state } = query;
	const isOver = ["completed", "failed", "cancelled", "expired"].includes(state);
	const run = (action) => () => changeAll(action, body(filters(query)));
	return h(
		"div.actions",
		{ role: "group", "aria-label": "All tasks that match" },
		h("span.hint", "All that match:"),
		(!state || (isOver && state !== "completed")) && actionButton("Retry", run("retry")),
		!isOver && actionButton("Cancel", run("cancel")),
		state !== "processing" && actionButton("Delete", run("delete")),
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
	const set = (name, value) => go(["tasks"], { ...wanted, [name]: value });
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
		/^(worker|schedule|tenant|key|origin|parent|error|meta\..*)$/.test(name),
	);
	return h(
		"form.filters",
		{ onsubmit: (event) => event.preventDefault() },
		h(
			"div.choices",
			{ role: "group", "aria-label": "Status" },
			["", ...STATUSES].map((state) =>
				h(
					"a",
					{
						href: to(["tasks"], { ...wanted, status: state }),
						"aria-current": (query.status ?? "") === state && "true",
					},
					state ? status(state) : "all",
				),
			),
		),
		field("type", "Type"),
		field("queue", "Queue"),
		field("text", "Text"),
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
				field("signal", "Waits for the signal"),
				field("", "Meta", { placeholder: "name=value", onchange: addMeta }),
			),
		),
		removable(["tasks"], wanted, tags),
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
		request("tasks", '{"type": "process", "data": "Hello World"}'),
	);
}

/** The message of a Celery task is left out, because it has what `argsrepr` hides. */
export const dataOf = ({ data }) =>
	data?.celery?.envelope ? { ...data, celery: undefined } : data;

function cells(task) {
	return [
		status(task.status),
		[task.parent && h("span.tag", "child"), rowLink(["tasks", task.id], task.type)],
		task.status === "blocked"
			? h("span.data", brief(task.waiting_detail, 120))
			: task.error
				? h("span.error", brief(task.error, 120))
				: h("code.data", task.data_bytes ? bytes(task.data_bytes) : brief(dataOf(task), 120)),
		link(["tasks"], task.queue, { queue: task.queue }),
		task.deliveries > 1 ? number(task.deliveries) : h("span.none", task.deliveries),
		took(task),
		age(task.created_at),
	];
}

export function took({ started_at: started, finished_at: finished, status: state }) {
	if (started && finished) return duration((Date.parse(finished) - Date.parse(started)) / 1000);
	if (started && state === "processing") return h("span.busy", duration(since(started)));
	return h("span.none", "–");
}
