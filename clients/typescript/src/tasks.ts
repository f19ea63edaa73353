// A task and its options. Fields have their names of the HTTP API, and durations are in seconds.

export type Ending = "completed" | "failed" | "cancelled" | "expired";
export type Status = "pending" | "scheduled" | "blocked" | "processing" | "retrying" | Ending;

export interface SubmitOptions {
	queue?: string;
	priority?: number | "low" | "normal" | "high" | "critical";
	max_attempts?: number;
	backoff?: { initial?: number; multiplier?: number; max?: number; jitter?: number };
	/** How long an attempt may run. */
	timeout?: number;
	/** How long the task may wait before it expires. */
	ttl?: number;
	/** How long the task is kept after it has ended. */
	retention?: number;
	/** Tags that a worker must have. */
	requires?: readonly string[];
	meta?: Record<string, string>;
	/** The names of the limits that the task uses, or its units by name. */
	limits?: readonly string[] | Record<string, number>;
	/** A task of this type is submitted when the task ends. */
	notify?: { type: string; queue?: string; on?: readonly Ending[] };
	/** A UUID. Submitting the same id again does not create a second task. */
	id?: string;
	idempotency_key?: string;
	delay?: number;
	run_at?: Date | string;
	/** Tasks with the same key in one queue run one at a time, in order. */
	key?: string;
	key_on_failure?: "continue" | "hold";
	tenant?: string;
	/** Skip the submission if an equal task waits, is unfinished, or is at most this old. */
	unique?: "waiting" | "unfinished" | number;
	unique_key?: string;
	/** Run once, this long after the last equal submission, with the last data. */
	debounce?: number;
	debounce_max?: number;
	debounce_version?: number | bigint;
	debounce_at?: Date | string;
	origin?: string;
	origin_tenant?: string;
	/** Ids or handles. The task is blocked until these tasks have completed. */
	depends_on?: readonly (string | { readonly id: string })[];
	on_dependency?: "cancel" | "run";
}

/** A task as the cluster stores it. Only `last_progress` is decrypted and converted. */
export interface Task<Progress = unknown> {
	id: string;
	type: string;
	status: Status;
	queue: string;
	data: unknown;
	result: unknown;
	error: string | null;
	/** How many attempts have failed. */
	attempts: number;
	last_progress: Progress | null;
	/** Set once a workflow has children: how many have each status. */
	child_counts?: Record<"open" | "completed" | "failed" | "cancelled", number>;
	meta: Record<string, string>;
	created_at: string;
	started_at: string | null;
	finished_at: string | null;
	/** Why the task does not run yet. */
	waiting_detail: string | null;
	/** Likely mistakes in its arguments, steps or limits. */
	warnings?: string[];
	/** The page `/docs` of each node lists the other fields. */
	[field: string]: unknown;
}
