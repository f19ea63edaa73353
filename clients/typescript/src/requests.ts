// A request and its answer, whether they travel over HTTP or over a WebSocket.

import type { Members } from "./msgpack.js";

/** The operations by their names in docs/reference/connect.md, with their forms in HTTP. */
export const ROUTES = {
	submit: "POST /tasks",
	submit_batch: "POST /tasks/batch",
	time: "GET /time",
	task: "GET /tasks/{id}",
	task_value: "GET /tasks/{id}/{of}", // Only over HTTP.
	task_output: "GET /tasks/{id}/output",
	watch_task: "GET /tasks/{id}/watch",
	newest_step: "GET /tasks/{id}/steps/newest",
	signal: "POST /tasks/{task_id}/signals/{name}",
	cancel: "DELETE /tasks/{id}",
	resume: "POST /tasks/{id}/resume",
	register: "POST /workers",
	lease: "POST /workers/{id}/lease",
	heartbeat: "POST /workers/{id}/heartbeat",
	announce_stop: "POST /workers/{id}/stopping",
	leave: "DELETE /workers/{id}",
	emit: "POST /tasks/{id}/output",
	progress: "POST /tasks/{id}/progress",
	complete: "POST /tasks/{id}/complete",
	fail: "POST /tasks/{id}/fail",
	release: "POST /tasks/{id}/release",
} as const;

export type Operation = keyof typeof ROUTES;

export interface Request {
	name: Operation;
	/** Those of the path, the query and the body. A function is called for each attempt. */
	parameters: Members | (() => Members);
	signal?: AbortSignal;
	/** For a long poll: how long the node may wait before it answers. */
	waitSeconds?: number;
	/** How long to wait for an answer after that, before the next node is asked. */
	answerSeconds?: number;
	patienceSeconds?: number;
	/** Called for each part of a successful response. A WebSocket does not show parts. */
	onPart?: () => void;
	needsHttp?: boolean;
}

/** A request as one node gets it. */
export interface Attempt extends Pick<Request, "onPart" | "needsHttp"> {
	name: Operation;
	parameters: Members;
	/** The header `Prefer`. */
	prefer: string;
	token: string | undefined;
	timeoutSeconds: number;
	signal: AbortSignal | undefined;
}

export interface Answer {
	status: number;
	/** For an error, a `Problem`. It has a `code` only if it comes from a node. */
	value: unknown;
	retryAfterSeconds?: number;
}

/** The status of a request that was not sent. */
export const UNREACHED = 0;
/** The status of a request that may have been executed. */
export const LOST = 504;

export function unanswered(status: number, detail: string): Answer {
	return { status, value: { detail } };
}

/** Whether a second execution does no harm. */
export function isRepeatable(name: Operation): boolean {
	return name !== "resume";
}
