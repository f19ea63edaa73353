// Requests to the node that served this page.

import { authorization } from "./access.js";
import { parsed } from "./exact.js";
import { ago, compareClock } from "./format.js";
import { search } from "./route.js";

const TIMEOUT_MS = 10_000;
export const SEARCH_MS = 70_000; // A node gives up a search of all tasks after a minute.
export const LIMIT_MAX = 1_000; // The most items or groups that a node returns at once.

/** Reads wait for this log entry, to show the user's own changes. */
export const lastWrite = { index: 0 };

/** Seconds since the node last heard from a leader. The node's data is at least that old. */
export const staleness = { seconds: 0 };

/** An error response, or no response at all (`code` is "unreachable"). */
export class Problem extends Error {
	constructor({ detail, code, status = 0, title = "", ...fields }) {
		super(detail || title || `the request failed with status ${status}`);
		Object.assign(this, { code, status, fields });
	}
}

/** Read `path`. Fields of `query` without a value are left out. */
export function get(path, query = {}, timeoutMs = TIMEOUT_MS) {
	return request("GET", path, { query, timeoutMs });
}

/**
 * Read from the node's own state, which needs no quorum. The response includes all changes that this
 * page has made.
 */
export function read(path, query = {}, timeoutMs = TIMEOUT_MS) {
	const freshness = { consistency: "stale", min_index: lastWrite.index || null };
	return get(path, { ...query, ...freshness }, timeoutMs);
}

/** Read all pages of the list `name`, as if it had only one. */
export async function readAll(name) {
	const items = [];
	let cursor;
	do {
		const page = await read(name, { cursor, limit: LIMIT_MAX });
		items.push(...page[name]);
		cursor = page.next;
	} while (cursor);
	return { [name]: items };
}

/**
 * Send a request that changes something. `body` is an object, or its text in JSON.
 * Unless the node has refused it, the problem's `mayHaveHappened` is true.
 */
export async function change(method, path, body, timeoutMs) {
	try {
		return await request(method, path, { body, timeoutMs });
	} catch (problem) {
		// A reverse proxy's error has no code, and may come after the node has got the request.
		const isRefusal = problem.code && /^(4..|503)$/.test(problem.status);
		throw Object.assign(problem, { mayHaveHappened: !isRefusal && !body?.dry_run });
	}
}

/**
 * A UUIDv7 for a request that creates something. If the connection breaks before the response, a
 * browser sends even a POST again by itself.
 */
export function newId() {
	const time = Date.parse(ago(0)).toString(16).padStart(12, "0");
	const digit = () => (crypto.getRandomValues(new Uint8Array(1))[0] % 16).toString(16);
	return `${time.slice(0, 8)}-${time.slice(8)}-7xxx-8xxx-xxxxxxxxxxxx`.replaceAll("x", digit);
}

/** Read a value of any size as a `Blob`, without parsing it. */
export async function readWhole(path) {
	const response = await fetch(path, {
		headers: { Accept: "application/json", ...(await authorization()) },
	});
	if (!response.ok) throw new Problem({ ...(await response.json()), status: response.status });
	return response.blob();
}

async function request(method, path, { query = {}, body, timeoutMs = TIMEOUT_MS }) {
	const headers = { Accept: "application/json", ...(await authorization()) };
	if (method === "GET") headers.Prefer = "return=minimal"; // A large result is only offered as a file.
	const options = { method, signal: AbortSignal.timeout(timeoutMs), headers };
	if (body !== undefined) {
		options.body = typeof body === "string" ? body : JSON.stringify(body);
		options.headers["Content-Type"] = "application/json";
	}
	let response, content;
	try {
		response = await fetch(path + search(query), options);
		content = parsed(await response.text());
	} catch (error) {
		const why = options.signal.aborted ? `within ${timeoutMs / 1000} s` : `(${error.message})`;
		throw new Problem({ code: "unreachable", detail: `no answer from this node ${why}` });
	}
	compareClock(response.headers.get("Date"));
	const age = response.headers.get("Quorate-Staleness");
	if (age !== null) staleness.seconds = Number(age.replace("inf", "Infinity"));
	if (!response.ok) throw new Problem({ ...content, status: response.status });
	const appliedIndex = Number(response.headers.get("Quorate-Applied-Index"));
	if (method !== "GET") lastWrite.index = Math.max(lastWrite.index, appliedIndex);
	return content;
}

/** Escape a name for a path. */
export const part = encodeURIComponent;
