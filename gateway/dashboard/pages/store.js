// The store: its buckets, the keys of one, and the value of one of these.

import { change, part, read } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { brief, bytes, number, time } from "../format.js";
import { siblings } from "../navigation.js";
import {
	block,
	crumbs,
	empty,
	link,
	nextPage,
	p,
	request,
	rowButton,
	rowLink,
	table,
	titled,
} from "../parts.js";

const BUCKETS = { Bucket: "grow lead", Keys: "n", Size: "n" };
const KEYS = { Key: "grow lead", Version: "n wide", Size: "n", Expires: "n", "": "actions" };

const urlOf = (path) => path.map(part).join("/");

export const store = {
	title: ({ path }) => path[2] ?? path[1] ?? "Store",
	events: () => ({ kind: "key_stored,key_deleted,key_expired,key_evicted" }),
	load: ({ path, query }) =>
		read(urlOf(path), { cursor: query.cursor, values: path.length === 2 ? "false" : null }),

	view({ buckets, entries, next, value, version }, { path }) {
		const rows =
			buckets?.map(bucketRow) ?? entries?.map((entry) => keyRow([...path, entry.key], entry));
		return [
			path[1] &&
				crumbs(
					link(["store"], "Store"),
					...(path[2] ? [link(path.slice(0, 2), brief(path[1], 40))] : []),
				),
			titled(store.title({ path })),
			!path[1] && siblings("store"),
			!rows && block(`Version ${version}`, value),
			rows?.length > 0 && table("Store", buckets ? BUCKETS : KEYS, rows),
			rows?.length === 0 &&
				empty(
					"There are no keys",
					p("Store a value:"),
					request("store/cursors/orders", '{"value": 41}', "-X PUT "),
				),
			next && h("p.pages", nextPage(path, { cursor: next }, "Next page →")),
		];
	},
};

const bucketRow = (entry) => ({
	key: entry.name,
	cells: [rowLink(["store", entry.name], entry.name), number(entry.count), bytes(entry.bytes)],
});

const keyRow = (path, entry) => ({
	key: entry.key,
	cells: [
		[
			rowLink(path, entry.key),
			["final", "evictable"].map((tag) => entry[tag] && h("span.tag.wide", tag)),
		],
		String(entry.version),
		bytes(entry.bytes),
		entry.expires_at ? time(entry.expires_at) : "never",
		rowButton("Delete", entry.key, () => remove(path), { role: "store", queue: path[1] }),
	],
});

const remove = (path) =>
	ask({
		question: `Delete ${path[2]}?`,
		detail: "If it is a lock, its holder is not told.",
		isDangerous: true,
		run: () => change("DELETE", urlOf(path)),
		done: `${path[2]} is deleted.`,
	});
