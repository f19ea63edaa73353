// The logs of all nodes as bars on one scale.

import { h } from "./dom.js";
import { counted, number } from "./format.js";
import { may } from "./grants.js";
import { link } from "./parts.js";

const STEPS = 5; // How many steps the scale has.
// The scale covers at least this many log entries.
const SPAN_MIN = 50;
const GROWTH_SECONDS = 8; // The scale covers at least this many seconds of the log's growth.
// The nodes answer at different times, so a lag of a few entries is normal.
const IN_FLIGHT = 10;
const IN_FLIGHT_SECONDS = 0.3;

/** Find where each node's log ends, and choose a scale. `before` is the previous result. */
export function measured(nodes, before) {
	const at = performance.now();
	const ends = new Map();
	for (const { id, cluster: view } of nodes) {
		const ownMember = view?.members.find((member) => member.id === id);
		ends.set(
			id,
			view
				? { applied: view.applied_index, stored: ownMember?.match_index ?? view.applied_index }
				: { ...(before?.ends.get(id) ?? heardOf(id, nodes)), isSilent: true },
		);
	}
	const known = [...ends.values()].filter(({ applied }) => applied !== undefined);
	const newest = Math.max(0, ...known.map(({ stored }) => stored));
	const oldest = Math.min(newest, ...known.map(({ stored }) => stored));
	const rate = before ? Math.max(0, (newest - before.newest) / ((at - before.at) / 1000)) : 0;
	const needed = Math.max(SPAN_MIN, 1.5 * (newest - oldest), GROWTH_SECONDS * rate);
	// Keep a scale that is slightly too large, or it would change all the time.
	const isFit = before && needed <= before.span && before.span <= 8 * needed;
	return { at, ends, newest, rate, span: isFit ? before.span : round(needed) };
}

/** Return where an unresponsive node's log ends, according to the leader. */
function heardOf(id, nodes) {
	const leader = nodes.find(({ cluster: view }) => view?.role === "leader")?.cluster;
	const index = leader?.members.find((member) => member.id === id)?.match_index;
	return index ? { applied: index, stored: index } : {};
}

/** Round up to 50, 100, 250, 500, 1,000 and so on. */
function round(value) {
	const unit = 10 ** Math.floor(Math.log10(value));
	return unit * [1, 2.5, 5, 10].find((factor) => factor * unit >= value);
}

export function logs({ ends, newest, rate, span }, hashes) {
	const step = span / STEPS;
	const last = Math.max(span, Math.ceil((newest + 1) / step) * step);
	const first = last - span;
	const place = (index) => `${Math.min(100, Math.max(0, (100 * (index - first)) / span))}%`;
	const marks = Array.from({ length: STEPS }, (_, at) => first + at * step);
	return h(
		"section.logs",
		{ "aria-label": "Logs" },
		h(
			"h2",
			"Logs",
			h(
				"small",
				rate >= 1 && `${counted(Math.round(rate), "new entry", "new entries")} a second · `,
				may("read") && link(["log"], "Entries"),
			),
		),
		h(
			"dl",
			[...ends].map(([id, { applied, stored, isSilent }]) =>
				h(
					"div",
					{ key: id, class: isSilent ? "silent" : "" },
					h("dt", id),
					h(
						"dd.bar",
						{ "aria-hidden": "true" },
						h("i.stored", { style: { width: place(stored ?? 0) } }),
						h("i.applied", { style: { width: place(applied ?? 0) } }),
						marks.map((mark) => h("i.grid", { key: mark, style: { left: place(mark) } })),
					),
					h(
						"dd",
						applied === undefined ? "unknown" : number(applied),
						behind(newest - applied, rate),
					),
				),
			),
		),
		h(
			"p.scale",
			{ "aria-hidden": "true" },
			h(
				"span",
				marks.map((mark) => h("span", { key: mark, style: { left: place(mark) } }, number(mark))),
			),
		),
		h("p.hint", "Striped entries are not applied yet. ", agreement(ends, hashes)),
	);
}

const behind = (missing, rate) =>
	missing > Math.max(IN_FLIGHT, IN_FLIGHT_SECONDS * rate) &&
	h("small", ` · ${number(missing)} behind`);

/** Whether the nodes had the same state after the same entry. Any difference is reported. */
function agreement(ends, hashes) {
	const compared = [...hashes]
		.map(([index, seen]) => ({ index, ids: Object.keys(seen), states: Object.values(seen) }))
		.map((comparison) => ({ ...comparison, isEqual: new Set(comparison.states).size === 1 }))
		.filter(({ ids }) => ids.length > 1)
		.sort((a, b) => b.ids.length - a.ids.length || b.index - a.index);
	const best = compared.find(({ isEqual }) => !isEqual) ?? compared[0];
	if (!best) return ends.size > 1 && "The states of the nodes have not been compared yet.";
	const who = best.ids.length === ends.size ? `All ${ends.size} nodes` : best.ids.join(" and ");
	return best.isEqual
		? `✓ ${who} had the same state after entry ${number(best.index)}.`
		: h("b.bad", `✕ ${who} had different states after entry ${number(best.index)}.`);
}
