// The workers as a table, a comparison of their code versions, and the page of one worker.

import { change, part, readAll } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { tiles } from "../figures.js";
import { age, counted, duration, number, since } from "../format.js";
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
import { sum } from "../verdicts.js";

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
		const one = all.find(({ id }) => id === chosen);
		if (one) return single(one);
		if (chosen || !all.length) return [titled("Workers"), chosen ? gone() : absent()];
		const versions = byVersion(all);
		const rows = all
			.filter((worker) => matches(worker, query))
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
const freeSlots = (one) =>
	one.status === "active" ? Math.max(0, one.slots - one.blocked_slots - one.slots_used) : 0;

/** The slots that run a task, or could. */
export const usableSlots = (listed) => sum(listed, (one) => one.slots_used + freeSlots(one));

const matches = (one, { version, queue, text = "" }) =>
	(!version || versionOf(one) === version) &&
	(!queue || one.queues.includes(queue)) &&
	[one.name, one.queues, one.types, one.tags].flat().some((name) => name.includes(text));

function totals(listed, first) {
	const total = (of) => sum(present(listed), of);
	const slots = total((one) => one.slots);
	return tiles(
		first,
		{
			name: "Busy slots",
			value: number(total((one) => one.slots_used)),
			note: `of ${number(slots)}`,
		},
		{ name: "Free slots", value: number(total(freeSlots)), note: "can take a task" },
		{
			name: "Unusable slots",
			value: number(Math.max(0, slots - usableSlots(listed))),
			note: "blocked or draining",
		},
	);
}

const ORDER = ["lost", "draining", "active"];
const byStatus = (one, other) =>
	ORDER.indexOf(one.status) - ORDER.indexOf(other.status) ||
	other.blocked_slots - one.blocked_slots ||
	one.name.localeCompare(other.name, "en", { numeric: true });

const present = (listed) => listed.filter((worker) => worker.status !== "lost");
const busy = (listed) =>
	`${number(sum(present(listed), (one) => one.slots_used))} of ${number(sum(present(listed), (one) => one.slots))}`;
const versionOf = (worker) => worker.code_version ?? UNSTATED;

/** Count the workers by status, such as `34 active, 6 draining`. */
const states = (listed) =>
	ORDER.toReversed()
		.map((state) => [listed.filter((worker) => worker.status === state).length, state])
		.filter(([count]) => count)
		.map(([count, state]) => `${number(count)} ${state}`)
		.join(", ");

/** The versions with their workers. The version that was started last comes first. */
function byVersion(listed) {
	const groups = new Map();
	for (const worker of listed) {
		const version = versionOf(worker);
		if (!groups.has(version)) groups.set(version, { version, members: [], began: "9" });
		const group = groups.get(version);
		group.members.push(worker);
		if (worker.started_at < group.began) group.began = worker.started_at;
	}
	return [...groups.values()].sort((one, other) => (one.began < other.began ? 1 : -1));
}

const drains = (members) => members.some((worker) => worker.status === "draining");
const failedShare = (members) =>
	sum(members, (worker) => worker.attempts_failed) /
	Math.max(
		1,
		sum(members, (worker) => worker.tasks_processed),
	);

/** One row for each version, to see whether a new one fails more often. */
function comparison(versions) {
	const least = Math.min(...versions.map((each) => failedShare(each.members)));
	return table(
		"Versions",
		COLUMNS,
		versions.map(({ version, members, began }) => {
			const runs = sum(members, (worker) => worker.tasks_processed);
			const failed = sum(members, (worker) => worker.attempts_failed);
			const share = failedShare(members);
			const isLeaving = drains(members) && !versions.every((each) => drains(each.members));
			return {
				key: version,
				cells: [
					[rowLink(["workers"], version, { version }), isLeaving && h("span.tag", "going away")],
					states(members),
					busy(members),
					number(runs),
					failed
						? h(
								"a",
								{
									class: share > 2 * least ? "bad" : "",
									title: `${counted(failed, "failed attempt")} of ${number(runs)}`,
									href: to(["tasks"], { status: "failed", code_version: members[0].code_version }),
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
const drainButton = (one) =>
	one.status === "active" &&
	one.queues.every((queue) => may("operate", queue)) &&
	rowButton("Drain", nameOf(one), () => drain(one), { queue: SOME });

const row = (one) => ({
	key: one.id,
	cells: [
		rowLink(["workers", one.id], h("span", { title: one.name }, shortened(nameOf(one)))),
		status(one.status),
		slots(one),
		one.status === "lost" ? none(["last heard ", age(one.last_heartbeat)]) : kinds(one.running),
		one.code_version ?? none(),
		number(one.tasks_processed),
		one.attempts_failed ? number(one.attempts_failed) : none("0"),
		drainButton(one),
	],
});

function single(one) {
	const tags = (label, names, page) =>
		names.length > 0 &&
		fact(
			label,
			names.map((name) => h(page ? "a.tag" : "span.tag", { href: page && to([page, name]) }, name)),
		);
	const rows = one.running.map(({ id, type, started_at: started }) => ({
		key: id,
		cells: [
			h("div.named", rowLink(["tasks", id], type)),
			started ? duration(since(started)) : none(),
		],
	}));
	return [
		crumbs(link(["workers"], "Workers")),
		titled([nameOf(one), status(one.status)], drainButton(one)),
		totals([one], {
			name: "Runs",
			value: number(one.tasks_processed),
			note: `${number(one.attempts_failed)} failed`,
		}),
		h(
			"div.pair",
			card(
				"Runs now",
				link(["tasks"], "All its tasks", { worker: one.id }),
				rows.length
					? table("Running", { Task: "grow lead", For: "n state" }, rows)
					: h("p.inside.quiet", "No task."),
			),
			card(
				"Details",
				null,
				h(
					"dl.facts.rows",
					fact("Slots", slots(one)),
					fact("Version", versionOf(one)),
					fact("Started", age(one.started_at)),
					fact("Last heard", age(one.last_heartbeat)),
					fact("Node", one.node),
					tags("Queues", one.queues, "queues"),
					one.round_robin && fact("Order", "Round robin: its queues take turns"),
					tags("Types", one.types, "types"),
					tags("Tags", one.tags),
				),
			),
		),
	];
}

/** List the types of the running tasks, most frequent first: `3 × send-mail, resize-image`. */
function kinds(running) {
	const counts = new Map();
	for (const { type } of running) counts.set(type, (counts.get(type) ?? 0) + 1);
	const sorted = [...counts].sort(([, one], [, other]) => other - one);
	const text = sorted.map(([type, count]) => (count > 1 ? `${count} × ${type}` : type)).join(", ");
	return text ? h("span.clamped", { title: text }, text) : none("idle");
}

function slots(one) {
	const {
		slots: total,
		blocked_slots: blocked,
		running: { length: taken },
	} = one;
	return [
		gauge(
			total,
			[taken, "busy"],
			[Math.max(0, total - taken - freeSlots(one)), `striped ${blocked ? "bad" : "quiet"}`],
		),
		`${taken} of ${total}`,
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
