// The messages that are published while this page is open. The cluster does not store them.

import { get } from "../api.js";
import { h } from "../dom.js";
import { ago, brief, time } from "../format.js";
import { siblings } from "../navigation.js";
import { empty, finder, p, request, rowLink, table, titled } from "../parts.js";
import { go } from "../route.js";

const ROWS = 100;
const COLUMNS = { Topic: "name lead", Message: "grow", Seen: "n state" };

export const topics = {
	title: () => "Topics",
	events: () => null,
	every: () => 1_000,

	async load({ query: { prefix } }, before) {
		const previous = before && before.prefix === prefix ? before : { seen: [], count: 0 };
		const parameters = { prefix, cursor: previous.next, wait: 0 };
		const page = await get("topics", parameters).catch((problem) => {
			if (![403, 422].includes(problem.status)) throw problem;
			return { messages: [], refusal: problem.message }; // Another prefix may be allowed.
		});
		const added = page.messages.map(({ topic, data }, at) => ({
			topic,
			text: brief(data, 300),
			key: previous.count + at,
			at: ago(0),
		}));
		const seen = [...added.reverse(), ...previous.seen].slice(0, ROWS);
		return {
			...page,
			prefix,
			seen,
			count: previous.count + added.length,
			gap: previous.gap || page.gap,
		};
	},

	view: ({ prefix, seen, count, gap, refusal }) => [
		titled(
			"Topics",
			finder("Topics that begin with", prefix, (text) => go(["topics"], { prefix: text })),
		),
		siblings("topics"),
		gap && h("p.hint", "Some messages were missed."),
		count > ROWS &&
			h(
				"p.hint",
				`The newest ${ROWS} are shown. `,
				h("code", "quorate subscribe"),
				" prints every new message.",
			),
		seen.length
			? table("Messages", COLUMNS, seen.map(row))
			: refusal
				? empty("Enter another prefix", p(`The node says: ${refusal}.`))
				: empty(
						"Listening for messages",
						p("Messages are not stored, so only new ones appear here. To publish one:"),
						request(`topics/${prefix ?? "news"}`, '{"data": "Hello"}'),
					),
	],
};

const row = ({ key, topic, text, at }) => ({
	key,
	cells: [rowLink(["topics"], topic, { prefix: topic }), h("code.data", text), time(at)],
});
