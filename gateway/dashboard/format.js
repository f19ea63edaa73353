// Numbers, sums, durations and times for display, and the node's clock, by which ages are measured.
// Times are local; their tooltips show UTC and the age.

import { h } from "./dom.js";

// The statuses that all pages call by another word than the API does.
export const WORDS = { pending: "waiting", processing: "running" };

const UNITS = [
	[86400, "day"],
	[3600, "h"],
	[60, "min"],
	[1, "s"],
];

/** Format an integer with commas. `Intl` can do this too, but is slow to load. */
export const number = (value) => String(value).replace(/\B(?=(\d{3})+$)/g, ",");

export const sum = (items, of) => items.reduce((total, item) => total + of(item), 0);

/** A number with few digits: `0.42`, `1,234`, `12.3K`. */
export function compact(value) {
	if (value < 10) return String(Number(value.toPrecision(2)));
	if (value < 10_000) return number(Math.round(value));
	return value.toLocaleString("en", { notation: "compact", maximumFractionDigits: 1 });
}

export const counted = (count, what, many = `${what}s`) =>
	`${number(count)} ${count === 1 ? what : many}`;

/** Join a number and its unit with a non-breaking space. */
const amount = (count, unit) => `${count}\u00a0${unit}`;

/** A fraction as `0.4 %` or `62 %`. */
export const percent = (fraction) => amount(compact(100 * fraction), "%");

/** A duration with up to two units: `1.1 ms`, `1.4 s`, `3 min 5 s`, `2 days`. */
export const duration = (seconds) => amounts(seconds).join(" ");

/** A duration with its largest unit only: `40 min`, `3 days`. */
export const rough = (seconds) => amounts(seconds)[0];

function amounts(seconds) {
	if (seconds <= 0) return [amount(0, "s")];
	// Each limit is just below a round number, where rounding would reach the next format.
	if (seconds < 0.00995) return [amount(Math.round(seconds * 10_000) / 10, "ms")];
	if (seconds < 0.9995) return [amount(Math.round(seconds * 1000), "ms")];
	if (seconds < 9.95) return [amount(Math.round(seconds * 10) / 10, "s")];
	let rest = Math.round(seconds);
	const parts = [];
	for (const [size, unit] of UNITS) {
		const whole = Math.floor(rest / size);
		rest -= whole * size;
		if (whole) parts.push(amount(whole, unit === "day" && whole > 1 ? "days" : unit));
		else if (parts.length) break; // Only adjacent units are shown: never `1 h 5 s`.
		const isManyDays = unit === "day" && whole > 2;
		if (parts.length === 2 || isManyDays) break;
	}
	return parts;
}

export function bytes(count) {
	const units = ["B", "KiB", "MiB", "GiB", "TiB"];
	let [value, unit] = [count, 0];
	while (value >= 1024 && unit < units.length - 1) [value, unit] = [value / 1024, unit + 1];
	return amount(value < 10 && unit ? value.toFixed(1) : Math.round(value), units[unit]);
}

/** Format a relative time, such as `now`, `5 s ago` or `in 3 min`. */
export function relative(seconds) {
	if (Math.abs(seconds) < 1) return "now";
	const text = rough(Math.round(Math.abs(seconds)));
	return seconds > 0 ? `${text} ago` : `in ${text}`;
}

const clock = { errorMs: 0 };

/** Record how far the browser's clock is from the node's. `sent` is accurate only to a second. */
export function compareClock(sent) {
	const error = Date.now() - Date.parse(sent);
	clock.errorMs = Math.abs(error) > 3000 ? error : 0;
}

/** The seconds since a time, by the clock of the node. */
export const since = (timestamp) => (Date.now() - clock.errorMs - Date.parse(timestamp)) / 1000;

/** The time this many seconds ago, by the clock of the node. */
export const ago = (seconds) => new Date(Date.now() - clock.errorMs - seconds * 1000).toISOString();

/** Format a time as `09:20:01`, adding the date unless it is today. Defaults to local time. */
export function local(date, timeZone) {
	const [day, timeOfDay] = dayAndClock(date, timeZone);
	const [today] = dayAndClock(new Date(), timeZone);
	const thisYear = today.slice(-" 2026".length); // It is left out.
	return day === today ? timeOfDay : `${day.replace(thisYear, "")} ${timeOfDay}`;
}

/** Format the date and the time separately: `["21 Dec 2026", "09:20:01"]`. */
const dayAndClock = (date, timeZone) =>
	timeZone
		? date
				.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium", timeZone })
				.split(", ")
		: [date.toDateString().replace(/^\w+ (\w+) 0?(\d+)/, "$2 $1"), date.toTimeString().slice(0, 8)];

/** A `<time>` element that shows `text`. Its tooltip shows `other` and the time in UTC. */
function stamp(timestamp, text, other) {
	const title = `${other}, ${timestamp.replace("T", " ").replace("Z", " UTC")}`;
	return h("time", { datetime: timestamp, title }, text);
}

/** Show a timestamp in local time, or a dash if it is null. */
export const time = (timestamp) =>
	timestamp ? stamp(timestamp, local(new Date(timestamp)), relative(since(timestamp))) : "–";

/** Show how long ago a timestamp was, or a dash if it is null. */
export const age = (timestamp) =>
	timestamp ? stamp(timestamp, relative(since(timestamp)), local(new Date(timestamp))) : "–";

/** A due time of a schedule, in local time. The tooltip has the time in the schedule's zone. */
export function moment(timestamp, { timezone }) {
	const date = new Date(timestamp);
	let there = "";
	try {
		there = `, at ${local(date, timezone)} in ${timezone}`;
	} catch {
		/* Nodes know some time zones that browsers do not. */
	}
	return stamp(timestamp, local(date).replace(/:00$/, ""), relative(since(timestamp)) + there);
}

/** Any JSON value on one line, cut after `most` characters. */
export function brief(value, most = 80) {
	const text = typeof value === "string" ? value : (JSON.stringify(value) ?? "");
	const line = text.slice(0, most * 4).replace(/\s+/g, " ");
	return line.length > most ? `${line.slice(0, most)}…` : line;
}

export const shortId = (id) => (id && id.length === 36 ? `${id.slice(0, 8)}…${id.slice(-4)}` : id);

/** `text` with a capital letter and a full stop. */
export const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}.`;
