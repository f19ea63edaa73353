// One queue: its tasks, its workers, and the buttons that pause or empty it.

import { change, part, read, readAll } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { flowCharts, flowTiles, timeCharts } from "../figures.js";
import { counted, duration, number } from "../format.js";
import {
	actionButton,
	card,
	crumbs,
	declaredNote,
	fact,
	link,
	ownersFact,
	pausedTag,
	startWorker,
	titled,
} from "../parts.js";
import { marksOf, rangeChoice, rangeOf, readStatistics } from "../statistics.js";
import { isServed } from "../verdicts.js";
import { asked, entered, rated } from "./limits.js";
import { buttons } from "./queues.js";
import { statusTabs } from "./tasks.js";
import { usableSlots } from "./workers.js";

export const queue = {
	title: ({ path }) => `Queue ${path[1]}`,
	events: ({ path }) => ({ queue: path[1] }),

	async load({ path: [, name], query }) {
		const range = await rangeOf(query);
		const [one, { workers }, flow, runs] = await Promise.all([
			read(`queues/${part(name)}`),
			readAll("workers"),
			readStatistics("", { range, queue: name }),
			readStatistics("/types", { range, queue: name }),
		]);
		return { one, serving: workers.filter((worker) => isServed(one, [worker])), flow, runs };
	},

	view({ one, serving, flow, runs }, route) {
		const [waiting, filter, marks] = [one.depth.pending, { queue: one.name }, marksOf(runs?.types)];
		return [
			crumbs(link(["queues"], "Queues")),
			titled(
				[one.name, one.paused && pausedTag()],
				actionButton("Limit", () => limit(one), { queue: one.name }),
				buttons(one),
				flow && rangeChoice(flow.range, route),
			),
			h(
				"p.why",
				why(one, waiting, serving),
				one.wanted_slots > 0 && ` The queue could use ${counted(one.wanted_slots, "slot")} now.`,
			),
			waiting > 0 &&
				!serving.length &&
				one.wanted_slots !== 0 &&
				h("div.remedy", startWorker(one.name)),
			flowTiles([one], flow, { filter, slots: usableSlots(serving) }),
			statusTabs(filter, [one]),
			flow && runs && [flowCharts(flow, marks), timeCharts(runs, marks)],
			card(
				"Settings",
				null,
				h(
					"dl.facts.inside",
					fact("Served by", link(["workers"], counted(serving.length, "worker"), filter)),
					limited(one.settings),
					ownersFact(one),
				),
			),
		];
	},
};

/** The queue's limits, each with a label. */
function limited(settings) {
	const facts = {
		"Running at most": settings.max_concurrency,
		"Starts at most": settings.rate && rated(settings.rate),
		"Waiting at most": settings.max_length,
		Weight: settings.weight > 1 && settings.weight,
		"Running at most, per tenant": settings.tenant_concurrency,
		"Starts at most, per tenant": settings.tenant_rate && rated(settings.tenant_rate),
	};
	return Object.entries(facts).map(
		([name, value]) => value !== null && value !== false && fact(name, number(value)),
	);
}

const limit = ({ name, settings, owners }) =>
	ask({
		question: `Limit ${name}?`,
		detail: `It applies at once. Running tasks continue.${declaredNote({ owners })}`,
		fields: asked(settings.max_concurrency, settings.rate),
		run(values) {
			const { concurrency, rate } = entered(values, settings.rate);
			return change("PUT", `queues/${part(name)}`, {
				...settings,
				max_concurrency: concurrency,
				rate,
			});
		},
		done: `${name} is changed.`,
	});

function why(one, waiting, serving) {
	if (!waiting && one.depth.blocked && !one.paused) return "No task waits for a worker.";
	if (!waiting)
		return one.paused ? "It is paused, and no task waits in it." : "No task waits in it.";
	const oldest = `the oldest for ${duration(one.oldest_seconds)}`;
	const wait =
		waiting === 1
			? `1 task waits, for ${duration(one.oldest_seconds)}`
			: `${number(waiting)} tasks wait, ${oldest}`;
	if (one.paused) return `${wait}, because the queue is paused.`;
	if (one.wanted_slots === 0) return `${wait}. More workers would not help now.`;
	return serving.length ? `${wait}.` : `${wait}, because no worker serves this queue.`;
}
