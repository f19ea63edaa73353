// A task and its options. Fields have their names of the HTTP API, and durations are in seconds.

export type Ending = "completed" | "failed" | "cancelled" | "expired";
export type Status = "pending" | "scheduled" | "blocked" | "processing" | "retrying" | Ending;

// `make reference` writes the fields from the table in `task_options.py`.
export interface SubmitOptions {
	/** A UUID of your choice. Resubmitting the same id and body returns the existing task. */
	id?: string;
	/** Queue of the task. */
	queue?: string;
	/**
	 * Tasks with a higher priority start first: each level is a head start of five minutes. `low` is
	 * 1, `normal` 4, `high` 7 and `critical` 9.
	 */
	priority?: "low" | "normal" | "high" | "critical" | number;
	/** Seconds to wait before the first run; cannot be combined with `run_at`. */
	delay?: number;
	/** Time before which the task does not start; cannot be combined with `delay`. */
	run_at?: Date | string;
	/**
	 * Number of attempts before the task fails; 4 by default. If the node's environment sets
	 * `MAX_RETRIES`, the default is that value plus 1.
	 */
	max_attempts?: number;
	/**
	 * Exponential backoff between attempts. By default, the `initial` delay is 5 s, the `multiplier`
	 * 2, the `max` 3,600 s and the `jitter` 0.1.
	 */
	backoff?: { initial?: number; multiplier?: number; max?: number; jitter?: number };
	/** Time limit for one attempt, in seconds. */
	timeout?: number;
	/** Seconds that the task may wait before it expires. */
	ttl?: number;
	/** Seconds to keep the task after it has ended. */
	retention?: number;
	/** Tags that the worker must have. */
	requires?: readonly string[];
	/** Your own key-value pairs of strings, stored with the task and sent to its worker. */
	meta?: Record<string, string>;
	/**
	 * Resubmitting the same key and body returns the existing task. By default, a key is remembered
	 * for 24 hours. It matches only in the queues that the token may see.
	 */
	idempotency_key?: string;
	/**
	 * Ordering key. Tasks of a queue with the same key run one at a time, in the order in which they
	 * become due.
	 */
	key?: string;
	/**
	 * What happens to later tasks with the same `key` if all attempts of this task fail. With
	 * `continue`, they run. With `hold`, they wait until this task is retried or deleted.
	 */
	key_on_failure?: "continue" | "hold";
	/**
	 * The tenant that the task belongs to, for example a customer. A queue starts its tenants' tasks
	 * in rotation.
	 */
	tenant?: string;
	/**
	 * Maps the name of each limit that applies to the task to the number of units that the task uses
	 * while it runs.
	 */
	limits?: readonly string[] | Record<string, number>;
	/**
	 * Skip the submission if an equal task exists. The value says which tasks count: `waiting` ones,
	 * `unfinished` ones, or those submitted within the given number of seconds. If the submission is
	 * skipped, the response shows the existing task. Tasks are equal if they have the same type,
	 * queue, tenant and data. A period ends when its task is cancelled or deleted.
	 */
	unique?: "waiting" | "unfinished" | number;
	/**
	 * For `unique` and `debounce`, compare this text instead of the data. It counts within one type,
	 * queue and tenant.
	 */
	unique_key?: string;
	/**
	 * Run once, this many seconds after the last submission with the same `unique_key`, with the
	 * newest data. Without that key, submissions with equal data share a task. A submission during
	 * the run adds a task that runs afterwards.
	 */
	debounce?: number;
	/** For `debounce`, the longest wait in seconds after the first submission. */
	debounce_max?: number;
	/**
	 * For `debounce`, a number that grows with each change. Only a higher version replaces data that
	 * has a version.
	 */
	debounce_version?: number | bigint;
	/**
	 * For `debounce`, when the change was made. Quorate's clients set it; otherwise the order of
	 * arrival counts.
	 */
	debounce_at?: Date | string;
	/**
	 * Id of the task whose handler submits this task. A repeated submission may have another origin;
	 * the task keeps the first.
	 */
	origin?: string;
	/**
	 * The task is blocked until the tasks with these ids have completed. They must exist, or come
	 * earlier in the same batch.
	 */
	depends_on?: readonly (string | { readonly id: string })[];
	/**
	 * What happens if a task in `depends_on` does not complete. With `cancel`, this task is
	 * cancelled. With `run`, it runs when all of them have ended.
	 */
	on_dependency?: "cancel" | "run";
	/**
	 * Each time the task ends, the cluster submits a task of the given type, whose data describes the
	 * outcome.
	 */
	notify?: { type: string; queue?: string; on?: readonly Ending[] };
	/**
	 * The `origin_tenant` in the lease of the task whose handler submits this task. Unless this task
	 * has a `tenant`, it is erased with that tenant, and a `unique_key` counts within that tenant.
	 */
	origin_tenant?: string;
}

/** A task as the cluster stores it. Only `last_progress` is decrypted and converted. */
export interface Task<Progress = unknown> {
	id: string;
	type: string;
	status: Status;
	queue: string;
	/** Missing if it has more than 1 MiB. */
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
	/** The first paused step, of this task or of a descendant. `workflow_id` has that step. */
	paused?: { task_id: string; workflow_id: string; step: string; error: string };
	/** Likely mistakes in its arguments, steps or limits. */
	warnings?: string[];
	/** The page `/docs` of each node lists the other fields. */
	[field: string]: unknown;
}
