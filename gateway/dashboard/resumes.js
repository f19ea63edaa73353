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
	const plan = first ?? (await preview(options));
	const left = plan.groups.filter((entry) => !entry.resumed);
	if (!plan.matching && !left.length) return void tell(sentence(plan.summary));
	const isOnlyChoice = !plan.matching && left.length === 1 && !left[0].forward_from;
	const values = isOnlyChoice ? { group: left[0] } : await confirmed(plan, options, about, queue);
	if (values?.options) return agreedResume(preview, { about, queue, options: values.options });
	if (!values?.group) return values && plan.matching && { ...options, ...paceIn(values) };
	const from = await chosenStep(values.group);
	const again = { from, ...(about && { group: values.group.group }) };
	return from && agreedResume(preview, { about, queue, options: again });
}

/** Resolves as `agreed` does, to the `group` that the user wants to start over, or to other `options`. */
async function confirmed(plan, options, about, queue) {
	const { from } = options;
	const isMany = Boolean(about);
	let chosen = null;
	const what = isMany ? counted(plan.matching, "task") : "the workflow";
	const choice = (label, outcome) =>
		paragraph(
			button(label, ({ target }) => {
				chosen = outcome;
				target.closest("dialog").close("no");
			}),
		);
	const these = ({ count }) => (count > 1 ? `these ${count}` : "this one");
	const forward = ({ forward_from: step, group }) => ({
		options: { from: step, keep_keys: true, ...(isMany && { group }) },
	});
	const discards = plan.groups.some((entry) => entry.resumed && entry.discarded_signals.length > 0);
	const values = await agreed({
		question: plan.matching
			? `Resume ${what}${queue ? ` in ${queue}` : ""}${from ? ` from ${from}` : ""}?`
			: "All have compensated",
		detail: [
			about,
			h("b.reach", sentence(plan.summary)),
			plan.groups.map((entry) => [
				listsOf(entry, isMany),
				!entry.resumed && choice(`Start ${these(entry)} over…`, { group: entry }),
				!from && entry.forward_from && choice("Go forward instead…", forward(entry)),
			]),
			plan.other_groups > 0 && paragraph(`and ${counted(plan.other_groups, "more group")}`),
			plan.reason && paragraph(`Left out, for example: ${plan.reason}`),
			paragraph(plan.warning ?? "Failed steps run again with their old step keys."),
			plan.signals_advice && paragraph(plan.signals_advice),
			discards && choice("Keep the signals…", { options: { ...options, signals: "keep" } }),
			plan.waiting_runs?.map(({ schedule, count }) =>
				paragraph(
					`The schedule ${schedule} allows no overlap. For its ${counted(count, "other failed run")}, resume again each time that a run has ended.`,
				),
			),
			plan.dependants?.length > 0 &&
				paragraph(
					`These failures have cancelled ${counted(plan.dependants.length, "dependent task")}. Afterwards, bring them back: `,
					h("code", `quorate resume ${plan.dependants.join(" ")}`),
				),
		],
		fields: isMany && plan.matching > 1 ? [PACE] : [],
		verb: plan.matching ? `Resume ${what}` : "Close",
		isDangerous: Boolean(from),
	});
	return chosen ?? values;
}

async function chosenStep(group) {
	const options = Object.fromEntries(
		group.stay.filter((name) => name !== "…").map((name) => [name, brief(name, 60)]),
	);
	const values = await agreed({
		question: "Start over from which step?",
		detail: [
			h("b.reach", `${counted(group.count, "workflow has", "workflows have")} compensated.`),
			line("Compensations", compensationsOf(group)),
		],
		choice: { name: "from", legend: "The first step that was undone", options },
		verb: "Continue",
	});
	return values?.from;
}

const paragraph = (...content) => h("span.reach", ...content);

const line = (title, names) =>
	h("span.listed", h("b", `${title}: `), names.map((name) => brief(name, 60)).join(", ") || "none");

const compensationsOf = (group) => [
	...group.compensations,
	...group.unfinished_compensations.map((name) => `${name} (unfinished)`),
];

const listsOf = (group, isMany) =>
	paragraph(
		isMany && line(brief(group.type, 60), [counted(group.count, "task")]),
		group.causes?.length > 0 && line("Cause", group.causes),
		group.resumed && line("Run again", group.again),
		line(group.resumed ? "Stay" : "Left out, with the steps", group.stay),
		line("Compensations", compensationsOf(group)),
		group.discarded_signals.length > 0 && line("Discarded signals", group.discarded_signals),
		group.reused_signals?.length > 0 && line("Reused signals", group.reused_signals),
		isMany && group.signalled.length > 0 && line("Of the tasks", group.signalled),
	);
