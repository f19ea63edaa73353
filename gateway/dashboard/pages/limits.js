// All limits: how much of each is used, and the buttons that change them.

import { change, part, read } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { brief, counted, duration, number, since } from "../format.js";
import {
	actionButton,
	callout,
	declaredNote,
	empty,
	gauge,
	nextPage,
	none,
	p,
	request,
	rowButton,
	rowLink,
	table,
	taskLink,
	titled,
} from "../parts.js";
import { to } from "../route.js";

const COLUMNS = {
	Limit: "grow lead",
	Waiting: "n",
	"In use": "tight",
	Rate: "tight",
	"": "actions",
};
const NAMED = 3; // The most paused tenants to name in a row.
// What the user may enter in a dialog that changes limits.
const AT_ONCE = "Maximum running at once (empty: no limit)";
const STARTS = "Maximum rate, such as 10/minute or 5/30s (empty: no limit)";
const RATE = /^(\d{1,15}) ?\/ ?(\d+(?:\.\d+)?)? ?([a-z]*)$/;
const UNIT_SECONDS = {
	s: 1,
	second: 1,
	m: 60,
	minute: 60,
	h: 3600,
	hour: 3600,
	d: 86400,
	day: 86400,
};

export const limits = {
	title: () => "Limits",
	events: () => ({}),
	load: ({ query }) => read("limits", { cursor: query.cursor }),

	view({ limits: rows, next, unknown }) {
		return [
			titled("Limits", actionButton("New limit", create, { class: "main" })),
			unknown.map((use) =>
				callout("warn", [`${unknownLimit(use)} Latest: `, taskLink(use.task_id)]),
			),
			rows.length
				? table(
						"Limits",
						COLUMNS,
						rows.map((limit) => ({ key: limit.name, cells: cells(limit) })),
					)
				: empty(
						"There are no limits",
						p("With this limit, at most ten tasks that name it start in a minute:"),
						request("limits/openai", '{"rate": {"count": 10, "seconds": 60}}', "-X PUT "),
					),
			next && h("p.pages", nextPage(["limits"], { cursor: next }, "Next page →")),
		];
	},
};

const unknownLimit = ({ name, type }) =>
	`Tasks of the type ${brief(type, 40)} wait for the limit ${brief(name, 40)}, which does not exist. Create it with quorate apply.`;

const cells = (limit) => [
	[
		rowLink(["tasks"], limit.name, { needs_limit: limit.name }),
		limit.owners.length > 0 && h("div.detail", `declared in ${limit.owners.join(", ")}`),
		limit.pauses > 0 && paused(limit),
	],
	limit.waiting
		? h(
				"a.tag.accent",
				{ href: to(["tasks"], { needs_limit: limit.name, status: "pending" }) },
				counted(limit.waiting, "task"),
			)
		: none(limit.waiting),
	used(limit),
	limit.rate
		? [describeRate(limit.rate), limit.per && h("div.detail", `for each ${limit.per}`)]
		: none(),
	[
		limit.pauses > 0 && rowButton("Resume", limit.name, () => resume(limit.name)),
		rowButton("Change", limit.name, () => set(limit.name, limit)),
		rowButton("Delete", limit.name, () => remove(limit)),
	],
];

function paused({ per, pauses, paused_until: until, paused_tenants: tenants }) {
	const left = (end) => `for ${duration(Math.max(0, -since(end)))} more`;
	if (!per) return h("div.warn", `paused ${left(until)}`);
	const named = Object.entries(tenants).map(([name, end]) => `${name} ${left(end)}`);
	const some = named.slice(0, NAMED).join(", ");
	const which = some && `: ${some}${pauses > NAMED ? ", …" : ""}`;
	return h("div.warn", `paused for ${counted(pauses, "tenant", "tenants")}${which}`);
}

function used({ in_use: count, concurrency: most, per }) {
	if (most === null) return number(count);
	if (per) return [number(count), h("div.detail", `at most ${number(most)} for each ${per}`)];
	return [gauge(most, [count, "busy"]), `${number(count)} of ${number(most)}`];
}

/** Format a rate limit, such as `10 in 1 min`. */
export const describeRate = ({ count, seconds, burst }) =>
	`${number(count)} in ${duration(seconds)}${burst > 1 ? `, ${number(burst)} at once` : ""}`;

const formatRate = (rate) => (rate ? `${rate.count}/${rate.seconds}s` : "");

/** The dialog fields for the concurrency and the rate. */
export const limitFields = (concurrency, rate) => [
	{
		name: "concurrency",
		label: AT_ONCE,
		example: "5",
		required: false,
		value: concurrency,
		mistakeIn: validator(wholeIn, "a whole number, such as 1000"),
	},
	{
		name: "rate",
		label: STARTS,
		example: "10/minute",
		required: false,
		value: formatRate(rate),
		mistakeIn: validator(rateIn, "a rate, such as 10/minute"),
	},
];

const validator = (convert, what) => (text) =>
	!text.trim() || convert(text) !== null ? "" : `Write ${what}.`;

const wholeIn = (text) => (/^\s*\d{1,15}\s*$/.test(text) ? Number(text) : null);

/** Parse `10/minute`, `5/30s` or `5/30` (seconds) as `{ count, seconds }`. Null if it is invalid. */
function rateIn(text) {
	const [, count, times, unit] = RATE.exec(text.trim().toLowerCase()) ?? [];
	const singular = unit?.replace(/(?<=..)s$/, ""); // `s` and `ms` are no plurals.
	const seconds = unit ? (times ?? 1) * UNIT_SECONDS[singular] : Number(times);
	return seconds > 0 ? { count: Number(count), seconds } : null;
}

/** Convert the dialog's values to a request's body. The rate `before` keeps its `burst`. */
export function parseLimitFields({ concurrency, rate }, before) {
	return {
		concurrency: wholeIn(concurrency),
		rate: rateIn(rate) && { ...before, ...rateIn(rate) },
	};
}

const set = (name, { concurrency, rate, per, owners }) =>
	ask({
		question: `Change ${name}?`,
		detail: `The limit applies at once. Running tasks continue.${declaredNote({ owners })}`,
		fields: limitFields(concurrency, rate),
		run: (values) => put(name, { ...parseLimitFields(values, rate), per }),
		done: `${name} is changed.`,
	});

const create = () =>
	ask({
		question: "Create a limit?",
		detail: "The limit applies to the tasks that name it.",
		fields: [{ name: "name", label: "Name", example: "openai" }, ...limitFields()],
		run: ({ name, ...values }) => put(name, parseLimitFields(values)),
		done: "The limit is created.",
	});

const put = (name, settings) => change("PUT", `limits/${part(name)}`, settings);

const resume = (name) =>
	ask({
		question: `Resume ${name}?`,
		detail: "A handler has paused it. Its waiting tasks will start at once.",
		run: () => change("POST", `limits/${part(name)}/resume`),
		done: `${name} is resumed.`,
	});

const remove = ({ name, owners }) =>
	ask({
		question: `Delete ${name}?`,
		detail: `This is refused while unfinished tasks name it. New tasks that name it will wait.${declaredNote({ owners })}`,
		isDangerous: true,
		run: () => change("DELETE", `limits/${part(name)}`),
		done: `${name} is deleted.`,
	});
