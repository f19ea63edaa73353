// What the runs of a task have emitted and logged: two parts of the task's page.

import { read } from "../api.js";
import { h } from "../dom.js";
import { counted } from "../format.js";

const VALUES_MAX = 5_000; // The page shows only the newest values.
const PAGES_MAX = 100; // For each refresh, because a busy task always has more.
const LEVELS = new Map([
	["debug", "quiet"],
	["warning", "warn"],
	["error", "bad"],
	["critical", "bad"],
]);
const NONE = { values: [], earlier: 0, next: null };
// The role `monitor` may not read output and logs.
const isHidden = (error) => error.code === "forbidden";

/** Read the values that follow those in `before`. `earlier` counts the ones that are left out. */
export async function loadOutput(id, before = NONE) {
	let output = before;
	for (let pages = 0; pages < PAGES_MAX; pages++) {
		const page = await pageAfter(id, output.next);
		const kept = page.restarted ? NONE : output;
		// `missed` counts values that the node no longer has. Those before that gap are dropped too.
		const all = [...kept.values, ...page.items.map((item) => item.value)];
		const values = page.missed ? [] : all.slice(-VALUES_MAX);
		const earlier = kept.earlier + all.length - values.length + (page.missed ?? 0);
		output = { values, earlier, next: page.next };
		if (!page.items.length && !page.missed) break;
	}
	return output;
}

async function pageAfter(id, cursor) {
	try {
		return await read(`tasks/${id}/output`, { cursor });
	} catch (error) {
		if (isHidden(error)) return { items: [], next: null };
		if (error.code !== "output_gone") throw error;
		return { ...error.fields, items: [], next: error.fields.oldest };
	}
}

export const loadLogs = (id) =>
	read(`tasks/${id}/logs`).catch((error) => {
		if (isHidden(error)) return { lines: [], dropped: 0 };
		throw error;
	});

/** Strings are joined, as the pieces of a text. Any other value gets a line of its own. */
export function outputPart({ values, earlier }, isLive) {
	let text = "";
	for (const value of values)
		if (typeof value === "string") text += value;
		else text += `${text && !text.endsWith("\n") ? "\n" : ""}${JSON.stringify(value)}\n`;
	return tail(
		"Output",
		isLive,
		text,
		earlier > 0 && counted(earlier, "earlier value is", "earlier values are"),
	);
}

export function logsPart({ lines, dropped }, isLive) {
	const hasRetries = lines.some((line) => line.run > 1);
	const text = lines.map(({ time, attempt, run, level, logger, message }, at) => {
		const title = `Attempt ${attempt}${run === attempt ? "" : `, run ${run}`}\n`;
		const heading = hasRetries && run !== lines[at - 1]?.run ? title : "";
		const clock = new Date(time).toLocaleTimeString([], { hour12: false });
		return [
			heading && h("b", heading),
			h("span.quiet", clock),
			h("span", { class: LEVELS.get(level) ?? "busy" }, ` ${level.toUpperCase()} `),
			h("span.quiet", logger),
			` ${message}\n`,
		];
	});
	return tail(
		"Logs",
		isLive,
		text,
		dropped > 0 && counted(dropped, "earlier line is", "earlier lines are"),
	);
}

/** A box that stays scrolled to the end of its text while that grows. */
function tail(title, isLive, text, leftOut) {
	if (!text.length && !leftOut) return null;
	return h(
		"section",
		{ key: title, class: "card block tail" },
		h(
			"header",
			h("h2", title),
			h("div", leftOut && `${leftOut} not shown.`, isLive && h("span.tag.busy", "live")),
		),
		h("pre", { tabindex: "0" }, h("span", text)),
	);
}
