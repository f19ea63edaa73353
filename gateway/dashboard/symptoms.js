// The verdicts on work that was not done. The nodes count it, and say how serious it is.

import { read } from "./api.js";
import { brief, counted, number } from "./format.js";

const NAMES = 3; // How many types or schedules a sentence names.
const COLOURS = { notice: "accent", warning: "warn" };
const runs = (count) => counted(count, "scheduled run was", "scheduled runs were");
// `ofCode` in verdicts.js judges the dead letters, by their age.
const KINDS = {
	failed_children: {
		say: (count) =>
			`${counted(count, "child of an uncompleted workflow has", "children of uncompleted workflows have")} failed`,
		path: ["failures"],
	},
	expired_tasks: {
		say: (count) => `${counted(count, "task")} expired in the last hour`,
		path: ["tasks"],
		query: { status: "expired" },
	},
	skipped_occurrences: {
		say: (count) => `${runs(count)} skipped in the last hour`,
		path: ["schedules"],
	},
	missed_occurrences: {
		say: (count) => `${runs(count)} missed in the last hour`,
		path: ["schedules"],
	},
};

/** Behind a proxy, an older node may answer. */
export const readSymptoms = () =>
	read("statistics/symptoms").catch((problem) => {
		if (problem.code !== "not_found") throw problem;
		return { symptoms: [], unchecked: Object.keys(KINDS) };
	});

/** A verdict for each kind that occurs, and one for those that could not be counted. */
export function ofSymptoms({ symptoms, unchecked }) {
	const verdicts = symptoms.filter(({ kind }) => kind in KINDS).map(ofSymptom);
	if (!unchecked.length) return verdicts;
	const kinds = unchecked.join(", ").replaceAll("_", " ");
	const text = `These could not all be counted: ${kinds}. Finish the cluster's upgrade, or use a token for all queues.`;
	return [...verdicts, { colour: COLOURS.notice, text, path: ["cluster"] }];
}

function ofSymptom({ kind, level, count, groups }) {
	const { say, ...target } = KINDS[kind];
	const shown = groups.slice(0, NAMES);
	const names = new Set(shown.map(({ schedule, type }) => brief(schedule ?? type, 40)));
	const others = shown.reduce((left, group) => left - group.count, count);
	const text = `${say(count)}: ${[...names].join(", ")}${others ? `, and ${number(others)} more` : ""}.`;
	return { colour: COLOURS[level], text, ...target };
}
