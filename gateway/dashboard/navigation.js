// The menu: which pages there are, in which order, and the keys that lead to them.

import { h } from "./dom.js";
import { may, SOME } from "./grants.js";
import { icon } from "./icons.js";
import { tabs } from "./parts.js";
import { to } from "./route.js";

const readsAll = () => may("read");
const readsOr = (role) => () => may("read", SOME) || may(role, SOME);

// A page with `under` is a tab of that page, and has no entry in the menu. One with `isAllowed`
// is offered only to some users.
export const PAGES = [
	{ name: "Overview", path: "", key: "o", sign: "overview" },
	{ name: "Tasks", path: "tasks", key: "t" },
	{ name: "Workflows", path: "workflows", key: "b" },
	{ name: "Task types", path: "types", key: "y" },
	{ name: "Tenants", path: "tenants", key: "e" },
	{ name: "Failures", path: "failures", key: "f", sign: "warning" },
	{ name: "Queues", path: "queues", key: "q", begins: "Flow" },
	{ name: "Limits", path: "limits", key: "i" },
	{ name: "Schedules", path: "schedules", key: "s" },
	{ name: "Workers", path: "workers", key: "w", begins: "System" },
	{ name: "Store", path: "store", key: "k", tab: "Keys", isAllowed: readsOr("store") },
	{ name: "Topics", path: "topics", key: "m", under: "store", isAllowed: readsOr("topics") },
	{ name: "Cluster", path: "cluster", key: "c", tab: "Nodes" },
	{ name: "Maintenance", path: "maintenance", key: "h", under: "cluster" },
	{ name: "Audit trail", path: "audit", key: "a", under: "cluster", isAllowed: readsAll },
	{ name: "Raft log", path: "log", key: "l", under: "cluster", isAllowed: readsAll },
	{ name: "Experiments", path: "chaos", key: "x", under: "cluster", isAllowed: readsOr("admin") },
];

const offered = () => PAGES.filter(({ isAllowed }) => isAllowed?.() ?? true);
const sectionOf = (here) => PAGES.find(({ path }) => path === here)?.under ?? here;

export const menu = (here) =>
	h(
		"nav",
		{ "aria-label": "Pages" },
		offered()
			.filter(({ under }) => !under)
			.map(({ name, path, sign, begins }) => [
				begins && h("p", begins),
				h(
					"a",
					{ href: to([path]), "aria-current": path === sectionOf(here) && "page" },
					icon(sign ?? path),
					name,
				),
			]),
	);

/** The tabs of the pages that share an entry of the menu with this one. */
export const siblings = (here) =>
	tabs(
		"Views",
		offered()
			.filter(({ path }) => sectionOf(path) === sectionOf(here))
			.map(({ name, path, tab }) => [tab ?? name, to([path]), path === here]),
	);
