// One queue: its tasks, its workers, and the buttons that pause or empty it.

import { change, part, read } from "../api.js";
import { ask } from "../ask.js";
import { chart } from "../chart.js";
import { h } from "../dom.js";
import { compact, duration, number } from "../format.js";
import {
	actionButton,
	declaredNote,
	fact,
	link,
	ownersFact,
	pausedTag,
	STATUSES,
	startWorker,
	status,
	titled,
} from "../parts.js";
import { to } from "../route.js";
import { isServed } from "../verdicts.js";
import { asked, entered, rated } from "./limits.js";
import { buttons, readHistory } from "./queues.js";

export const queue = {
	title: ({ path }) => `Queue ${path[1]}`,
	events: ({ path }) => ({ queue: path[1] }),

	async load({ path }, before) {
		const [one, workers, history] = await Promise.all([
			read(`queues/${part(path[1])}`),
			read("workers"),
			readHistory(before),
		]);
		const serving = workers.workers.filter((worker) => isServed(one, [worker]));
		return { one, serving, history };
	},

	view({ one, serving, history }) {
		const waiting = one.depth.pending;
		return [
			h("p.crumbs", link(["queues"], "Queues")),
			titled(
				[one.name, one.paused && pausedTag()],
				actionButton("Limit", () => limit(one)),
				buttons(one),
			),
			h("p.why", why(one, waiting, serving)),
			waiting > 0 && !serving.length && h("div.remedy", startWorker(one.name)),
			h(
				"ul.counts",
				STATUSES.map((state) =>
					h(
						"li",
						h(
							"a",
							{ href: to(["tasks"], { queue: one.name, status: state }), "data-row": true },
							h("b", number(one.depth[state])),
							status(state),
						),
					),
				),
			),
			h(
				"dl.facts",
				fact(
					"Served by",
					serving.length
						? serving.map((worker) => h("a.tag", { href: to(["workers", worker.id]) }, worker.name))
						: "no worker",
				),
				fact("Submitted", rate(one.submitted_per_second)),
				fact("Completed", rate(one.completed_per_second)),
				limited(one.settings),
				ownersFact(one),
			),
			waited(one.name, history),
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
		detail: `It applies at once. Running tasks go on.${declaredNote({ owners })}`,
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

const rate = (value) => (value === null ? "–" : `${compact(value)} / s`);

function waited(name, { queues, marks }) {
	const values = queues?.waiting[name];
	if (!values || values.filter((value) => value !== null).length < 2) return null;
	return [
		h("h2", "The last hour"),
		chart({
			title: "Waiting tasks",
			lines: [{ name: "highest in the last 2 min", kind: "first", values }],
			marks,
			until: queues.until,
			step: queues.step_seconds,
			span: values.length,
			written: compact,
		}),
	];
}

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
	return serving.length ? `${wait}.` : `${wait}, because no worker serves this queue.`;
}
