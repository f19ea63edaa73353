// The settings that clients and workers share, and their defaults from the environment.

import type { Declarations } from "./declarations.js";
import { isMembers } from "./msgpack.js";

export type Token = string | undefined | (() => string | undefined | Promise<string | undefined>);

export interface Settings<T> {
	/** The value `tasks` of the file that `quorate codegen` writes. */
	tasks?: Declarations<T>;
	/** The nodes, as a list or separated by commas. Default: `QUORATE_URL`, or port 5000 here. */
	urls?: string | readonly string[];
	/** A function is called often, so it should cache its token. Default: `QUORATE_TOKEN`. */
	token?: Token;
	/** Default: `QUORATE_ENCRYPTION_KEYS`. */
	encryptionKeys?: string;
	/** Whether concurrent requests share a WebSocket, if the runtime has one. Default: true. */
	webSocket?: boolean;
}

const SHARED = ["tasks", "urls", "token", "encryptionKeys", "webSocket"] as const;

/** Return `given` if it has only `known` options. In JavaScript, no compiler finds a wrong name. */
export function only<T extends object>(given: T, ...known: (keyof T & string)[]): T {
	const expected = known.join(", ");
	if (!isMembers(given)) throw new TypeError(`the options must be an object with: ${expected}`);
	const unknown = Object.keys(given).find((name) => !known.some((each) => each === name));
	if (unknown === undefined) return given;
	throw new TypeError(`unknown option '${unknown}', expected one of: ${expected}`);
}

/** `own` names the settings that the caller takes in addition. */
export function withDefaults<T extends Settings<unknown>>(
	settings: T,
	...own: (keyof T & string)[]
) {
	only(settings, ...SHARED, ...own);
	return {
		urls: parseUrls(settings.urls ?? variable("QUORATE_URL") ?? "http://127.0.0.1:5000"),
		token: settings.token ?? variable("QUORATE_TOKEN"),
		encryptionKeys: settings.encryptionKeys ?? variable("QUORATE_ENCRYPTION_KEYS") ?? "",
		webSocket: settings.webSocket ?? true,
	};
}

export async function currentToken(token: Token): Promise<string | undefined> {
	const text = (typeof token === "function" ? await token() : token)?.trim();
	// `fetch` would quote the token in its error.
	if (text && /[^!-~]/.test(text)) throw new TypeError("the token must be ASCII without spaces");
	return text;
}

function variable(name: string): string | undefined {
	const { process } = globalThis as { process?: { env: Record<string, string | undefined> } };
	return process?.env[name] || undefined;
}

function parseUrls(given: string | readonly string[]): string[] {
	const parts = (typeof given === "string" ? given.split(",") : given).map((part) => part.trim());
	const urls = parts.filter(Boolean).map((part) => {
		if (part.includes("@")) throw new TypeError("a node URL cannot have a password: use `token`");
		const url = part.includes("://") ? part : `http://${part}`;
		if (/^https?:\/\/[^?#]+$/.test(url) && URL.canParse(url)) return url.replace(/\/+$/, "");
		throw new TypeError(
			`'${part}' is not a valid node URL, expected one like http://127.0.0.1:5000`,
		);
	});
	if (urls.length > 0) return urls;
	throw new TypeError("no node URL given, expected one like http://127.0.0.1:5000");
}
