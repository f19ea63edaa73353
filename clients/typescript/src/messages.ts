// What a worker's two threads tell each other. One runs the handlers, and one has the session.

import type { Places } from "./encryption.js";
import type { Problem } from "./errors.js";
import type { Members, Plain } from "./msgpack.js";

export interface Start {
	urls: string[];
	token: string | undefined;
	encryptionKeys: string;
	leftClusters: string[];
	webSocket: boolean;
	/** Shared memory, which the session sets to 1 at its end. An exiting process gets no messages. */
	hasLeft: Int32Array;
	/** Shared memory with the number of stalls that the program's thread has noticed. */
	programStalls: Int32Array;
	registration: Members & { slots: number };
}

export interface Lease {
	id: string;
	lease_token: number;
	type: string;
	data: Plain;
	data_bytes?: number;
	argument: string | null;
	attempt: number;
	max_attempts: number;
	timeout: number | null;
	queue: string;
	tenant: string | null;
	origin_tenant?: string;
	meta: Record<string, string>;
	cancel_requested: boolean;
	at_most_once?: boolean;
	/** Only for a child that pauses where it would fail, unless its handler gives up. */
	pauses?: boolean;
}

/** A value in clear, and the places that the session must encrypt. */
export interface Reported {
	value: Plain;
	encrypted: Places;
}

export type Outcome =
	| { result: Reported }
	| { failure: Members }
	| { isHandedBack: true; hasStarted: boolean };

/**
 * Decide who gets a lease: the program's thread, to start it, or the session, to hand it back.
 * `claims` is shared memory, because a blocked thread answers no message. The first caller wins.
 */
export function claim(claims: Int32Array, at: number): boolean {
	return Atomics.exchange(claims, at, 1) === 0;
}

/** If the thread's count has risen above `stalls`, it hands the leases back. */
export type ToRun = { kind: "run"; leases: Lease[]; claims: Int32Array; stalls: number };

/** The clusters that one thread has left, so that the other does not use them. */
type Replaced = { kind: "replaced"; left: string[] };

export type ToSession =
	| Replaced
	| { kind: "token"; token: string | undefined }
	| { kind: "output"; lease: number; reported: Reported; bytes: number }
	| { kind: "progress"; lease: number; reported: Reported }
	| { kind: "outcome"; lease: number; outcome: Outcome }
	| { kind: "ready" } // The thread has dealt with a message `run`.
	| { kind: "stop" } // The program was told to stop: drain, and say why.
	| { kind: "drain" } // Lease no more tasks, and leave when the others are reported.
	| { kind: "account" } // Warn of the outcomes that are not reported, and answer `accounted`.
	| { kind: "leave" };

export type FromSession =
	| Replaced
	| ToRun
	| { kind: "abort"; lease: number; reason: string }
	| { kind: "sent"; lease: number; bytes: number }
	| { kind: "warning"; message: string }
	| { kind: "refused"; status: number; problem: Problem }
	| { kind: "accounted" }
	| { kind: "left" };

/** Marks a final failure that the worker has found by itself. Older nodes refuse the field. */
export const mistakeFor = (lease: Lease): Members => (lease.pauses ? { mistake: true } : {});
