// Reads the statistics of a range of time. They change slowly, so responses are cached.

import { get, read } from "./api.js";
import { brief } from "./format.js";
import { tabs } from "./parts.js";
import { search, to, withoutEmpty } from "./route.js";

// `name` is for sentences. A response is cached for `keptSeconds`.
const RANGES = new Map([
	["10m", { label: "10 min", name: "10 min", minutes: 10, keptSeconds: 5 }],
	["1h", { label: "1 h", name: "hour", minutes: 60, keptSeconds: 10 }],
	["6h", { label: "6 h", name: "6 hours", minutes: 360, keptSeconds: 30 }],
	["24h", { label: "24 h", name: "24 hours", minutes: 1_440, keptSeconds: 30 }],
	["7d", { label: "7 days", name: "7 days", minutes: 10_080, keptSeconds: 30 }],
]);
const STEPS_MIN = 3;
const RATE_SECONDS_MIN = 5; // Over a shorter time, a few tasks would look like a peak.
const HISTORY_SECONDS = 10;
const EVENTS = {
	leader_changed: (node) => `${node} was elected`,
	quorum_lost: () => "no leader was heard",
	node_lost: (node) => `${node} stopped answering`,
	node_back: (node) => `${node} answers again`,
};
const cache = new Map();

async function remembered(key, seconds, load) {
	if (cache.has(key)) return cache.get(key);
	const response = await load();
	cache.set(key, response);
	setTimeout(() => cache.delete(key), seconds * 1000);
	return response;
}

/** Read `/statistics` and then `ending`. */
export const readStatistics = (ending, query) =>
	remembered(ending + search(query), RANGES.get(query.range).keptSeconds, () =>
		read(`statistics${ending}`, query).then(async (response) => {
			// A shorter range that covers the cluster's whole life has the same totals in finer steps.
			const range = shortestRange(response, query.range);
			if (range === query.range) return recorded(response);
			return { ...(await readStatistics(ending, { ...query, range })), range: query.range };
		}),
	);

/** The shortest range that has all that the cluster has counted, but at most `longest`. */
function shortestRange({ counted_since: began, until }, longest) {
	const minutes = (Date.parse(until) - Date.parse(began)) / 60_000;
	return [...RANGES].find(([range, option]) => range === longest || option.minutes > minutes)[0];
}

/** Leave out the time before a new cluster began, so that its first minutes fill the charts. */
function recorded(response) {
	const [start, step] = [Date.parse(response.since), response.step_seconds * 1000];
	const stepOf = (time) => Math.floor((Date.parse(time) - start) / step);
	const first = Math.min(stepOf(response.counted_since), stepOf(response.until) + 1 - STEPS_MIN);
	if (first <= 0) return response;
	// Cut all series in place. `steps` is either one list, or an object with a list for each figure.
	for (const { steps } of [response, ...(response.queues ?? response.types ?? response.tenants)])
		for (const values of Array.isArray(steps) ? [steps] : Object.values(steps))
			values.splice(0, first);
	return { ...response, since: new Date(start + first * step).toISOString() };
}

/** What this node has seen in the last hour, with elections and lost nodes. */
export const readHistory = () =>
	remembered("history", HISTORY_SECONDS, () => get("cluster/history").catch(unlessForbidden));

/** A token that is limited to queues may not read the history. */
function unlessForbidden(problem) {
	if (problem.status !== 403) throw problem;
	return { marks: [], steps: { failed: [] } };
}

/** The range in the address. Without one it is `usual`, or less if the cluster is new. */
export async function rangeOf(query, usual = "1h") {
	if (RANGES.has(query.range)) return query.range;
	const response = await remembered("age", 60, () => readStatistics("", { range: "10m" }));
	return shortestRange(response, usual);
}

export const rangeName = (range) => RANGES.get(range).name;

export const rangeChoice = (chosen, { path, query }) =>
	tabs(
		"Range of time",
		[...RANGES].map(([range, { label }]) => [
			label,
			to(path, withoutEmpty({ ...query, range })),
			range === chosen,
		]),
		"segments",
	);

/**
 * Convert the counts of steps to rates, over the time in which the cluster counted.
 * A step that has just begun is joined to the one before.
 */
export function perSecond(counts, { since, until, counted_since: began, step_seconds: step }) {
	// `first` and `last` are seconds after `since`. `length` is the part of a step between them.
	const [first, last] = [began, until].map((time) => (Date.parse(time) - Date.parse(since)) / 1000);
	const length = (at) => Math.max(0, Math.min(last, (at + 1) * step) - Math.max(first, at * step));
	return counts.map((count, at) => {
		if (count === null || (at + 1) * step <= first) return null;
		const isShort = at > 0 && length(at) < step / 2;
		const [earlier, seconds] = isShort ? [counts[at - 1], length(at - 1)] : [0, 0];
		return (count + earlier) / Math.max(RATE_SECONDS_MIN, length(at) + seconds);
	});
}

/** The marks of charts: when each version of the code first ran, and events of the cluster. */
export function marksOf(types = [], history = { marks: [] }) {
	const newer = types.flatMap(({ versions }) => versions.slice(0, -1));
	const deployments = [
		...Map.groupBy(newer, (version) => brief(version.code_version ?? "no version", 16)),
	].map(([label, seen]) => ({
		time: Math.min(...seen.map((version) => Date.parse(version.first_seen))),
		kind: "deployment",
		text: `${label} first ran`,
		label,
	}));
	const events = history.marks
		.filter(({ kind }) => kind in EVENTS)
		.map(({ time, kind, node }) => ({
			time: Date.parse(time),
			kind: "cluster",
			text: EVENTS[kind](node),
		}));
	return [...deployments, ...events].sort((a, b) => a.time - b.time);
}
