// The dialogs that resume workflows. Each lists the steps that run again, those that stay, and the
// compensations. Only the user knows which step was undone, so none is preselected.

import { confirmDialog, notify } from "./ask.js";
import { h } from "./dom.js";
import { brief, counted, sentence } from "./format.js";
import { PACE, paceIn } from "./pace.js";
import { button } from "./parts.js";

/**
 * Show dialogs until the user confirms a resume, and resolve to its options. If the user cancels
 * or nothing can be resumed, the result is null. `preview(options)` resolves to a `ResumePreview`.
 *
 * A resume by filters also has `about` (a description of the filters), and may have `first` (a
 * preview that is already loaded) and `queue` (the queue to which the user's rights limit it).
 */
export async function confirmResume(preview, { about, queue, options = {}, first } = {}) {
	const plan = first ?? (await preview(options));
	const leftOut = plan.groups.filter((group) => !group.resumed);
	if (!plan.matching && !leftOut.length) {
		notify(sentence(plan.summary));
		return null;
	}
	const askAgain = (newOptions) => confirmResume(preview, { about, queue, options: newOptions });
	const mustStartOver = !plan.matching && leftOut.length === 1 && !leftOut[0].forward_from;
	const reply = mustStartOver
		? { group: leftOut[0] }
		: await confirmPlan(plan, options, about, queue);
	if (!reply) return null;
	if (reply.options) return askAgain(reply.options);
	if (reply.group) {
		const from = await chooseStep(reply.group);
		return from ? askAgain({ from, ...(about && { group: reply.group.group }) }) : null;
	}
	return plan.matching ? { ...options, ...paceIn(reply) } : null;
}

/**
 * Show the plan. Resolves to `{ group }` if the user wants to start that group over, to
 * `{ options }` if the user wants another plan, and otherwise to the result of `confirmDialog`.
 */
async function confirmPlan(plan, options, about, queue) {
	const { from } = options;
	const isMany = Boolean(about);
	let chosen = null; // A `choice` button sets this, and then closes the dialog as Cancel does.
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
	const inQueue = queue ? ` in ${queue}` : "";
	const fromStep = from ? ` from ${from}` : "";
	const values = await confirmDialog({
		question: plan.matching ? `Resume ${what}${inQueue}${fromStep}?` : "All have compensated",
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

async function chooseStep(group) {
	// The node ends a shortened list with "…", which is no step.
	const options = Object.fromEntries(
		group.stay.filter((name) => name !== "…").map((name) => [name, brief(name, 60)]),
	);
	const values = await confirmDialog({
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
