// The workers page. It draws each slot as a block, and compares the workers' code versions.

import { change, part, read } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { age, counted, duration, number, rough, since } from "../format.js";
import { command, empty, link, p, rowButton, rowLink, status, table } from "../parts.js";
import { to } from "../route.js";
import { sum } from "../verdicts.js";

const LARGE_MAX = 6; // If there are more workers, they are shown in less detail.
const BLOCKS_MAX = 64;
const BLOCKS_LARGE = 16;
const UNSTATED = "no version";
const COLUMNS = {
	Version: "grow",
	Workers: "n",
	"Slots busy": "n wide",
	Runs: "n wide",
	Failed: "n",
	"First started": "n wide",
};

export const workers = {
	title: () => "Workers",
	events: () => ({}),
	load: () => read("workers"),

	view({ workers: all, next }, { path: [, chosen], query }) {
		const versions = byVersion(all);
		const shown = all.filter(
			(worker) =>
				(!chosen || worker.id === chosen) &&
				(!query.version || versionOf(worker) === query.version),
		);
		if (!shown.length) return [h("h1", "Workers"), all.length ? gone() : none()];
		const isLarge = shown.length <= LARGE_MAX;
		const groups = byVersion(shown);
		return [
			h(
				"h1",
				"Workers",
				h(
					"small",
					chosen || query.version
						? link(["workers"], "show all")
						: `${states(all)}, ${busy(all)} slots busy`,
				),
			),
			!chosen && versions.length > 1 && comparison(versions),
			groups.map(({ version, members }) => [
				groups.length > 1 && h("h2", { key: `of ${version}` }, version),
				h(
					"ul",
					{ key: version, class: isLarge ? "workers" : "workers small" },
					members.sort(byStatus).map((worker) => card(worker, isLarge)),
				),
			]),
			next && p(`Only the first ${number(all.length)} workers are shown.`),
		];
	},
};

const ORDER = ["active", "draining", "lost"];
const byStatus = (one, other) =>
	ORDER.indexOf(one.status) - ORDER.indexOf(other.status) || one.name.localeCompare(other.name);

const present = (listed) => listed.filter((worker) => worker.status !== "lost");
const busy = (listed) =>
	`${number(sum(present(listed), (one) => one.current_tasks.length))} of ${number(sum(present(listed), (one) => one.slots))}`;
const versionOf = (worker) => worker.code_version ?? UNSTATED;

/** Count the workers by status, such as `34 active, 6 draining`. */
const states = (listed) =>
	ORDER.map((state) => [listed.filter((worker) => worker.status === state).length, state])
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
					[rowLink(["workers"], version, { version }), isLeaving && h("span.tag", "◑ going away")],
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
						: h("span.none", runs ? "0 %" : "–"),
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

const none = () =>
	empty(
		"No worker is connected",
		p("Tasks wait until one comes. To start one for the built-in types:"),
		command(`quorate worker --url ${location.origin}`),
		p("For your own handlers, name their module: ", h("code", "quorate worker my_tasks"), "."),
	);

function card(worker, isLarge) {
	const { id, name, running, tasks_processed: runs, attempts_failed: failed } = worker;
	const isLost = worker.status === "lost";
	const isWide = isLarge && worker.slots <= BLOCKS_LARGE;
	return h(
		"li",
		{ key: id, class: isLost ? "gone" : "" },
		h(
			"header",
			h("h2", rowLink(["workers", id], name || id.slice(0, 8))),
			(isLarge || worker.status !== "active") && status(worker.status),
			worker.status === "active" && rowButton("Drain", name, () => drain(worker)),
		),
		!isLost && h(isWide ? "div" : "div.small", slots(worker, isWide)),
		h(
			"p.line",
			isLost ? ["Not heard since ", age(worker.last_heartbeat)] : !isLarge && kinds(running),
			isLarge && [
				!isLost && `${running.length} of ${worker.slots} slots busy`,
				` · ${counted(runs, "run")}${failed ? `, ${number(failed)} failed` : ""} · started `,
				age(worker.started_at),
				` · on ${worker.node}`,
				worker.code_version && ` · version ${worker.code_version}`,
			],
		),
		isLarge && [
			tags("Queues", worker.queues, (queue) => to(["tasks"], { queue })),
			tags("Types", worker.types, (type) => to(["tasks"], { type })),
			tags("Tags", worker.tags),
			p(link(["tasks"], "Tasks that it runs or ran last", { worker: id })),
		],
	);
}

const tags = (label, names, link) =>
	names.length > 0 &&
	h(
		"p.line",
		`${label} `,
		names.map((name) => h(link ? "a" : "span", { class: "tag", href: link?.(name) }, name)),
	);

/** List the types of the running tasks, most frequent first: `3 × send-mail, resize-image`. */
function kinds(running) {
	const counts = new Map();
	for (const { type } of running) counts.set(type, (counts.get(type) ?? 0) + 1);
	const sorted = [...counts].sort(([, one], [, other]) => other - one);
	return (
		sorted.map(([type, count]) => (count > 1 ? `${count} × ${type}` : type)).join(", ") || "idle"
	);
}

function slots({ running, slots: total, blocked_slots: blocked }, isLarge) {
	const free = Math.max(0, Math.min(total, BLOCKS_MAX) - running.length - blocked);
	const empty = (kind, count, title) =>
		Array.from({ length: count }, (_, at) => h("li", { key: `${kind}${at}`, class: kind, title }));
	return h(
		"ol.slots",
		{ "aria-label": `${running.length} of ${total} slots busy` },
		running.slice(0, BLOCKS_MAX).map((task) => slot(task, isLarge)),
		empty("blocked", Math.min(blocked, BLOCKS_MAX), "blocked by a handler that does not stop"),
		empty("free", free, "free"),
	);
}

function slot({ id, type, started_at: started }, isLarge) {
	const lasting = duration(since(started));
	return h(
		"li",
		{ key: id, class: "taken" },
		h(
			"a",
			{ href: to(["tasks", id]), title: `${type}, for ${lasting}` },
			isLarge && h("b", type),
			h("i", isLarge ? lasting : rough(since(started))),
		),
	);
}

const drain = ({ id, name, current_tasks: current }) =>
	ask({
		question: `Drain ${name}?`,
		detail: `It finishes ${counted(current.length, "running task")}, gets no more, and then stops. Start it again to undo this.`,
		run: () => change("POST", `workers/${part(id)}/drain`),
		done: `${name} gets no more tasks.`,
	});
