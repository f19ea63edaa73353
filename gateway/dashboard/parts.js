// Elements that several pages share.

import { h, json } from "./dom.js";
import { rounded } from "./exact.js";
import { number, percent, shortId, WORDS } from "./format.js";
import { may } from "./grants.js";
import { icon } from "./icons.js";
import { to } from "./route.js";
import { share } from "./scales.js";

// Each status has a symbol, so that users need not rely on colour.
const SIGNS = {
	scheduled: ["clock", "quiet"],
	blocked: ["dots", "quiet"],
	pending: ["ring", "accent"],
	processing: ["play", "busy"],
	open: ["play", "busy"],
	retrying: ["again", "warn"],
	completed: ["check", "good"],
	unread: ["dots", "warn"],
	paused: ["pause", "warn"],
	failed: ["cross", "bad"],
	cancelled: ["slash", "quiet"],
	expired: ["minus", "warn"],
	active: ["check", "good"],
	draining: ["minus", "warn"],
	lost: ["cross", "bad"],
	held: ["check", "good"],
	broken: ["cross", "bad"],
	inconclusive: ["question", "warn"],
};

const TITLE_LENGTH = 40; // A longer heading gets smaller letters.

export const OPEN = ["pending", "processing", "retrying", "scheduled", "blocked"];
export const STATUSES = [...OPEN, "completed", "failed", "cancelled", "expired"];

export const wordFor = (state) => WORDS[state] ?? state;
export const colourOf = (state) => SIGNS[state]?.[1] ?? "quiet";
export const statusIcon = (state) => icon(SIGNS[state]?.[0] ?? "dots");

export const status = (state, label = wordFor(state)) =>
	h(
		"span",
		{ class: `status ${colourOf(state)}`, title: state in WORDS && `"${state}" in the API` },
		statusIcon(state),
		label,
	);

export function mark(colour) {
	const [sign, label] = {
		good: ["check", "fine"],
		accent: ["info", "notice"],
		warn: ["warning", "warning"],
		bad: ["cross", "problem"],
	}[colour];
	return h("span", { class: `mark ${colour}`, role: "img", "aria-label": label }, icon(sign));
}

/** A sentence in a coloured box. */
export const callout = (colour, text, action) =>
	h("div", { class: `callout ${colour}` }, mark(colour), p(text), action);

export const pausedTag = () => h("span.tag.paused", icon("pause"), "paused");
export const unservedTag = () => h("span.tag.bad", icon("cross"), "no worker");

export const p = (...content) => h("p", content);

/** A value that is absent or zero. */
export const none = (text = "–") => h("span.quiet", text);

/** A bar that shows which parts of `whole` are taken. Each part is `[amount, class]`. */
export const gauge = (whole, ...parts) =>
	h(
		"span.gauge",
		{ "aria-hidden": "true" },
		parts.map(([amount, kind]) =>
			h("i", { class: kind, style: { width: share(Math.min(1, amount / whole || 0)) } }),
		),
	);

/** A bar for a report such as `0.4`, `{percent: 40}` or `{done: 2, total: 5}`, or else null. */
export function progressBar(report, suffix = "") {
	const progress = rounded(report);
	const done = rounded(progress?.done);
	const total = rounded(progress?.total);
	let value = done / total;
	if (typeof progress === "number") value = progress;
	else if (progress?.percent !== undefined) value = rounded(progress.percent) / 100;
	if (!(value >= 0 && value <= 1)) return null; // Also for NaN: a report of another form.
	const count =
		[done, total].every(Number.isInteger) &&
		h("span.quiet", `${number(done)} of ${number(total)}${suffix}`);
	return h("p.progress", h("progress", { value, "aria-label": "Progress" }), percent(value), count);
}

/** A box with a heading, and `aside` at the other end of that line. */
export const card = (title, aside, ...content) =>
	h("section.card", { key: title }, h("header", h("h2", title), aside && h("div", aside)), content);

/** Links of which one is chosen. Each is `[label, href, isChosen]`. */
export const tabs = (name, links, kind = "tabs") =>
	h(
		"div",
		{ class: kind, role: "group", "aria-label": name },
		links.map(([label, href, isChosen]) =>
			h("a", { href, "aria-current": isChosen && "true" }, label),
		),
	);

export const crumbs = (...links) =>
	h(
		"p.crumbs",
		links.map((crumb) => [crumb, icon("next")]),
	);

/** A field that calls `run` with its text when the user has changed it. */
export const finder = (label, value, run) =>
	h("input", {
		type: "search",
		placeholder: label,
		"aria-label": label,
		value,
		onchange: ({ target }) => run(target.value.trim()),
	});

/**
 * A table. `columns` maps each column's name to its class. A row is `{ key, cells, class, style }`.
 * A single cell fills its row. `heading` may return what to show instead of a column's name.
 * On a phone, each row is a block that begins with the column of the class `lead`.
 */
export function table(name, columns, rows, heading) {
	const [names, classes] = [Object.keys(columns), Object.values(columns)];
	const head = (column, at) =>
		h(
			column ? "th" : "td",
			{ scope: column ? "col" : null, class: classes[at] },
			heading?.(column) || column,
		);
	const cell = (content, at) => h("td", { class: classes[at], "data-label": names[at] }, content);
	const row = ({ cells, ...attributes }) =>
		h(
			"tr",
			attributes,
			cells.length === 1 ? h("td", { colspan: names.length }, cells) : cells.map(cell),
		);
	return h(
		"div.scroll",
		h(
			"table",
			{ "aria-label": name, class: name.toLowerCase().replaceAll(" ", "-") },
			h("thead", h("tr", names.map(head))),
			h("tbody", rows.map(row)),
		),
	);
}

/** A table row's main link. The `j` and `k` keys move between these links. */
export const rowLink = (path, label, query) =>
	h("a", { href: to(path, query), "data-row": true, title: tooltip(label) }, label);

export const link = (path, label, query) =>
	h("a", { href: to(path, query), title: tooltip(label) }, label);

/** A table may cut a long name off. */
const tooltip = (label) => typeof label === "string" && label.length > 24 && label;

export const taskLink = (id) => h("a", { href: to(["tasks", id]), title: id }, shortId(id));

export function button(label, run, options = {}) {
	return h("button", { type: "button", onclick: run, ...options }, label);
}

/** A button that changes something. It needs the `role` in its `queue`, or else in all queues. */
export const actionButton = (label, run, { role = "operate", queue, ...options } = {}) =>
	may(role, queue) && button(label, run, options);

/** The options of a button whose action cannot be undone. */
export const DANGER = { class: "danger" };

/** A button in a table row. For screen readers, its label includes the row's name. */
export const rowButton = (label, name, run, options) =>
	actionButton(label, run, { "aria-label": `${label} ${name}`, ...options });

/** Links to the next and the previous page. The `n` and `p` keys activate them. */
export const nextPage = (path, query, label = "Older →") =>
	h("a.button", { href: to(path, query), "data-next": true }, label);

export const previousPage = () => button("← Back", () => history.back(), { "data-previous": true });

/** Show each filter in `names` as a link that removes the filter. */
export const removable = (path, filters, names = Object.keys(filters)) =>
	names.map((name) =>
		h(
			"a.tag.accent",
			{ href: to(path, { ...filters, [name]: null }) },
			`${name}: ${filters[name]} ✕`,
		),
	);

export function empty(title, ...content) {
	return h("section.empty", icon("tray"), h("h2", title), content);
}

/** A `curl` command that sends `body` as JSON. */
export const request = (path, body, options = "") =>
	command(
		`curl ${options}${location.origin}/${path} \\\n  -H 'Content-Type: application/json' \\\n  -d '${body}'`,
	);

/** The command that starts a worker for `queue`. Queue names need no quotes in a shell. */
export const startWorker = (queue, tags = []) => [
	p("Start a worker that has the handler:"),
	command(
		`quorate worker my_tasks --queues ${queue} ${/^[\w.,:-]+$/.test(tags) ? `--tags ${tags} ` : ""}--url ${location.origin}`,
	),
];

export const command = (text) => h("pre.command", { tabindex: "0" }, h("code", text));

/** A page's heading, with buttons beside it. */
export const titled = (heading, ...actions) =>
	h(
		"header.title",
		h("h1", { class: [heading].flat()[0].length > TITLE_LENGTH && "long" }, heading),
		h("div.actions", actions),
	);

/** A card with `value` as JSON. With a `kind` (the class "text" or "error"), it is plain text. */
export function block(name, value, kind = "", below = null) {
	const text = kind ? value : json(value);
	return h(
		"section",
		{ key: name, class: `card block ${kind}` },
		h("header", h("h2", name)),
		h("pre", { tabindex: "0" }, text),
		below,
	);
}

/** What the worker of a failed attempt or step reported. */
export function exception({ attempt, type, traceback, attributes }, options = {}) {
	const facts = Object.entries(attributes).map(([name, value]) =>
		fact(name, JSON.stringify(value)),
	);
	if (!facts.length && !traceback) return null;
	return h(
		"details",
		{ key: `attempt${attempt}`, class: "exception", ...options },
		h("summary", attempt && `Attempt ${attempt}: `, type ?? "exception"),
		facts.length > 0 && h("dl.facts", facts),
		traceback && h("pre", { tabindex: "0" }, traceback),
	);
}

/** The modules that declare a limit, a queue or a schedule. */
export const ownersFact = ({ owners }) =>
	owners?.length > 0 && fact("Declared in", owners.join(", "));

/** The end of a dialog's text, if code declares what the dialog changes. */
export const declaredNote = ({ owners }) =>
	owners?.length ? ` It is declared in ${owners.join(", ")}: a deployment may undo this.` : "";

export function fact(name, ...value) {
	return h("div", h("dt", name), h("dd", value));
}
