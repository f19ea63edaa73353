// One queue: its tasks, its workers, and the buttons that pause or empty it.

import { change, part, read, readAll, SEARCH_MS } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { flowCharts, flowTiles, timeCharts } from "../figures.js";
import { brief, counted, duration, number, percent, rough } from "../format.js";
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
	table,
	titled,
} from "../parts.js";
import { marksOf, rangeChoice, rangeOf, readStatistics } from "../statistics.js";
import { isServed } from "../verdicts.js";
import { describeRate, limitFields, parseLimitFields } from "./limits.js";
import { buttons } from "./queues.js";
import { statusTabs } from "./tasks.js";
import { usableSlots } from "./workers.js";

export const queuePage = {
	title: ({ path }) => `Queue ${path[1]}`,
	events: ({ path }) => ({ queue: path[1] }),

	pauseMax: 30_000, // The node examines all pending tasks of the queue.

	async load({ path: [, name], query }) {
		const range = await rangeOf(query);
		const [queue, { workers }, flow, runs, waits] = await Promise.all([
			read(`queues/${part(name)}`),
			readAll("workers"),
			readStatistics("", { range, queue: name }),
			readStatistics("/types", { range, queue: name }),
			read("statistics/waiting", { queue: name }, SEARCH_MS),
		]);
		return {
			queue,
			serving: workers.filter((worker) => isServed(queue, [worker])),
			flow,
			runs,
			waits,
		};
	},

	view({ queue, serving, flow, runs, waits }, route) {
		const [filter, marks] = [{ queue: queue.name }, marksOf(runs.types)];
		const has = (...reasons) => waits.reasons.some(({ reason }) => reasons.includes(reason));
		const lacksSlots =
			has("slot", "free_worker", "other_worker") || (has("worker") && !serving.length);
		return [
			crumbs(link(["queues"], "Queues")),
			titled(
				[queue.name, queue.paused && pausedTag()],
				actionButton("Limit", () => limit(queue), { queue: queue.name }),
				buttons(queue, { hasPurge: true }),
				rangeChoice(flow.range, route),
			),
			h(
				"p.why",
				why(queue, queue.depth.pending),
				lacksSlots &&
					queue.wanted_slots > 0 &&
					` The queue could use ${counted(queue.wanted_slots, "slot")} now.`,
			),
			has("worker") && queue.wanted_slots !== 0 && h("div.remedy", startWorker(queue.name)),
			waits.count > 0 && h("div.pair", reasonsOf(waits), tenantsOf(waits, filter)),
			flowTiles([queue], flow, { filter, slots: usableSlots(serving) }),
			statusTabs(filter, [queue]),
			flowCharts(flow, marks),
			timeCharts(runs, marks),
			card(
				"Settings",
				null,
				h(
					"dl.facts.inside",
					fact("Served by", link(["workers"], counted(serving.length, "worker"), filter)),
					limitFacts(queue.settings),
					ownersFact(queue),
				),
			),
		];
	},
};

/** The queue's limits, each with a label. */
function limitFacts(settings) {
	const facts = {
		"Running at most": settings.max_concurrency,
		"Starts at most": settings.rate && describeRate(settings.rate),
		"Waiting at most": settings.max_length,
		Weight: settings.weight > 1 && settings.weight,
		"Running at most, per tenant": settings.tenant_concurrency,
		"Starts at most, per tenant": settings.tenant_rate && describeRate(settings.tenant_rate),
	};
	return Object.entries(facts).map(
		([name, value]) => value !== null && value !== false && fact(name, number(value)),
	);
}

const limit = ({ name, settings, owners }) =>
	ask({
		question: `Limit ${name}?`,
		detail: `It applies at once. Running tasks continue.${declaredNote({ owners })}`,
		fields: limitFields(settings.max_concurrency, settings.rate),
		async run(values) {
			const { concurrency, rate } = parseLimitFields(values, settings.rate);
			// The other settings may have changed while the dialog was open.
			const current = await read(`queues/${part(name)}`);
			return change("PUT", `queues/${part(name)}`, {
				...current.settings,
				max_concurrency: concurrency,
				rate,
			});
		},
		done: `${name} is changed.`,
	});

function reasonsOf({ reasons, reason_count: count }) {
	const rows = reasons.map((wait) => ({
		key: wait.reason,
		cells: [
			[
				link(["tasks", wait.task_id], brief(wait.detail, 200)),
				h(
					"div.detail",
					wait.types.map(({ name, count: n }) => `${name}: ${number(n)}`).join(", "),
					wait.type_count > wait.types.length && ", …",
				),
			],
			number(wait.count),
			rough(wait.oldest_seconds),
		],
	}));
	const columns = { Reason: "grow lead", Tasks: "n", Oldest: "n" };
	return card("Why they wait", largest(reasons, count), table("Reasons", columns, rows));
}

function tenantsOf({ tenants, tenant_count: count, count: all }, filter) {
	const rows = tenants.map(({ tenant, count: tasks, oldest_seconds: oldest }) => ({
		key: tenant,
		cells: [
			link(["tasks"], tenant, { ...filter, tenant, status: "pending" }),
			number(tasks),
			percent(tasks / all),
			rough(oldest),
		],
	}));
	const columns = { Tenant: "grow lead", Tasks: "n", Share: "n", Oldest: "n" };
	return (
		count > 0 &&
		card("Whose they are", largest(tenants, count), table("Waiting tenants", columns, rows))
	);
}

const largest = ({ length }, count) =>
	count > length && `the largest ${length} of ${number(count)}`;

function why(queue, waiting) {
	if (!waiting && queue.depth.blocked && !queue.paused) return "No task waits for a worker.";
	if (!waiting)
		return queue.paused ? "It is paused, and no task waits in it." : "No task waits in it.";
	const oldest = `the oldest for ${duration(queue.oldest_seconds)}`;
	const wait =
		waiting === 1
			? `1 task waits, for ${duration(queue.oldest_seconds)}`
			: `${number(waiting)} tasks wait, ${oldest}`;
	if (queue.paused) return `${wait}, because the queue is paused.`;
	if (queue.wanted_slots === 0) return `${wait}. More workers would not help now.`;
	return `${wait}.`;
}
