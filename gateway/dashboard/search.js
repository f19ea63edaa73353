// The search field. It opens what has this id or name, or else searches the data of all tasks.

import { read, readAll } from "./api.js";
import { waiting } from "./ask.js";
import { h } from "./dom.js";
import { hiddenContent, may, metaFilters, SOME } from "./grants.js";
import { icon } from "./icons.js";
import { go } from "./route.js";

export const searchField = () =>
	h(
		"form",
		{ role: "search", onsubmit: search },
		icon("search"),
		h("input", {
			id: "search",
			type: "search",
			placeholder: hint(),
			"aria-label": "Search",
			autocomplete: "off",
		}),
		h("kbd", { "aria-hidden": "true" }, "/"),
	);

function hint() {
	if (may("read", SOME)) return "Id, name or text";
	return metaFilters().length ? "Id, name or meta" : "Id or name";
}

async function search(event) {
	event.preventDefault();
	const field = document.getElementById("search");
	const text = field.value.trim();
	if (!text) return;
	field.value = "";
	field.blur();
	go(...(await waiting("Searching…", () => destination(text))));
}

/** The filter for `order_id=4711`, or for `"order_id":4711` as a row shows it; otherwise null. */
export function argumentIn(text) {
	const [, name, value] =
		/^([\p{L}_][\p{L}\d_.-]*) ?= ?([^=].*)$/u.exec(text) ??
		/^\{?"([^"]+)": ?("(?:[^"\\]|\\.)+"|[\w.+-]+)[,}]?$/.exec(text) ??
		[];
	if (!name) return null;
	try {
		return { [`arguments.${name}`]: /^".+"$/.test(value) ? JSON.parse(value) : value };
	} catch {
		return { [`arguments.${name}`]: value };
	}
}

/** The page for `text`, as the arguments of `go`. The first kind of name that matches wins. */
async function destination(text) {
	const argument = may("read", SOME) && argumentIn(text);
	if (argument) return [["tasks"], argument];
	const readList = (name, query) =>
		(query ? read(name, query) : readAll(name)).then(
			(page) => page[name],
			() => [],
		);
	const workers = await readList("workers");
	const worker = workers.find(({ id, name }) => id === text || name === text);
	if (worker) return [["workers", worker.id]];
	if (/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i.test(text)) return [["tasks", text]];
	if ((await readList("queues")).some(({ name }) => name === text)) return [["queues", text]];
	if (workers.some(({ types }) => types.includes(text))) return [["types", text]];
	if ((await readList("tasks", { tenant: text, limit: 1 })).length) return [["tenants", text]];
	if (!hiddenContent()) return [["tasks"], { text }];
	// A text search would miss hidden content, so first try the filters that a monitor may use.
	const filters = [...metaFilters(), "type"].map((name) => ({ [name]: text }));
	const matches = await Promise.all(
		filters.map((filter) => readList("tasks", { ...filter, limit: 1 })),
	);
	return [
		["tasks"],
		filters.find((_, at) => matches[at].length) ?? (may("read", SOME) ? { text } : filters[0]),
	];
}
