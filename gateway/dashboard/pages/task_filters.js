// The form with the filters of a list of tasks.

import { h } from "../dom.js";
import { ago } from "../format.js";
import { may, metaFilters, SOME } from "../grants.js";
import { link, removable } from "../parts.js";
import { current, refine } from "../route.js";
import { argumentIn } from "../search.js";

/** The query without the parameters that are no filters. */
export const filters = ({ cursor, children, sort, ...query }) => query;

export const textField = (query, name, label, options = {}) =>
	h(
		"label",
		label,
		h("input", {
			type: "text",
			name,
			value: query[name] ?? "",
			placeholder: "all",
			onchange: ({ target }) => refine({ [name]: target.value.trim() }),
			autocomplete: "off",
			...options,
		}),
	);

export const timeField = (query, name, label) =>
	textField(query, name, label, {
		type: "datetime-local",
		value: localTime(query[name]),
		onchange: ({ target }) =>
			refine({ [name]: target.value && new Date(target.value).toISOString() }),
	});

/** Links that set the filter `name` to a recent time. */
export const lastSpans = (path, query, name) =>
	h(
		"span.hint",
		"or in the last ",
		SPANS.map(([label, seconds]) => link(path, label, { ...query, [name]: minuteBefore(seconds) })),
	);

const addMeta = ({ target }) => {
	const [name, ...value] = target.value.split("=");
	target.value = "";
	if (value.length) refine({ [`meta.${name.trim()}`]: value.join("=").trim() });
};

const addArgument = ({ target }) => {
	const argument = argumentIn(target.value.trim());
	target.setCustomValidity(argument || !target.value ? "" : "Write it like order_id=4711.");
	if (!target.reportValidity()) return;
	target.value = "";
	const { text } = current().query;
	// The argument replaces a text search for the same value.
	if (argument) refine({ ...argument, text: Object.values(argument)[0] === text ? null : text });
};

// A text such as `"order_id":4711`, copied from a row, becomes a filter by argument. A text search
// looks at one value at a time, and would not find it.
const setText = ({ target }) => {
	const text = target.value.trim();
	const argument = /^[{"]/.test(text) && argumentIn(text);
	if (argument) target.value = "";
	refine(argument ? { ...argument, text: null } : { text });
};

export function form(query) {
	const activeFilters = filters(query);
	const maySearch = may("read", query.queue || SOME);
	const field = (...args) => textField(query, ...args);
	const time = (...args) => timeField(query, ...args);
	const usesMore = Object.keys(activeFilters).some((name) =>
		/^(created_|finished_|code_|signal)/.test(name),
	);
	const tags = Object.keys(activeFilters).filter((name) =>
		/^(worker|schedule|needs_limit|paused|key|origin|parent|error.*|(meta|arguments)\..*)$/.test(
			name,
		),
	);
	return h(
		"form.filters",
		{ onsubmit: (event) => event.preventDefault() },
		field("type", "Type"),
		field("queue", "Queue"),
		field("tenant", "Tenant"),
		maySearch &&
			field("argument", "Argument", { placeholder: "name=value", onchange: addArgument }),
		maySearch && field("text", "Text", { onchange: setText }),
		metaFilters().map((name) => field(name, name.replace("meta.", ""))),
		h(
			"details",
			{ open: usesMore },
			h("summary", "More"),
			h(
				"div",
				time("created_after", "Submitted from"),
				time("created_before", "until"),
				lastSpans(["tasks"], activeFilters, "created_after"),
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
			activeFilters,
			tags.filter((name) => !metaFilters().includes(name)),
		),
		query.status === "blocked" &&
			!query.paused &&
			link(["tasks"], "Only paused tasks", { ...activeFilters, paused: "true" }),
		Object.values(activeFilters).some(Boolean) && link(["tasks"], "Remove all filters"),
	);
}

const SPANS = [
	["10 min", 600],
	["hour", 3600],
	["day", 86400],
];

const minuteBefore = (seconds) => `${ago(seconds).slice(0, 16)}:00Z`;

/** Convert an RFC 3339 time to the format of an input field for local times. */
function localTime(text) {
	const date = new Date(text ?? NaN);
	if (Number.isNaN(date.getTime())) return "";
	return new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}
