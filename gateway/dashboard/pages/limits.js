// All limits: how much of each is used, and the buttons that change them.

import { change, part, read } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { duration, number } from "../format.js";
import {
	actionButton,
	declaredNote,
	empty,
	link,
	nextPage,
	p,
	request,
	rowButton,
	table,
	taskLink,
	titled,
} from "../parts.js";
import { unknownLimit } from "../verdicts.js";

const COLUMNS = {
	Limit: "grow",
	"In use": "n",
	Rate: "n",
	"": "actions",
};
// What the user may enter in a dialog that changes limits.
const AT_ONCE = "Maximum running at once (empty: no limit)";
const STARTS = "Maximum rate, as starts/seconds (empty: no limit)";

export const limits = {
	title: () => "Limits",
	events: () => ({}),
	load: ({ query }) => read("limits", { cursor: query.cursor }),

	view({ limits: listed, next, unknown }) {
		return [
			h("p.crumbs", link(["queues"], "Queues")),
			titled("Limits", actionButton("New limit", create)),
			unknown.map((use) =>
				h("p.why.warn", `! ${unknownLimit(use)} Latest: `, taskLink(use.task_id)),
			),
			listed.length
				? table(
						"Limits",
						COLUMNS,
						listed.map((one) => ({ key: one.name, cells: cells(one) })),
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

const cells = (one) => [
	[one.name, one.owners.map((owner) => h("span.tag.wide", { title: "Declared in" }, owner))],
	used(one),
	one.rate ? [rated(one.rate), one.per && ` for each ${one.per}`] : "–",
	[
		rowButton("Change", one.name, () => set(one.name, one)),
		rowButton("Delete", one.name, () => remove(one)),
	],
];

function used({ in_use: count, concurrency: most, per }) {
	if (most === null) return number(count);
	if (per) return `${number(count)}, at most ${number(most)} for each ${per}`;
	return [`${number(count)} of ${number(most)}`, count >= most && h("span.warn", " ! used up")];
}

/** Format a rate limit, such as `10 in 1 min`. */
export const rated = ({ count, seconds, burst }) =>
	`${number(count)} in ${duration(seconds)}${burst > 1 ? `, ${number(burst)} at once` : ""}`;

const written = (rate) => (rate ? `${rate.count}/${rate.seconds}` : "");

/** The dialog fields for the concurrency and the rate. */
export const asked = (concurrency, rate) => [
	["concurrency", AT_ONCE, "5", false, concurrency],
	["rate", STARTS, "10/60", false, written(rate)],
];

/** Convert the values of the dialog fields to the body of a request. */
export function entered({ concurrency, rate }, before) {
	const [count, seconds] = rate.split("/").map(Number);
	return {
		concurrency: concurrency ? Number(concurrency) : null,
		rate: rate ? { ...before, count, seconds } : null,
	};
}

const set = (name, { concurrency, rate, per, owners }) =>
	ask({
		question: `Change ${name}?`,
		detail: `The limit applies at once. Running tasks go on.${declaredNote({ owners })}`,
		fields: asked(concurrency, rate),
		run: (values) => put(name, { ...entered(values, rate), per }),
		done: `${name} is changed.`,
	});

const create = () =>
	ask({
		question: "Create a limit?",
		detail: "The limit applies to the tasks that name it.",
		fields: [["name", "Name", "openai"], ...asked()],
		run: ({ name, ...values }) => put(name, entered(values)),
		done: "The limit is created.",
	});

const put = (name, settings) => change("PUT", `limits/${part(name)}`, settings);

const remove = ({ name, owners }) =>
	ask({
		question: `Delete ${name}?`,
		detail: `Tasks that name it will run without a limit.${declaredNote({ owners })}`,
		isDangerous: true,
		run: () => change("DELETE", `limits/${part(name)}`),
		done: `${name} is deleted.`,
	});
