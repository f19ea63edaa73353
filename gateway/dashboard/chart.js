// Line charts over the last hour, with elections and restarts marked on the same axis.

import { h } from "./dom.js";
import { local } from "./format.js";

const HEIGHT = 120;
const TOP = 14;
const WORDS = {
	leader_changed: ["★", (node) => `${node} was elected`],
	quorum_lost: ["✕", () => "no leader was heard"],
	node_lost: ["▼", (node) => `${node} stopped answering`],
	node_back: ["▲", (node) => `${node} answers again`],
	node_started: ["▲", (node) => `${node} started`],
};

/**
 * A line chart. Each of the `lines` is `{ name, values, kind }`. Each value covers `step` seconds,
 * and the last step ends at `until`. `span` is the number of steps shown. `written` formats a
 * value. `round` rounds a value up for the scale.
 */
export function chart(options) {
	const { title, lines, marks, until, step, span, written, round = nice, width = 600 } = options;
	const end = Date.parse(until);
	const began = end - span * step * 1000;
	const most = round(Math.max(...lines.flatMap((line) => line.values.map((value) => value ?? 0))));
	const x = (time) => Math.min(1, (time - began) / (end - began)) * width;
	const y = (value) => TOP + (1 - value / most) * (HEIGHT - TOP);
	const latest = (line) => line.values.findLast((value) => value !== null) ?? 0;
	const shown = grouped(
		marks.filter((mark) => Date.parse(mark.time) > began),
		(end - began) / 60,
	);
	return h(
		"figure.chart",
		h(
			"figcaption",
			h("h3", title),
			lines.map((line) =>
				h("span", { class: `key ${line.kind}` }, line.name, " ", h("b", written(latest(line)))),
			),
		),
		h(
			"div.plot",
			h(
				"svg",
				{
					viewBox: `0 0 ${width} ${HEIGHT}`,
					preserveAspectRatio: "none",
					role: "img",
					"aria-label": told(title, lines, written),
				},
				[0.5, 1].map((share) =>
					h("line.grid", { x1: 0, x2: width, y1: y(most * share), y2: y(most * share) }),
				),
				shown.map(({ time }) => h("line.event", { x1: x(time), x2: x(time), y1: 0, y2: HEIGHT })),
				lines.map((line) =>
					h("path", {
						class: `curve ${line.kind}`,
						d: path(line.values, span, (at) => (at / span) * width, y),
					}),
				),
			),
			h("span.most", written(most)),
			shown.map(({ time, sign, texts }) =>
				h(
					"span.event",
					{
						style: { left: `${(x(time) / width) * 100}%` },
						title: texts.join("\n"),
						role: "img",
						"aria-label": texts.join(", "),
					},
					sign,
				),
			),
		),
		h(
			"div.axis",
			[0, 1 / 3, 2 / 3, 1].map((share) =>
				h("span", local(new Date(began + share * (end - began))).slice(-8, -3)),
			),
		),
	);
}

/** A small chart without axes, for a row of a table. `label` says what it shows. */
export function spark(values, label) {
	const most = Math.max(1, ...values);
	const width = 100 / values.length;
	const steps = values.map((value, at) => {
		if (value === null) return "";
		return `${command(values, at)}${(at * width).toFixed(1)} ${(19 - (value / most) * 18).toFixed(1)}h${width.toFixed(1)}`;
	});
	return h(
		"svg.spark",
		{ viewBox: "0 0 100 20", preserveAspectRatio: "none", role: "img", "aria-label": label },
		h("title", label),
		h("path.grid", { d: "M0 19h100" }),
		h("path.curve", { d: steps.join("") }),
	);
}

/**
 * Merge marks that are less than `apart` milliseconds from each other. A group that includes an
 * election gets the symbol for elections.
 */
function grouped(marks, apart) {
	const groups = [];
	for (const mark of marks) {
		const time = Date.parse(mark.time);
		const [sign, says] = WORDS[mark.kind] ?? ["·", () => mark.kind];
		const text = `${local(new Date(time))}: ${says(mark.node)}`;
		const last = groups.at(-1);
		if (last && time - last.time < apart) {
			last.texts.push(text);
			if (sign === "★") last.sign = sign;
		} else groups.push({ time, sign, texts: [text] });
	}
	return groups;
}

/** The SVG path command for a point: start a new line after a gap, or else continue the line. */
const command = (values, at) => ((values[at - 1] ?? null) === null ? "M" : "L");

/** Build the SVG path of a line. Null values leave gaps in the line. */
function path(values, span, x, y) {
	const first = span - values.length;
	const points = values.map((value, at) => {
		if (value === null) return "";
		return `${command(values, at)}${x(first + at + 1).toFixed(1)} ${y(value).toFixed(1)}`;
	});
	return points.join("");
}

/** Round a duration up to a simple number of seconds, minutes, hours or days. */
export function niceDuration(seconds) {
	const unit = [86400, 3600, 60].find((each) => seconds > each) ?? 1;
	return nice(seconds / unit) * unit;
}

/** Round up to a simple number, such as 150 or 4,000. */
function nice(value) {
	if (value <= 0) return 1;
	const power = 10 ** Math.floor(Math.log10(value));
	return [1, 1.5, 2, 3, 4, 5, 6, 8, 10].find((factor) => factor * power >= value) * power;
}

function told(title, lines, written) {
	const highest = (line) => written(Math.max(...line.values.map((value) => value ?? 0), 0));
	return `${title}. ${lines.map((line) => `${line.name}: ${highest(line)} at most`).join(", ")}.`;
}
