// The life of a task as phases of waiting and running, derived from its events.

const ENDINGS = {
	retrying: "failed",
	failed: "failed",
	cancelled: "cancelled",
	released: "cancelled",
};

/**
 * The time of an event in the calendar, in milliseconds. Events have the cluster's time, which
 * stands still during an outage. So count from the start of the last run, if that is possible.
 */
export function timeOf({ time }, task, events) {
	const lease = task.started_at && events.findLast(({ kind }) => kind === "leased");
	if (lease && lease.lease_token === task.lease_token && time >= lease.time)
		return Date.parse(task.started_at) + time - lease.time;
	return Date.parse(task.created_at) + time - events[0].time;
}

/**
 * The `runs` and the `waits` of a task, each `{ from, until, state }`. A phase that has not ended
 * lasts until Infinity. A run also has the `ending` event.
 */
export function phasesOf(task, { events, dropped }) {
	const contiguous = dropped ? events.slice(1) : events; // The dropped events followed the first.
	const changes = contiguous.filter((event, at) => event.status !== contiguous[at - 1]?.status);
	const phases = { runs: [], waits: [] };
	for (const [at, event] of changes.entries()) {
		const ending = changes[at + 1];
		const span = {
			from: timeOf(event, task, events),
			until: ending ? timeOf(ending, task, events) : Infinity,
		};
		if (event.status === "processing") {
			const state = ending ? (ENDINGS[ending.kind] ?? "completed") : "open";
			phases.runs.push({ ...span, state, ending });
		} else if (["pending", "scheduled", "retrying", "blocked"].includes(event.status)) {
			phases.waits.push({ ...span, state: event.status === "pending" ? "pending" : "idle" });
		}
	}
	return phases;
}
