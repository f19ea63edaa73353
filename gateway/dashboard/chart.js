// Charts over time. The lines are SVG and stretch with the page; all text is HTML and does not.

import { h, paint } from "./dom.js";
import { local } from "./format.js";
import { clockTicks, multiples, roundNumber, share } from "./scales.js";

const BOX = { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img" };
const MARKS = { deployment: "deployment", cluster: "cluster event" };

/**
 * Each of the `lines` is `{ name, values, colour, isDashed, isPlain }`, with a value or null for
 * each step of `period`. A plain line has no area below it.
 * Each of the `marks` is `{ time, kind, text, label }`. `format` formats a value, and
 * `round` chooses the distance between the lines of the grid.
 */
export function chart({ title, lines, marks, period, format, round = roundNumber }) {
	const count = lines[0].values.length;
	const step = period.step_seconds * 1000;
	// A value is drawn at the end of its step and a mark at the start of its step, so that no line
	// changes before its cause.
	const start = Date.parse(period.since) + step;
	const now = Date.parse(period.until);
	const end = start + (count - 1) * step;
	const x = (time) => Math.max(0, Math.min(1, (time - start) / (end - start)));
	const startOfStep = (time) => start + Math.floor((time - start) / step) * step;
	const highest = Math.max(...lines.map(highestOf)) || 1;
	const drawn = lines.filter((line) => highestOf(line) > 0);
	const levels = multiples(round(highest / 5), highest);
	const most = levels.at(-1);
	const visibleMarks = marks.filter(({ time }) => time >= start - step);
	const labelled = visibleMarks.findLast(({ label }) => label);
	const summaries = lines.map((line) => `${line.name}: ${format(highestOf(line))} at most`);
	// The dots and the tooltip for the step `at`. The class `late` puts a text left of its point.
	const tip = (at) =>
		h(
			"div",
			{ class: at > count / 2 ? "late" : "", style: { left: share(at / (count - 1)) } },
			lines.map(
				({ values, colour }) =>
					values[at] !== null &&
					h("i", { class: colour, style: { bottom: share(values[at] / most) } }),
			),
			h(
				"div.tip",
				h("p.quiet", `until ${local(new Date(Math.min(now, start + at * step)))}`),
				lines.map((line) =>
					h("p", key(line), h("b", line.values[at] === null ? "–" : format(line.values[at]))),
				),
				visibleMarks
					.filter(({ time }) => Math.abs(time - start - at * step) < step)
					.slice(-3)
					.map(({ text, time }) => h("p.quiet", `${text} at ${local(new Date(time))}`)),
			),
		);
	return h(
		"figure.chart",
		h(
			"figcaption",
			h("h2", title),
			lines.length > 1 && lines.map(key),
			[...new Set(visibleMarks.map(({ kind }) => kind))].map((kind) =>
				h("span", { class: `key ${kind}` }, MARKS[kind]),
			),
		),
		h(
			"div.plot",
			{ role: "group", "aria-label": title, tabindex: "0", ...pointing(count, tip) },
			h("div.cursor", { opaque: true, "aria-live": "polite" }),
			!drawn.length && h("p", "None in this time"),
			(drawn.length ? levels : [0]).map((level) =>
				h("div.level", { style: { bottom: share(level / most) } }, h("span", format(level))),
			),
			h(
				"svg",
				{ ...BOX, "aria-label": summaries.join(", ") },
				drawn.toReversed().map((line) => curve(line, most)),
			),
			h(
				"div.axis",
				clockTicks(start, end)
					.filter(([time]) => time <= now)
					.map(([time, label]) => h("span", { style: { left: share(x(time)) } }, label)),
			),
			h(
				"div",
				visibleMarks.map((mark) =>
					h(
						"span",
						{
							class: `event ${mark.kind} ${x(mark.time) > 0.7 ? "late" : ""}`,
							style: { left: share(x(startOfStep(mark.time))) },
							role: "img",
							"aria-label": mark.text,
						},
						mark === labelled && h("b", mark.label),
					),
				),
			),
		),
	);
}

/** A small chart without axes. `label` says what it shows. It needs two values, not all zero. */
export const spark = (values, label, colour = "accent") =>
	h(
		"svg.spark",
		{ ...BOX, "aria-label": label },
		h("title", label),
		values.filter((value) => value !== null).length > 1 &&
			values.some(Boolean) &&
			curve({ values, colour }, 1.08 * highestOf({ values })),
	);

const highestOf = ({ values }) => Math.max(0, ...values);

const key = ({ name, colour, isDashed }) =>
	h("span.key", h("i", { class: `${colour} ${isDashed ? "dashed" : ""}` }), name);

/** The handlers that show the values of a step, chosen by the pointer or by the arrow keys. */
function pointing(count, tip) {
	const show = (plot, at) => {
		plot.pointedAt = Math.max(0, Math.min(count - 1, at));
		paint(plot.firstChild, tip(plot.pointedAt));
	};
	const hide = ({ currentTarget: plot }) => paint(plot.firstChild);
	const point = ({ currentTarget: plot, clientX }) => {
		const { left, width } = plot.getBoundingClientRect();
		show(plot, Math.round(((clientX - left) / width) * (count - 1)));
	};
	const onkeydown = ({ currentTarget: plot, key }) => {
		const move = { ArrowLeft: -1, ArrowRight: 1 }[key];
		if (move) show(plot, (plot.pointedAt ?? count) + move);
	};
	return { onpointermove: point, onclick: point, onpointerleave: hide, onblur: hide, onkeydown };
}

/** A line and the area below it. Null values leave gaps, and a value between gaps is a dot. */
function curve({ values, colour, isDashed, isPlain = isDashed }, most) {
	const pieces = []; // Each is a list of the points between two gaps.
	for (const [at, value] of values.entries()) {
		if (value === null) continue;
		if ((values[at - 1] ?? null) === null) pieces.push([]);
		const point = [at / (values.length - 1), 1 - value / most];
		pieces.at(-1).push(point.map((fraction) => (100 * fraction).toFixed(2)));
	}
	const line = (points) => `M${points.join("L")}`;
	const area = (points) => `${line(points)}V100H${points[0][0]}z`; // Down, and back to the start.
	const dot = (points) => `${line(points)}h.01`; // A very short line.
	const singles = pieces.filter(({ length }) => length === 1);
	return h(
		"g",
		{ class: `${colour} ${isDashed ? "dashed" : ""}` },
		!isPlain && h("path.area", { d: pieces.map(area).join("") }),
		h("path.curve", { d: pieces.map(line).join("") }),
		h("path.curve.single", { d: singles.map(dot).join("") }),
	);
}
