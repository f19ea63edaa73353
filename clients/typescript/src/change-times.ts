// The times of debounced submissions, converted from this host's clock to the cluster's.
// The rules and their reasons are those of quorate/client/change_times.py.

import type { Caller } from "./failover.js";
import { newMicroseconds } from "./ids.js";
import { nowSeconds } from "./waiting.js";

const DRIFT = 0.0001;
const PRECISE_US = 50_000;
const SET_BACK_US = 1_000_000;

const unconverted: Change[] = [];
/** An upper bound of the cluster's time minus `uptimeUs()`. */
let offsetUs = -Infinity;
let readUs = 0;
let lastUs = 0;

/** When a submission was made. */
export class Change {
	readonly uptimeUs = uptimeUs();
	/** This host's time, until it is converted. */
	unixUs = newMicroseconds();

	constructor() {
		unconverted.push(this);
	}

	/** The time in the format of RFC 3339, with microseconds. */
	toString(): string {
		const rest = String(this.unixUs % 1000).padStart(3, "0");
		return new Date(Math.floor(this.unixUs / 1000)).toISOString().replace("Z", `${rest}Z`);
	}
}

/** Convert all times so far, in their order, so that concurrent calls keep that order. */
export async function convertTimes(caller: Caller, signal?: AbortSignal): Promise<void> {
	const beganUs = uptimeUs();
	if (!(await measure(caller, signal))) await measure(caller, signal);
	const later = unconverted.findIndex((change) => change.uptimeUs > beganUs);
	const changes = unconverted.splice(0, later < 0 ? unconverted.length : later);
	if (lastUs > uptimeUs() + offsetUs + SET_BACK_US) lastUs = 0;
	for (const change of changes) {
		lastUs = Math.max(change.uptimeUs + offsetUs, lastUs + 1);
		change.unixUs = lastUs;
	}
}

/** Update the offset. Returns false if another reading may improve it much. */
async function measure(caller: Caller, signal?: AbortSignal): Promise<boolean> {
	const askedUs = uptimeUs();
	const request = { name: "time", parameters: {}, signal } as const;
	const clusterUs = (await caller.call<{ unix_microseconds: number }>(request)).unix_microseconds;
	const nowUs = uptimeUs();
	const [lowestUs, highestUs] = [clusterUs - nowUs, clusterUs - askedUs];
	const knownUs = offsetUs + Math.round((nowUs - readUs) * DRIFT);
	readUs = nowUs;
	offsetUs = knownUs < lowestUs ? highestUs : Math.min(knownUs, highestUs);
	return knownUs >= lowestUs && offsetUs - lowestUs <= PRECISE_US;
}

function uptimeUs(): number {
	return Math.round(nowSeconds() * 1e6);
}
