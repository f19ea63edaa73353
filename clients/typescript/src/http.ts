// Sends one attempt of a request with `fetch`.

import { fromBase64 } from "./encryption.js";
import { InvalidValue } from "./errors.js";
import { type Bytes, isMembers, pack, unpack } from "./msgpack.js";
import {
	type Answer,
	type Attempt,
	isRepeatable,
	LOST,
	ROUTES,
	UNREACHED,
	unanswered,
} from "./requests.js";
import { messageOf } from "./thrown.js";
import { unlessAborted } from "./waiting.js";

const MSGPACK = "application/msgpack";
const USUAL_HEADER_BYTES = 8_000;
const GREETING_SECONDS = 3;
const BYTES_PER_SECOND_MIN = 256 * 1024;

/** The id of a node's cluster, if it names one, or else why the node was not reached. */
export type Greeting = { clusterId?: string; failure?: Answer };

export async function greet(url: string): Promise<Greeting> {
	try {
		const { status, headers } = (await exchange(`${url}/livez`, {}, GREETING_SECONDS)).response;
		if (status < 500) return { clusterId: headers.get("Quorate-Cluster-Id") ?? undefined };
		const failure = unanswered(UNREACHED, `it answered with HTTP ${status}`);
		return { failure: { ...failure, retryAfterSeconds: retryAfter(headers) } };
	} catch (error) {
		return { failure: unanswered(UNREACHED, messageOf(error)) };
	}
}

/** `onTransfer` gets the time that the body may take on a slow link. */
export async function overHttp(
	url: string,
	attempt: Attempt,
	onTransfer: (seconds: number) => void,
): Promise<Answer> {
	const { name, token, prefer, signal } = attempt;
	const { method, target, body } = encoded(attempt);
	const headers = {
		Accept: MSGPACK,
		...(body && { "Content-Type": MSGPACK }),
		...(token && { Authorization: `Bearer ${token}` }),
		...(prefer && { Prefer: prefer }),
	};
	const transfer = (body?.length ?? 0) / BYTES_PER_SECOND_MIN;
	onTransfer(transfer);
	// Deno's `fetch` resends a request whose connection closes, unless its body is a stream. Bun's
	// does so unless the connection is new.
	const content =
		body && !isRepeatable(name)
			? { body: new Blob([body]).stream(), duplex: "half", keepalive: false }
			: { body };
	try {
		const init = { method, headers, ...content };
		const seconds = attempt.timeoutSeconds + transfer;
		return decoded(await exchange(url + target, init, seconds, attempt), token?.length ?? 0);
	} catch (error) {
		signal?.throwIfAborted();
		if (error instanceof InvalidValue) throw error;
		// Only Node.js gives this code, and it resends nothing.
		const isUnsent = (error as { cause?: { code?: string } }).cause?.code === "ECONNREFUSED";
		return unanswered(isUnsent ? UNREACHED : LOST, messageOf(error));
	}
}

function encoded({ name, parameters }: Attempt) {
	const [method, template] = ROUTES[name].split(" ") as [string, string];
	const path = template.replace(/{(\w+)}/g, (_, key) => encodeURIComponent(`${parameters[key]}`));
	const rest = Object.entries(parameters).filter(([key]) => !template.includes(`{${key}}`));
	if (method === "POST") return { method, target: path, body: pack(Object.fromEntries(rest)) };
	const query = rest.filter(([, value]) => value !== null) as string[][];
	return { method, target: query.length > 0 ? `${path}?${new URLSearchParams(query)}` : path };
}

/** Give up if the response, or the next part of its body, takes longer than `seconds`. */
async function exchange(
	url: string,
	init: RequestInit,
	seconds: number,
	{ signal, onPart }: Partial<Attempt> = {},
) {
	const ending = new AbortController();
	const end = () => ending.abort(new Error(`timed out after ${Math.round(seconds)} s`));
	let timer = setTimeout(end, seconds * 1000);
	const receive = async () => {
		// Some frameworks replace `fetch` with one that caches by default.
		const response = await fetch(url, {
			...init,
			cache: "no-store",
			redirect: "manual",
			signal: ending.signal,
		});
		const reader = response.body?.getReader();
		const parts: Bytes[] = [];
		for (let part = await reader?.read(); part?.value; part = await reader?.read()) {
			parts.push(part.value);
			if (response.ok) onPart?.();
			clearTimeout(timer);
			timer = setTimeout(end, seconds * 1000);
		}
		const content = parts.length === 1 ? parts[0] : await new Blob(parts).arrayBuffer();
		return { response, content: new Uint8Array(content as ArrayBuffer) };
	};
	try {
		return await unlessAborted(receive(), signal);
	} catch (error) {
		ending.abort();
		throw error;
	} finally {
		clearTimeout(timer);
	}
}

function decoded(
	{ response, content }: { response: Response; content: Bytes },
	tokenBytes: number,
): Answer {
	const { status, ok, headers } = response;
	const type = headers.get("Content-Type") ?? "";
	const read = () =>
		type.startsWith(MSGPACK)
			? unpack(content)
			: JSON.parse(new TextDecoder().decode(content), revived);
	if (ok) {
		if (type.startsWith(MSGPACK) || type.includes("json")) return { status, value: read() };
		throw new TypeError(`it answered with '${type}', so it is not a node`);
	}
	const problem = type.startsWith("application/problem+json") ? read() : undefined;
	const value = typeof problem?.code === "string" ? problem : ofProxy(status, tokenBytes);
	return { status, value, retryAfterSeconds: retryAfter(headers) };
}

/** What can be said of a proxy's error page. */
function ofProxy(status: number, tokenBytes: number): { detail?: string } {
	if (tokenBytes <= USUAL_HEADER_BYTES || ![400, 431, 494].includes(status)) return {};
	return {
		detail: `a reverse proxy answered with HTTP ${status} to a token of ${tokenBytes} bytes: let it take longer headers (in nginx: large_client_header_buffers 4 32k)`,
	};
}

/** `Retry-After` is a number of seconds, or a date (RFC 9110, §10.2.3). */
function retryAfter(headers: Headers): number {
	const text = headers.get("Retry-After") ?? "";
	return /^\d+$/.test(text) ? Number(text) : (Date.parse(text) - Date.now()) / 1000 || 0;
}

/** Only errors, and large values that were sent as JSON, arrive as JSON. */
function revived(_key: string, value: unknown, context?: { source?: string }): unknown {
	if (isMembers(value) && typeof value.$bytes === "string" && Object.keys(value).length === 1) {
		return fromBase64(value.$bytes);
	}
	if (typeof value !== "number" || Math.abs(value) < 2 ** 53 || Math.abs(value) > 2 ** 64) {
		return value;
	}
	if (context?.source) return /^-?\d+$/.test(context.source) ? BigInt(context.source) : value;
	throw new InvalidValue(
		"a value of over 1 MiB in JSON has a number beyond 2^53, which needs Node.js 22 or later",
	);
}
