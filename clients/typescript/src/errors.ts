// The errors of the client. They have the names of Python's exceptions.

import type { Task } from "./tasks.js";

export class QuorateError extends Error {
	override name = this.constructor.name;
}

/** A value does not fit its type, or cannot travel exactly. The message names its place. */
export class InvalidValue extends QuorateError {}

/** A key is missing or wrong, or an encrypted value was changed. */
export class EncryptionError extends QuorateError {}

/** No node has executed the request in time. It is safe to repeat. */
export class NoQuorum extends QuorateError {}

/** No response has arrived in time, but the request may have been executed. */
export class OutcomeUnknown extends QuorateError {
	/** After a submission: the ids with which it is safe to repeat. */
	taskIds: string[] = [];
}

/** The cluster has rejected the request. */
export class RequestRefused extends QuorateError {
	readonly status: number;
	/** The reason for programs, such as `task_unknown`. */
	readonly code: string;
	readonly errors: { field: string; message: string }[];
	/** All fields of the response. */
	readonly problem: Problem;

	constructor(status: number, problem: Problem) {
		const code = problem.code ?? "unknown";
		super(`${problem.detail ?? `the node answered with HTTP ${status}`} (${code})`);
		this.status = status;
		this.code = code;
		this.errors = problem.errors ?? [];
		this.problem = problem;
	}
}

export interface Problem {
	code?: string;
	detail?: string;
	errors?: { field: string; message: string }[];
	[field: string]: unknown;
}

/** The task runs again, and its new output replaces the values that the reader has received. */
export class Restarted extends QuorateError {}

/** The task has ended without a result. */
export class NoResult extends QuorateError {
	readonly task: Task;

	constructor(task: Task) {
		const reason = task.error === null ? "" : `: ${task.error}`;
		const warnings = (task.warnings ?? []).map((text) => `\nWarning: ${text}`).join("");
		super(`task ${task.id} of type '${task.type}' ${task.status}${reason}${warnings}`);
		this.task = task;
	}
}

export class TaskFailed extends NoResult {}
export class TaskCancelled extends NoResult {}
export class TaskExpired extends NoResult {}

/** A handler throws it to fail its task without a further attempt. */
export class GiveUp extends Error {
	override name = "GiveUp";
}

// A minifier renames classes, but not the keys of an object.
for (const [value, kind] of Object.entries({
	...{ QuorateError, InvalidValue, EncryptionError, NoQuorum, OutcomeUnknown, RequestRefused },
	...{ Restarted, NoResult, TaskFailed, TaskCancelled, TaskExpired, GiveUp },
})) {
	Object.defineProperty(kind, "name", { value });
}
