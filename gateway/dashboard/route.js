// The URL fragment holds the page's path and filters, so users can share a link to what they see.

import { WORDS } from "./format.js";

/**
 * Parse the URL fragment. For example, `#/tasks?status=failed` becomes `{ path: ["tasks"], query: {
 * status: "failed" } }`.
 */
export function current() {
	const [path, search] = location.hash.replace(/^#\/?/, "").split("?");
	const query = Object.fromEntries(new URLSearchParams(search));
	query.status &&= Object.keys(WORDS).find((name) => WORDS[name] === query.status) ?? query.status;
	return { path: path.split("/").filter(Boolean).map(decoded), query };
}

/** Copy an object without the properties that are null, undefined or an empty string. */
export const withoutEmpty = (object) =>
	Object.fromEntries(Object.entries(object).filter(([, value]) => (value ?? "") !== ""));

/** Build a query string such as `?status=failed`. It is empty if no parameter has a value. */
export function search(query) {
	const text = String(new URLSearchParams(withoutEmpty(query)));
	return text && `?${text}`;
}

/** The link to a page. Fields of `query` without a value are left out. */
export function to(path, query = {}) {
	return `#/${path.map(encodeURIComponent).join("/")}${search(query)}`;
}

export function go(path, query) {
	location.hash = to(path, query);
}

/** Change some filters, and go to the first page. The address may be newer than what is drawn. */
export function refine(changes) {
	const { path, query } = current();
	go(path, { ...query, cursor: null, ...changes });
}

function decoded(part) {
	try {
		return decodeURIComponent(part);
	} catch {
		return part;
	}
}
