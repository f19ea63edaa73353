// Line icons on a grid of 16 by 16. They are decoration: a text or a label says the same.

import { h } from "./dom.js";

const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
const RING = circle(8, 8, 6);
const PATHS = {
	logo: `${circle(8, 4, 2)}${circle(3.5, 11.5, 2)}${circle(12.5, 11.5, 2)}M7 5.8l-2.5 4M9 5.8l2.5 4M5.5 11.5h5`,
	overview: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
	tasks: "M2 4h1M6 4h8M2 8h1M6 8h8M2 12h1M6 12h8",
	workflows: `${circle(3.5, 8, 1.8)}${circle(12.5, 3.8, 1.8)}${circle(12.5, 12.2, 1.8)}M5.3 8H8M10.7 3.8H8v8.4h2.7`,
	types: "M5 4.5 1.5 8 5 11.5M11 4.5 14.5 8 11 11.5M9 3 7 13",
	tenants: `${circle(8, 5, 2.6)}M2.5 14c.5-5 10.5-5 11 0`,
	warning: "M8 2 14.5 13.5h-13zM8 6.5v3M8 11.5v.1",
	queues: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
	limits: "M3.2 13a6.3 6.3 0 1 1 9.6 0M8 9.5l3-3.5",
	schedules: "M2.5 3.5h11v10h-11zM2.5 7h11M5.5 2v3M10.5 2v3",
	workers:
		"M4 4h8v8H4zM6.5 1.5V4M9.5 1.5V4M6.5 12v2.5M9.5 12v2.5M1.5 6.5H4M1.5 9.5H4M12 6.5h2.5M12 9.5h2.5",
	store: "M2.5 4c0-2.7 11-2.7 11 0s-11 2.7-11 0v8c0 2.7 11 2.7 11 0V4M2.5 8c0 2.7 11 2.7 11 0",
	cluster: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1",
	search: `${circle(7, 7, 4.5)}M10.5 10.5 14 14`,
	menu: "M2 4h12M2 8h12M2 12h12",
	sun: `${circle(8, 8, 2.7)}M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M3.4 12.6l.7-.7M11.9 4.1l.7-.7`,
	moon: "M13.5 9.7A5.9 5.9 0 1 1 6.3 2.5a5.5 5.5 0 0 0 7.2 7.2",
	question: `${RING}M6.3 6.5c0-2.2 3.4-2.2 3.4 0 0 1.2-1.7 1.2-1.7 2.4M8 11.2v.1`,
	info: `${RING}M8 7.5v3.5M8 5v.1`,
	ring: RING,
	clock: `${RING}M8 4.8V8l2.2 1.4`,
	dots: `${RING}M5.3 8h.1M8 8h.1M10.6 8h.1`,
	play: `${RING}M6.8 5.8v4.4L10.3 8z`,
	check: `${RING}M5.4 8.2l1.8 1.8 3.4-3.8`,
	cross: `${RING}M6 6l4 4M10 6l-4 4`,
	slash: `${RING}M3.8 12.2l8.4-8.4`,
	minus: `${RING}M5.5 8h5`,
	again: "M13.3 9.5a5.5 5.5 0 1 1-.5-4.2M13.3 2v3.6H9.7",
	pause: "M5.5 3.5v9M10.5 3.5v9",
	up: "M4 12l8-8M6 4h6v6",
	down: "M4 4l8 8M12 6v6H6",
	next: "M6 4l4 4-4 4",
	tray: "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.5h3l1-1.5H14",
	download: "M8 2v8M4.5 7 8 10.5 11.5 7M2.5 13.5h11",
};

export const icon = (name) =>
	h("svg.icon", { viewBox: "0 0 16 16", "aria-hidden": "true" }, h("path", { d: PATHS[name] }));
