// Reports of fault-injection tests. Each report opens in a separate tab.

import { get, part } from "../api.js";
import { h } from "../dom.js";
import { brief, duration, time } from "../format.js";
import { siblings } from "../navigation.js";
import { command, empty, p, status, table, titled } from "../parts.js";

const EVERY_MS = 10_000;
const RUN = "quorate chaos run kill-the-leader";
const COLUMNS = {
	Verdict: "state",
	Experiment: "name lead",
	"Most important finding": "grow",
	"Longest time without a write": "n wider",
	Began: "n",
};

export const chaos = {
	title: () => "Experiments",
	events: () => null,
	every: () => EVERY_MS,
	load: () => get("dashboard/reports"),

	view({ folder, reports }) {
		return [
			titled("Experiments"),
			siblings("chaos"),
			h(
				"p.hint",
				"Experiments inject faults into small clusters of their own. They do not touch this cluster.",
			),
			reports.length
				? [
						table("Experiments", COLUMNS, reports.map(row)),
						h("p.pages.hint", `These reports are in ${folder}. To add one, run: `),
						command(RUN),
					]
				: none(folder),
		];
	},
};

const row = (report) => ({
	key: report.file,
	cells: [
		status(report.verdict),
		h(
			"a",
			{
				href: `dashboard/reports/${part(report.file)}${report.key ? `?key=${report.key}` : ""}`,
				target: "_blank",
				rel: "noopener",
				"data-row": true,
			},
			brief(report.name),
		),
		[brief(report.finding, 300), h("span.what.data", brief(report.ran_on))],
		report.gap_seconds === null ? "–" : duration(report.gap_seconds),
		time(report.began),
	],
});

const none = (folder) =>
	empty(
		"There is no report yet",
		p(folder ? `Run an experiment in ${folder}:` : "Run an experiment:"),
		command(RUN),
		!folder &&
			p("To list its report here, start this node with ", h("code", "--reports DIRECTORY"), "."),
	);
