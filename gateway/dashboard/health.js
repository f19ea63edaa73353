// Reads what the health checks need, and runs them.

import { read, readAll } from "./api.js";
import { ago } from "./format.js";
import { may } from "./grants.js";
import { readNodes } from "./nodes.js";
import { readHistory, readStatistics } from "./statistics.js";
import { ofSymptoms, readSymptoms } from "./symptoms.js";
import {
	hasLostWorkers,
	isRecent,
	isServed,
	ofBlockedSlots,
	ofCluster,
	ofCode,
	ofQueues,
	ofWorkers,
	sum,
} from "./verdicts.js";

const WAIT_SECONDS = 1; // The page asks why tasks wait only if they have waited longer than this.
const STUCK = 3; // How many queues are examined.
const SAMPLE = 20; // How many tasks each request reads.
const TYPES = 3; // How many failing types are examined.

const NO_TASKS = { tasks: [], total: 0 };

/** A read that the audit trail must record fails without a quorum, when the checks matter most. */
const readTasks = (path, query) =>
	read(path, query).catch((problem) => {
		if (problem.code !== "no_quorum") throw problem;
		return NO_TASKS;
	});

/** The `verdicts` of all checks, and the nodes, queues and workers that were examined. */
export async function readHealth() {
	const [listed, history, { queues, next }, { workers }, { unknown }, symptoms] = await Promise.all(
		[
			readNodes(),
			readHistory(),
			read("queues"),
			readAll("workers"),
			read("limits", { limit: 1 }),
			readSymptoms(),
		],
	);
	// `queues` is only the first page. If there are more pages, read the tasks in any case.
	const readIfAny = (state, ...request) =>
		next || queues.some((queue) => queue.depth[state]) ? readTasks(...request) : NO_TASKS;
	const [active, { total: dead }, failed, retrying] = await Promise.all([
		readActive(queues, workers),
		may("read") || may("monitor")
			? readIfAny("failed", "dlq/failed-tasks", { limit: 1 })
			: countDead({ queues, next }),
		readIfAny("failed", "tasks", { status: "failed", limit: 1 }),
		readIfAny("retrying", "tasks", { status: "retrying", limit: SAMPLE }),
	]);
	const retried = retrying.tasks.filter((task) => task.waiting_for !== "snooze");
	const failing = [...retried, ...failed.tasks].sort(byEnd);
	const samples = await readSamples(failing.filter(isRecent));
	const recent = dead ? await readStatistics("", { range: "10m" }) : null;
	const killer = [...active, ...failing.filter(isRecent)].find(hasLostWorkers);
	const verdicts = [
		ofCluster(listed),
		ofQueues(queues, active, unknown),
		ofWorkers(workers),
		ofBlockedSlots(workers),
		// The history counts children too, but a cluster without statistics has none.
		ofCode({ dead, latest: failed.tasks[0], samples, killer }, recent ?? history),
		...ofSymptoms(symptoms),
	];
	return { verdicts, active, listed, history, queues, workers, dead, hasMoreQueues: Boolean(next) };
}

/** A token for some queues may not list the dead letters of all. */
async function countDead(page) {
	const { queues } = page.next ? await readAll("queues") : page;
	return { total: sum(queues, (queue) => queue.dead_letters) };
}

const byEnd = (one, other) => (one.started_at < other.started_at ? 1 : -1);

/**
 * Read the tasks that have waited longest, first from queues that have no worker. If a worker was
 * lost, also read running tasks.
 */
async function readActive(queues, workers) {
	const stuck = queues
		.filter((queue) => queue.oldest_seconds > WAIT_SECONDS && !queue.paused)
		.sort(
			(one, other) =>
				isServed(one, workers) - isServed(other, workers) ||
				other.oldest_seconds - one.oldest_seconds,
		);
	const wanted = stuck.slice(0, STUCK).map(({ name, oldest_seconds: seconds }) => ({
		status: "pending",
		queue: name,
		created_before: ago(seconds - WAIT_SECONDS),
	}));
	if (workers.some((worker) => worker.status === "lost")) wanted.push({ status: "processing" });
	const pages = wanted.map((query) => readTasks("tasks", { ...query, limit: SAMPLE }));
	return (await Promise.all(pages)).flatMap((page) => page.tasks);
}

/** For each failing type, read its newest failed task and the tasks submitted just before it. */
function readSamples(failing) {
	const types = [...new Set(failing.map((task) => task.type))].slice(0, TYPES);
	return Promise.all(
		types.map(async (type) => {
			const ofType = failing.filter((task) => task.type === type);
			const newest = Math.max(...ofType.map((task) => Date.parse(task.created_at)));
			const before = new Date(newest + 1).toISOString();
			const page = await readTasks("tasks", { type, created_before: before, limit: SAMPLE });
			return { latest: ofType[0], tasks: page.tasks };
		}),
	);
}
