// Elements that several pages share.

import { may } from "./access.js";
import { h } from "./dom.js";
import { shortId } from "./format.js";
import { to } from "./route.js";

// Each status has a symbol, so that users need not rely on colour.
const SIGNS = {
	scheduled: ["◷", "quiet"],
	blocked: ["◌", "quiet"],
	pending: ["○", ""],
	processing: ["◐", "busy"],
	open: ["◐", "busy"],
	retrying: ["↻", "warn"],
	completed: ["✓", "good"],
	failed: ["✕", "bad"],
	cancelled: ["⊘", "quiet"],
	expired: ["⊖", "warn"],
	active: ["●", "good"],
	draining: ["◑", "warn"],
	lost: ["✕", "bad"],
	held: ["✓", "good"],
	broken: ["✕", "bad"],
	inconclusive: ["?", "warn"],
};

export const OPEN = ["scheduled", "blocked", "pending", "processing", "retrying"];
export const STATUSES = [...OPEN, "completed", "failed", "cancelled", "expired"];

export function status(name, label = name) {
	const [sign, colour] = SIGNS[name] ?? ["·", ""];
	return h(
		"span",
		{ class: `status ${colour}` },
		h("span.sign", { "aria-hidden": "true" }, sign),
		label,
	);
}

export function mark(colour) {
	const [sign, label] = { good: ["✓", "fine"], warn: ["!", "warning"], bad: ["✕", "problem"] }[
		colour
	];
	return h("span", { class: `mark ${colour}`, role: "img", "aria-label": label }, sign);
}

/**
 * In a table, put this symbol before the name. On a phone, a long name would push it out of view.
 */
const signTag = (sign, label, colour = "") =>
	h(
		"span",
		{ class: `tag ${colour}` },
		h("span", { role: "img", "aria-label": label }, sign),
		h("span.wide", { "aria-hidden": "true" }, ` ${label}`),
	);

export const pausedTag = () => signTag("❚❚", "paused");
export const unservedTag = () => signTag("✕", "no worker", "bad");

export const p = (...content) => h("p", content);

/**
 * A table. `columns` maps each column's heading to its class. A row is
 * `{ key, cells, class, style }`. A single cell fills its row.
 */
export function table(name, columns, rows) {
	const classes = Object.values(columns);
	return h(
		"div.scroll",
		h(
			"table",
			{ "aria-label": name, class: name.toLowerCase() },
			h(
				"thead",
				h(
					"tr",
					Object.entries(columns).map(([head, kind]) =>
						h(head ? "th" : "td", { scope: head ? "col" : null, class: kind }, head),
					),
				),
			),
			h(
				"tbody",
				rows.map((row) =>
					h(
						"tr",
						{ key: row.key, class: row.class, style: row.style },
						row.cells.length === 1
							? h("td", { colspan: classes.length }, row.cells)
							: row.cells.map((cell, at) => h("td", { class: classes[at] }, cell)),
					),
				),
			),
		),
	);
}

/** A table row's main link. The `j` and `k` keys move between these links. */
export const rowLink = (path, label, query) =>
	h("a", { href: to(path, query), "data-row": true }, label);

export const link = (path, label, query) => h("a", { href: to(path, query) }, label);

export const taskLink = (id) => h("a", { href: to(["tasks", id]), title: id }, shortId(id));

export function button(label, run, options = {}) {
	return h("button", { type: "button", onclick: run, ...options }, label);
}

/** A button that changes something. Only users with the required role see it. */
export const actionButton = (label, run, { role = "operate", ...options } = {}) =>
	may(role) && button(label, run, options);

/** A button in a table row. For screen readers, its label includes the row's name. */
export const rowButton = (label, name, run, options) =>
	actionButton(label, run, { "aria-label": `${label} ${name}`, ...options });

/** Links to the next and the previous page. The `n` and `p` keys activate them. */
export const nextPage = (path, query, label = "Older →") =>
	h("a", { href: to(path, query), "data-next": true }, label);

export const previousPage = () => button("← Back", () => history.back(), { "data-previous": true });

/** Show each filter in `names` as a link that removes the filter. */
export const removable = (path, filters, names = Object.keys(filters)) =>
	names.map((name) =>
		h("a.tag", { href: to(path, { ...filters, [name]: null }) }, `${name}: ${filters[name]} ✕`),
	);

export function empty(title, ...content) {
	return h("section.empty", h("h2", title), content);
}

/** A `curl` command that sends `body` as JSON. */
export const request = (path, body, options = "") =>
	command(
		`curl ${options}${location.origin}/${path} -H 'Content-Type: application/json' \\\n  -d '${body}'`,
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
	h("header.title", h("h1", heading), h("div.actions", actions));

/** A JSON value, or the text of an error. */
export function block(name, value, kind = "") {
	const text = kind ? value : JSON.stringify(value, null, 2);
	return h("section", { class: `block ${kind}` }, h("h2", name), h("pre", { tabindex: "0" }, text));
}

/** What the worker of a failed attempt or step reported. */
export function exception({ attempt, type, traceback, attributes }, options = {}) {
	const told = Object.entries(attributes).map(([name, value]) => fact(name, JSON.stringify(value)));
	if (!told.length && !traceback) return null;
	return h(
		"details",
		{ key: `attempt${attempt}`, class: "exception", ...options },
		h("summary", attempt && `Attempt ${attempt}: `, type ?? "exception"),
		told.length > 0 && h("dl.facts", told),
		traceback && h("pre", { tabindex: "0" }, traceback),
	);
}

/** The modules that declare a limit, a queue or a schedule. */
export const ownersFact = ({ owners }) =>
	owners?.length > 0 && fact("Declared in", owners.join(", "));

/** The end of a dialog's text, if code declares what the dialog changes. */
export const declaredNote = ({ owners }) =>
	owners?.length ? ` It is declared in ${owners.join(", ")}: quorate apply undoes this.` : "";

export function fact(name, ...value) {
	return h("div", h("dt", name), h("dd", value));
}
