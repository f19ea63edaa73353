// How a task waits and runs: its phases, why it waits now, and how long its last run took.

import { h } from "../dom.js";
import { duration, since, time } from "../format.js";
import { piecesOf, withoutSubject } from "../frozen_texts.js";
import { link, none, wordFor } from "../parts.js";
import { awaited } from "./task_actions.js";

// The state of a run, by the kind of the event that ended it. Other kinds count as completed.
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

/** What a blocked task waits for, such as `waits for the signal approval until 12:00:00`. */
export function waitOf(task) {
	const others = task.blocked_on.filter((name) => !/^(timeout|timer):/.test(name));
	const signal = others.length === 1 && awaited(task);
	const text = withoutSubject(task.waiting_detail);
	return [
		signal ? ["waits for the signal ", h("b", signal)] : reasonOf({ waiting_detail: text }),
		task.blocked_until && [" until ", time(task.blocked_until)],
	];
}

/** Why a task waits, with a link to each task that the reason names. */
export const reasonOf = ({ waiting_detail: text }) =>
	piecesOf(text, wordFor).map((piece, at) =>
		at % 2 ? link(["tasks", piece], `…${piece.slice(-6)}`) : piece,
	);

/** The duration of the task's last run, or of the current one so far. */
export function took({ started_at: started, finished_at: finished, status: state }) {
	if (started && finished) return duration((Date.parse(finished) - Date.parse(started)) / 1000);
	if (started && state === "processing") return h("span.busy", duration(since(started)));
	return none();
}
