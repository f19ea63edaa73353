// The workers as a table, a comparison of their code versions, and the page of one worker.

import { change, part, readAll } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { tiles } from "../figures.js";
import { age, counted, duration, number, since, sum } from "../format.js";
import { may, SOME } from "../grants.js";
import {
	card,
	command,
	crumbs,
	empty,
	fact,
	finder,
	gauge,
	link,
	none,
	p,
	removable,
	rowButton,
	rowLink,
	status,
	table,
	titled,
} from "../parts.js";
import { go, to } from "../route.js";

const UNSTATED = "no version";
const COLUMNS = {
	Version: "grow lead",
	Workers: "n",
	"Slots busy": "n wide",
	Runs: "n wide",
	Failed: "n",
	"First started": "n wide",
};

const WORKERS = {
	Worker: "name lead",
	Status: "state",
	Slots: "tight bare",
	"Runs now": "grow",
	Version: "short wide",
	Runs: "n wider",
	Failed: "n wider",
	"": "actions wide",
};

export const workers = {
	title: () => "Workers",
	events: () => ({ kind: "worker_joined,worker_draining,worker_left,worker_lost" }),
	load: () => readAll("workers"),

	view({ workers: all }, { path: [, chosen], query }) {
		const worker = all.find(({ id }) => id === chosen);
		if (worker) return workerPage(worker);
		if (chosen || !all.length) return [titled("Workers"), chosen ? gone() : absent()];
		const versions = byVersion(all);
		const rows = all
			.filter((candidate) => matches(candidate, query))
			.sort(byStatus)
			.map(row);
		const filters = ["version", "queue"].filter((name) => query[name]);
		return [
			titled(
				"Workers",
				removable(["workers"], query, filters),
				finder("Name, queue, type or tag", query.text, (text) =>
					go(["workers"], { ...query, text }),
				),
			),
			totals(all, { name: "Workers", value: number(all.length), note: states(all) }),
			versions.length > 1 && comparison(versions),
			rows.length ? table("Workers", WORKERS, rows) : empty("No worker matches"),
		];
	},
};

/** A worker that drains takes no more tasks, and a handler that does not stop blocks its slot. */
const freeSlots = (worker) =>
	worker.status === "active"
		? Math.max(0, worker.slots - worker.blocked_slots - worker.slots_used)
		: 0;

/** The slots that run a task, or could. */
export const usableSlots = (workerList) =>
	sum(workerList, (worker) => worker.slots_used + freeSlots(worker));

const matches = (worker, { version, queue, text = "" }) =>
	(!version || versionOf(worker) === version) &&
	(!queue || worker.queues.includes(queue)) &&
	[worker.name, worker.queues, worker.types, worker.tags]
		.flat()
		.some((name) => name.includes(text));

function totals(workerList, first) {
	const total = (of) => sum(present(workerList), of);
	const slots = total((worker) => worker.slots);
	return tiles(
		first,
		{
			name: "Busy slots",
			value: number(total((worker) => worker.slots_used)),
			note: `of ${number(slots)}`,
		},
		{ name: "Free slots", value: number(total(freeSlots)), note: "can take a task" },
		{
			name: "Unusable slots",
			value: number(Math.max(0, slots - usableSlots(workerList))),
			note: "blocked or draining",
		},
	);
}

const ORDER = ["lost", "draining", "active"];
const byStatus = (a, b) =>
	ORDER.indexOf(a.status) - ORDER.indexOf(b.status) ||
	b.blocked_slots - a.blocked_slots ||
	a.name.localeCompare(b.name, "en", { numeric: true });

const present = (workerList) => workerList.filter((worker) => worker.status !== "lost");
const busy = (workerList) =>
	`${number(sum(present(workerList), (worker) => worker.slots_used))} of ${number(sum(present(workerList), (worker) => worker.slots))}`;
const versionOf = (worker) => worker.code_version ?? UNSTATED;

/** Count the workers by status, such as `34 active, 6 draining`. */
const states = (workerList) =>
	ORDER.toReversed()
		.map((state) => [workerList.filter((worker) => worker.status === state).length, state])
		.filter(([count]) => count)
		.map(([count, state]) => `${number(count)} ${state}`)
		.join(", ");

const AFTER_ANY_TIME = "9"; // Times are RFC 3339 strings, and any year sorts before "9".
const earlier = (earliest, time) => (time < earliest ? time : earliest);

/** The versions with their workers. The version that was started last comes first. */
function byVersion(workerList) {
	const groups = [...Map.groupBy(workerList, versionOf)].map(([version, workerList]) => ({
		version,
		workerList,
		began: workerList.map((worker) => worker.started_at).reduce(earlier, AFTER_ANY_TIME),
	}));
	return groups.sort((a, b) => (a.began < b.began ? 1 : -1));
}

const drains = (workerList) => workerList.some((worker) => worker.status === "draining");
const failedShare = (workerList) =>
	sum(workerList, (worker) => worker.attempts_failed) /
	Math.max(
		1,
		sum(workerList, (worker) => worker.tasks_processed),
	);

/** One row for each version, to see whether a new one fails more often. */
function comparison(versions) {
	const least = Math.min(...versions.map((group) => failedShare(group.workerList)));
	return table(
		"Versions",
		COLUMNS,
		versions.map(({ version, workerList, began }) => {
			const runs = sum(workerList, (worker) => worker.tasks_processed);
			const failed = sum(workerList, (worker) => worker.attempts_failed);
			const share = failedShare(workerList);
			const isLeaving = drains(workerList) && !versions.every((group) => drains(group.workerList));
			return {
				key: version,
				cells: [
					[rowLink(["workers"], version, { version }), isLeaving && h("span.tag", "going away")],
					states(workerList),
					busy(workerList),
					number(runs),
					failed
						? h(
								"a",
								{
									class: share > 2 * least ? "bad" : "",
									title: `${counted(failed, "failed attempt")} of ${number(runs)}`,
									href: to(["tasks"], {
										status: "failed",
										code_version: workerList[0].code_version,
									}),
								},
								`${Math.round(1000 * share) / 10} %`,
							)
						: none(runs ? "0 %" : "–"),
					age(began),
				],
			};
		}),
	);
}

const gone = () =>
	empty(
		"This worker has left",
		p("Lost workers are listed for an hour. ", link(["workers"], "Show all workers")),
	);

const absent = () =>
	empty(
		"No worker is connected",
		p("Tasks wait until one comes. To start one for the built-in types:"),
		command(`quorate worker --url ${location.origin}`),
		p("For your own handlers, name their module: ", h("code", "quorate worker my_tasks"), "."),
	);

const nameOf = ({ id, name }) => name || id.slice(0, 8);
// The names of pods and processes differ only at their ends.
const shortened = (name) => name.replace(/^(.{16}).{2,}(.{12})$/u, "$1…$2");
const drainButton = (worker) =>
	worker.status === "active" &&
	worker.queues.every((queue) => may("operate", queue)) &&
	rowButton("Drain", nameOf(worker), () => drain(worker), { queue: SOME });

const row = (worker) => ({
	key: worker.id,
	cells: [
		rowLink(["workers", worker.id], h("span", { title: worker.name }, shortened(nameOf(worker)))),
		[status(worker.status), worker.held_back?.length > 0 && h("div.detail", "held back")],
		slots(worker),
		worker.status === "lost"
			? none(["last heard ", age(worker.last_heartbeat)])
			: runningTypes(worker.running),
		worker.code_version ?? none(),
		number(worker.tasks_processed),
		worker.attempts_failed ? number(worker.attempts_failed) : none("0"),
		drainButton(worker),
	],
});

function workerPage(worker) {
	const tags = (label, names, page) =>
		names.length > 0 &&
		fact(
			label,
			names.map((name) => h(page ? "a.tag" : "span.tag", { href: page && to([page, name]) }, name)),
		);
	const rows = worker.running.map(({ id, type, started_at: started }) => ({
		key: id,
		cells: [
			h("div.named", rowLink(["tasks", id], type)),
			started ? duration(since(started)) : none(),
		],
	}));
	return [
		crumbs(link(["workers"], "Workers")),
		titled([nameOf(worker), status(worker.status)], drainButton(worker)),
		totals([worker], {
			name: "Runs",
			value: number(worker.tasks_processed),
			note: `${number(worker.attempts_failed)} failed`,
		}),
		h(
			"div.pair",
			card(
				"Runs now",
				link(["tasks"], "All its tasks", { worker: worker.id }),
				rows.length
					? table("Running", { Task: "grow lead", For: "n state" }, rows)
					: h("p.inside.quiet", "No task."),
			),
			card(
				"Details",
				null,
				h(
					"dl.facts.rows",
					fact("Slots", slots(worker)),
					fact("Version", versionOf(worker)),
					fact("Started", age(worker.started_at)),
					fact("Last heard", age(worker.last_heartbeat)),
					fact("Node", worker.node),
					tags("Queues", worker.queues, "queues"),
					worker.round_robin && fact("Order", "Round robin: its queues take turns"),
					tags("Types", worker.types, "types"),
					tags("Held back from", worker.held_back ?? [], "types"),
					tags("Tags", worker.tags),
				),
			),
		),
	];
}

/** List the types of the running tasks, most frequent first: `3 × send-mail, resize-image`. */
function runningTypes(running) {
	const counts = new Map();
	for (const { type } of running) counts.set(type, (counts.get(type) ?? 0) + 1);
	const sorted = [...counts].sort(([, a], [, b]) => b - a);
	const text = sorted.map(([type, count]) => (count > 1 ? `${count} × ${type}` : type)).join(", ");
	return text ? h("span.clamped", { title: text }, text) : none("idle");
}

function slots(worker) {
	const { slots: total, blocked_slots: blocked, slots_used: taken } = worker;
	return [
		gauge(
			total,
			[taken, "busy"],
			[Math.max(0, total - taken - freeSlots(worker)), `striped ${blocked ? "bad" : "quiet"}`],
		),
		`${taken} of ${total}`,
		worker.async_slots > 0 && `, async ${worker.async_slots_used} of ${worker.async_slots}`,
		blocked > 0 &&
			h("span.tag.bad", { title: "By handlers that do not stop" }, `${blocked} blocked`),
	];
}

const drain = ({ id, name, current_tasks: current }) =>
	ask({
		question: `Drain ${name}?`,
		detail: `It finishes ${counted(current.length, "running task")}, gets no more, and then stops. Start it again to undo this.`,
		run: () => change("POST", `workers/${part(id)}/drain`),
		done: `${name} gets no more tasks.`,
	});
