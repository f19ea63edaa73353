// Keyboard shortcuts. Every action is also available as a link or a button.

import { open } from "./ask.js";
import { h } from "./dom.js";
import { PAGES } from "./navigation.js";
import { go } from "./route.js";

const HELP = [
	["/", "search"],
	["j k", "next row, previous row"],
	["Enter", "open the row"],
	["x", "select the row"],
	["← →", "read the values of a chart"],
	["n p", "next page, previous page of a list"],
	...PAGES.map(({ name, key }) => [`g ${key}`, name]),
	["Esc", "leave a field, close a dialog"],
	["?", "this help"],
];

let isGoing = false; // True after the key `g`.

export function listen() {
	document.addEventListener("keydown", (event) => {
		if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
		if (event.target.matches("input:not([type=checkbox]), select, textarea")) {
			if (event.key === "Escape") event.target.blur();
			return;
		}
		const page = isGoing && PAGES.find(({ key }) => key === event.key);
		isGoing = event.key === "g";
		const run = page ? () => go([page.path]) : KEYS[event.key];
		if (!run) return;
		event.preventDefault();
		run();
	});
}

const KEYS = {
	"/": () => document.getElementById("search").select(),
	"?": help,
	g: () => {},
	j: () => move(1),
	k: () => move(-1),
	x: () => document.activeElement.closest("tr")?.querySelector("[type=checkbox]")?.click(),
	n: () => document.querySelector("[data-next]")?.click(),
	p: () => document.querySelector("[data-previous]")?.click(),
};

function move(step) {
	const rows = [...document.querySelectorAll("#main [data-row]")].filter((row) => row.offsetParent);
	const at = rows.findIndex((row) =>
		row.closest("tr, li, article")?.contains(document.activeElement),
	);
	const next = at < 0 ? rows[step > 0 ? 0 : rows.length - 1] : rows[at + step];
	next?.focus();
	next?.scrollIntoView({ block: "nearest" });
}

export function help() {
	open("help", [
		h("h2", "Keyboard"),
		h(
			"dl",
			HELP.map(([keys, does]) => [
				h(
					"dt",
					keys.split(" ").map((key) => h("kbd", key)),
				),
				h("dd", does),
			]),
		),
		h("form", { method: "dialog" }, h("button.main", { autofocus: true }, "Close")),
	]);
}
