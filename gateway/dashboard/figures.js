// The numbers and charts that the overview and the pages of queues, types and tenants share.

import { chart, spark } from "./chart.js";
import { h } from "./dom.js";
import { brief, compact, counted, duration, percent, rough, sum } from "./format.js";
import { icon } from "./icons.js";
import { none } from "./parts.js";
import { to } from "./route.js";
import { roundCount, roundSeconds } from "./scales.js";
import { perSecond, rangeName } from "./statistics.js";

/** Large numbers. Each is `{ name, value, note, href, values, colour }`; `values` is its trend. */
export const tiles = (...all) =>
	h(
		"ul.tiles",
		all
			.filter(Boolean)
			.map(({ name, value, note, href, values, colour }) =>
				h(
					"li",
					h(
						href ? "a" : "div",
						{ href, "data-row": Boolean(href) },
						h("span", name),
						h("b", value),
						h("small", note),
						values && spark(values, `${name} over time`, colour),
					),
				),
			),
	);

/** What waits and runs in `queues` now, and what has ended in the range of `flow`. */
export function flowTiles(queues, flow, { filter = {}, slots }) {
	const depth = (state, among = queues) => sum(among, (queue) => queue.depth[state]);
	const tasks = (status) => to(["tasks"], { ...filter, status });
	const paused = depth(
		"pending",
		queues.filter((queue) => queue.paused),
	);
	const [slowest] = queues
		.filter((queue) => queue.oldest_seconds && (filter.queue || !queue.paused))
		.sort((a, b) => b.oldest_seconds - a.oldest_seconds);
	const noWait = paused ? "outside paused queues" : "no task waits";
	const ended = (name, state, colour) => ({
		name,
		value: [compact(flow.totals[state]), flow.previous && trend(flow, state)],
		note: `in the last ${rangeName(flow.range)}`,
		href: tasks(state),
		values: perSecond(flow.steps[state], flow),
		colour,
	});
	return tiles(
		{
			name: "Waiting",
			value: compact(depth("pending")),
			note: paused ? `${compact(paused)} paused` : "due, but not started",
			href: tasks("pending"),
			values: flow.steps.waiting,
		},
		{
			name: "Running",
			value: compact(depth("processing")),
			note: `on ${counted(slots, "slot")}`,
			href: tasks("processing"),
			values: flow.steps.running,
			colour: "busy",
		},
		depth("retrying") > 0 && {
			name: "Retrying",
			value: compact(depth("retrying")),
			note: "in a backoff",
			href: tasks("retrying"),
		},
		depth("blocked") > 0 && {
			name: "Blocked",
			value: compact(depth("blocked")),
			note: "wait for steps",
			href: to(["workflows"], filter),
		},
		ended("Completed", "completed", "good"),
		{ ...ended("Failed permanently", "failed", "bad"), href: to(["failures"], filter) },
		{
			name: "Longest wait",
			value: rough(slowest?.oldest_seconds ?? 0),
			note: slowest ? `in the queue ${slowest.name}` : noWait,
			href: to(["tasks"], { queue: slowest?.name ?? filter.queue, status: "pending" }),
			values: flow.steps.oldest_seconds,
		},
	);
}

function trend({ totals, previous, range }, state) {
	const growth = totals[state] / previous[state] - 1;
	if (!Number.isFinite(growth) || Math.abs(growth) < 0.01) return null;
	const title = `${compact(previous[state])} in the ${rangeName(range)} before`;
	return h("span.trend", { title }, growth > 0 ? "+" : "−", percent(Math.abs(growth)));
}

const UNITS = Object.entries({ second: 1, minute: 60, hour: 3600 });

/**
 * The shortest `unit` of time in which the highest rate is at least 1, and a function that
 * converts counts to `rates` in that unit.
 */
function ratesOf(flow) {
	const { submitted, completed, failed_attempts: failed } = flow.steps;
	const all = [submitted, completed, failed].flatMap((counts) => perSecond(counts, flow));
	const most = Math.max(...all) || Infinity; // Without any task, the unit is the second.
	const [unit, seconds] = UNITS.find(([, length]) => most * length >= 1) ?? UNITS.at(-1);
	return { unit, rates: (counts) => perSecond(counts, flow).map((rate) => rate && rate * seconds) };
}

export function flowCharts(flow, marks) {
	const common = { period: flow, marks, format: compact };
	const { unit, rates } = ratesOf(flow);
	const rate = (name) => rates(flow.steps[name]);
	return h(
		"div.pair",
		chart({
			...common,
			title: `Tasks per ${unit}`,
			lines: [
				{ name: "submitted", colour: "quiet", isDashed: true, values: rate("submitted") },
				{ name: "completed", colour: "good", values: rate("completed") },
				{ name: "failed attempts", colour: "bad", values: rate("failed_attempts") },
			],
		}),
		chart({
			...common,
			title: "Waiting and running",
			round: roundCount,
			lines: [
				{ name: "waiting", colour: "accent", values: flow.steps.waiting },
				{ name: "running", colour: "busy", values: flow.steps.running },
			],
		}),
	);
}

const COLOURS = ["accent", "good", "warn", "busy", "quiet"];

/** The busiest queues side by side. */
export function queueCharts(flow) {
	const { unit, rates } = ratesOf(flow);
	const busiest = flow.queues
		.slice(0, COLOURS.length)
		.sort((a, b) => a.queue.localeCompare(b.queue));
	const of = (title, valuesOf, round) => {
		const lines = busiest.map(({ queue, steps }, at) => ({
			name: brief(queue, 24),
			colour: COLOURS[at],
			isPlain: true,
			values: valuesOf(steps),
		}));
		return chart({ title, lines, period: flow, marks: [], format: compact, round });
	};
	return (
		busiest.length > 0 &&
		h(
			"div.pair",
			of("Waiting tasks", (steps) => steps.waiting, roundCount),
			of(`Completed per ${unit}`, (steps) => rates(steps.completed)),
		)
	);
}

/** How long the runs took, and how long their tasks had waited. */
export function timeCharts(period, marks) {
	const of = (title, part, colour) => {
		const values = (name) => period.steps.map((step) => step?.[part]?.[name] ?? null);
		const lines = [
			{ name: "median", colour, values: values("median_seconds") },
			{ name: "95th percentile", colour, isDashed: true, values: values("p95_seconds") },
		];
		return chart({ title, lines, period, marks, format: duration, round: roundSeconds });
	};
	return h("div.pair", of("Run time", "run", "busy"), of("Wait before a run", "wait", "accent"));
}

export const failureRate = ({ failure_rate: rate }) =>
	rate
		? h("span", { class: rate >= 0.1 ? "bad" : "" }, percent(rate))
		: none(rate === 0 ? percent(0) : "–");

/** Whether a type runs worse with its newest version of the code than with the one before. */
export function changeTag({ change }) {
	if (!change) return null;
	const { verdict, run_median_ratio: median, run_p95_ratio: p95 } = change;
	const times = (ratio) => `${compact(ratio)}×`;
	const [colour, sign, text] =
		{
			failing: ["bad", "up", "fails more"],
			slower: ["warn", "up", `${times(median > 1.2 ? median : p95)} slower`],
		}[verdict] ?? [];
	const [now, before] = [change.code_version, change.previous_version].map(
		(name) => name ?? "no version",
	);
	const title = `${now} compared with ${before}`;
	return (
		text &&
		h(
			"span",
			{ class: `tag ${colour}`, title },
			icon(sign),
			text,
			h("span.since", ` in ${brief(now, 12)}`),
		)
	);
}
