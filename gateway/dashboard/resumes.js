// The dialogs that resume workflows. Each lists the steps that run again, those that stay, and the
// compensations. Only the user knows which step was undone, so none is preselected.

import { agreed, tell } from "./ask.js";
import { h } from "./dom.js";
import { brief, counted, sentence } from "./format.js";
import { PACE, paceIn } from "./pace.js";
import { button } from "./parts.js";

/**
 * Ask until the user agrees to a resume, and resolve to its options, or else to nothing.
 * `preview(options)` resolves to a `ResumePreview`. A resume by filters has `about`, which describes them,
 * and may have its `first` preview, and the `queue` to which the user's rights limit it.
 */
export async function agreedResume(preview, { about, queue, options = {}, first } = {}) {
	const found = first ?? (await preview(options));
	const left = found.groups.filter((each) => !each.resumed);
	if (!found.matching && !left.length) return void tell(sentence(found.summary));
	const isOnlyChoice = !found.matching && left.length === 1 && !left[0].forward_from;
	const answers = isOnlyChoice ? { group: left[0] } : await confirmed(found, options, about, queue);
	if (answers?.options) return agreedResume(preview, { about, queue, options: answers.options });
	if (!answers?.group) return answers && found.matching && { ...options, ...paceIn(answers) };
	const from = await chosenStep(answers.group);
	const again = { from, ...(about && { group: answers.group.group }) };
	return from && agreedResume(preview, { about, queue, options: again });
}

/** Resolves as `agreed` does, to the `group` that the user wants to start over, or to other `options`. */
async function confirmed(found, options, about, queue) {
	const { from } = options;
	const isMany = Boolean(about);
	let chosen = null;
	const what = isMany ? counted(found.matching, "task") : "the workflow";
	const choice = (label, outcome) =>
		h(
			"span.reach",
			button(label, ({ target }) => {
				chosen = outcome;
				target.closest("dialog").close("no");
			}),
		);
	const these = ({ count }) => (count > 1 ? `these ${count}` : "this one");
	const forward = ({ forward_from: step, group }) => ({
		options: { from: step, keep_keys: true, ...(isMany && { group }) },
	});
	const discards = found.groups.some((each) => each.resumed && each.discarded_signals.length > 0);
	const answers = await agreed({
		question: found.matching
			? `Resume ${what}${queue ? ` in ${queue}` : ""}${from ? ` from ${from}` : ""}?`
			: "All have compensated",
		detail: [
			about,
			h("b.reach", sentence(found.summary)),
			found.groups.map((each) => [
				listsOf(each, isMany),
				!each.resumed && choice(`Start ${these(each)} over…`, { group: each }),
				!from && each.forward_from && choice("Go forward instead…", forward(each)),
			]),
			found.other_groups > 0 && h("span.reach", `and ${counted(found.other_groups, "more group")}`),
			found.reason && h("span.reach", `Left out, for example: ${found.reason}`),
			h("span.reach", found.warning ?? "Failed steps run again with their old step keys."),
			found.signals_advice && h("span.reach", found.signals_advice),
			discards && choice("Keep the signals…", { options: { ...options, signals: "keep" } }),
			found.waiting_runs?.map(({ schedule, count }) =>
				h(
					"span.reach",
					`The schedule ${schedule} allows no overlap. For its ${counted(count, "other failed run")}, resume again each time that a run has ended.`,
				),
			),
			found.dependants?.length > 0 &&
				h(
					"span.reach",
					`These failures have cancelled ${counted(found.dependants.length, "dependent task")}. Afterwards, bring them back: `,
					h("code", `quorate resume ${found.dependants.join(" ")}`),
				),
		],
		fields: isMany && found.matching > 1 ? [PACE] : [],
		verb: found.matching ? `Resume ${what}` : "Close",
		isDangerous: Boolean(from),
	});
	return chosen ?? answers;
}

async function chosenStep(group) {
	const options = Object.fromEntries(
		group.stay.filter((name) => name !== "…").map((name) => [name, brief(name, 60)]),
	);
	const answers = await agreed({
		question: "Start over from which step?",
		detail: [
			h("b.reach", `${counted(group.count, "workflow has", "workflows have")} compensated.`),
			line("Compensations", compensationsOf(group)),
		],
		choice: { name: "from", legend: "The first step that was undone", options },
		verb: "Continue",
	});
	return answers?.from;
}

const line = (title, names) =>
	h("span.listed", h("b", `${title}: `), names.map((each) => brief(each, 60)).join(", ") || "none");

const compensationsOf = (group) => [
	...group.compensations,
	...group.unfinished_compensations.map((name) => `${name} (unfinished)`),
];

const listsOf = (group, isMany) =>
	h(
		"span.reach",
		isMany && line(brief(group.type, 60), [counted(group.count, "task")]),
		group.causes?.length > 0 && line("Cause", group.causes),
		group.resumed && line("Run again", group.again),
		line(group.resumed ? "Stay" : "Left out, with the steps", group.stay),
		line("Compensations", compensationsOf(group)),
		group.discarded_signals.length > 0 && line("Discarded signals", group.discarded_signals),
		group.reused_signals?.length > 0 && line("Reused signals", group.reused_signals),
		isMany && group.signalled.length > 0 && line("Of the tasks", group.signalled),
	);
