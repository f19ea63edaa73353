// The dialog that resumes tasks. It shows the node's preview, and offers to go forward or to start
// over where that applies. A step gets a new key only after the user has chosen where to start over.

import { change, get, part } from "./api.js";
import { act, confirmDialog, notify, notifyFailure } from "./ask.js";
import { h } from "./dom.js";
import { brief, counted, number, sentence } from "./format.js";
import { mayRunAlone } from "./frozen_texts.js";
import { PACE, paceIn } from "./pace.js";
import { button } from "./parts.js";

const LISTED_MAX = 8;
const OUTCOMES = {
	resume: "is resumed",
	rerun: "runs from its start, under its old id",
	replace: "starts over with new keys",
	stay: "stays",
};

/** A preview takes only the names of the steps that are settled, as lists in JSON. */
export function previewOf(id, { results, past, accept, fail, ...options } = {}) {
	const listed = (names) => (names ? JSON.stringify(names) : null);
	return get(`tasks/${part(id)}/resume-preview`, {
		...options,
		results: listed(results && Object.keys(results)),
		past: listed(past),
		accept: listed(accept),
		fail: listed(fail),
	});
}

/** Confirm and resume one task. The dialog begins with `about`, and with the options `chosen`. */
export async function resume({ id, checkpoint, replay }, about, chosen = {}) {
	const preview = (options) => previewOf(id, options).catch((problem) => refused(id, problem));
	const scope = { about, hasCheckpoint: checkpoint != null && !replay };
	const options = await confirmResume(preview, scope, chosen).catch(notifyFailure);
	if (options)
		await act(() => change("POST", `tasks/${part(id)}/resume`, options), "The task was resumed.");
}

/** A plan that resumes nothing. If the workflow was cancelled, its group has the other ways. */
async function refused(id, problem) {
	if (problem.code !== "not_retryable") throw problem;
	const plan = await previewOf(id)
		.catch(() => previewOf(id, { from: "cancel", keep_keys: false }))
		.catch(() => null);
	const groups = (plan?.groups ?? []).map((group) => ({
		...group,
		resumed: false,
		stay: [...group.stay, ...group.again],
	}));
	return { refusal: problem.message, groups };
}

/**
 * Show dialogs until the user confirms a resume, and resolve to its options. If the user cancels
 * or nothing can be resumed, the result is null. `preview(options)` resolves to a `ResumePreview`.
 *
 * A resume of many tasks has `isMany`, and may have `isPaced` and `queue` (the queue to which the
 * user's rights limit it).
 */
export async function confirmResume(preview, scope, options = {}) {
	const plan = await preview(options);
	const isLeftOut = plan.reason || plan.overtaken || plan.cut_off;
	if (scope.isMany && !plan.matching && !plan.groups.length && !isLeftOut) {
		notify(sentence(plan.summary));
		return null;
	}
	let chosen = null; // A button of `offer` sets this, and then closes the dialog as Cancel does.
	const offer = (label, choose) =>
		paragraph(
			button(label, ({ target }) => {
				chosen = choose;
				target.closest("dialog").close("no");
			}),
		);
	const what = scope.isMany ? counted(plan.matching, "task") : "the task";
	const action = `${options.keep_keys === false ? "Start over" : "Resume"} ${what}`;
	const where = [scope.queue && ` in ${scope.queue}`, options.from && ` from ${options.from}`];
	const kind = Object.keys(options).length > 0 ? "This" : "A plain";
	const values = await confirmDialog({
		question: plan.matching ? [action, where, "?"] : `${kind} resume is not possible`,
		detail: [scope.about, describe(plan, options, scope, offer)],
		fields: scope.isPaced && plan.matching > 1 ? [PACE] : [],
		verb: plan.matching ? action : null,
		isDangerous: ["from", "alone", "past", "results", "fail"].some((name) => options[name]),
	});
	if (!chosen) return values && { ...options, ...paceIn(values) };
	const more = await chosen();
	return more && confirmResume(preview, scope, { ...options, ...more });
}

const describe = (plan, options, { isMany, hasCheckpoint }, offer) => [
	plan.refusal ? paragraph(withCommands(plan.refusal)) : h("b.reach", sentence(plan.summary)),
	plan.warning && paragraph(plan.warning),
	plan.groups.map((group) => [
		listsOf(group, isMany),
		(!(options.from || options.past) || plan.refusal) && otherWays(group, isMany, offer, options),
	]),
	plan.other_groups > 0 && paragraph(`and ${counted(plan.other_groups, "more group")}`),
	!isMany && line("Children", plan.children?.map(describeChild), LISTED_MAX),
	dependantsLine(plan.dependants),
	plan.reason && paragraph(`Left out, for example: ${plan.reason}`),
	plan.cut_off > 0 &&
		paragraph("A task that was cut off may have had its effect. Check it, and resume it singly."),
	plan.overtaken > 0 &&
		offer(isMany ? "Take the overtaken tasks too…" : "Run it anyway…", () => ({ overtaken: true })),
	isMany &&
		options.overtaken &&
		paragraph("Overtaken tasks run too, and may write old data over new."),
	hasCheckpoint &&
		(options.from_start
			? paragraph("Its checkpoint is discarded, so it repeats all its work.")
			: [
					paragraph("It goes on from its checkpoint."),
					offer("Run it from the start…", () => ({ from_start: true })),
				]),
	plan.signals_advice && [
		paragraph(plan.signals_advice),
		offer("Keep the signals…", () => ({ signals: "keep" })),
	],
	plan.waiting_runs?.map(({ schedule, count }) =>
		paragraph(
			`The schedule ${schedule} allows no overlap. For its ${counted(count, "other run")}, resume again each time that a run has ended.`,
		),
	),
	plan.refusal && mayRunAlone(plan.refusal) && offer("Run it alone…", () => ({ alone: true })),
	options.alone && paragraph("It runs alone: its parent never learns the outcome."),
];

/**
 * With filters, `from` takes only workflows that have begun to compensate, and never a cancel. It
 * offers to go past compensations only after the user has begun to settle a step.
 */
function otherWays(entry, isMany, offer, { results, accept, past }) {
	const { group, forward_from: step, unfinished_compensations: unfinished } = entry;
	if (entry.paused || (isMany && !group)) return null;
	const selection = isMany && { group };
	const mayFinish = entry.past_to_finish?.length > 0;
	const mustFinish = unfinished.length > 0 && !mayFinish;
	const goBack = async () => {
		const from = await chooseStep(entry);
		return from && { from, keep_keys: false, ...selection };
	};
	return [
		step &&
			offer(`Go forward from ${brief(step, 40)}…`, () => ({
				from: step,
				keep_keys: true,
				...selection,
			})),
		(past || results) &&
			mayFinish &&
			offer(`Finish the compensation, past ${brief(entry.past_to_finish.join(", "), 60)}…`, () => ({
				from: null,
				past: entry.past_to_finish,
			})),
		(past || results) &&
			entry.past_from &&
			offer(`Go forward past ${brief(entry.compensations.join(", "), 60)}…`, () => ({
				from: entry.past_from,
				past: entry.compensations,
			})),
		group && !(mustFinish || results || accept) && offer("Start over with new keys…", goBack),
	];
}

/** Only the user knows which step was undone, so none is preselected. */
async function chooseStep(group) {
	// The node ends a shortened list with "…", which is no step.
	const options = Object.fromEntries(
		group.stay.filter((name) => name !== "…").map((name) => [name, name]),
	);
	const values = await confirmDialog({
		question: "Start over from which step?",
		detail: [
			paragraph("That step and all later ones get new keys, so they can repeat a payment."),
			line("Compensations", group.compensations),
		],
		choice: {
			name: "from",
			legend: "The first step that was undone, or an earlier one that made any undone step's key",
			options,
		},
		verb: "Continue",
	});
	return values?.from;
}

const paragraph = (...content) => h("span.reach", ...content);

const withCommands = (refusal) =>
	sentence(refusal)
		.split(/(quorate resume .*?)\.(?= |$)/)
		.map((text, at) => (at % 2 ? h("code", text) : text));

/** A line that lists up to `max` of the `names`. There is none for an empty list. */
const line = (title, names = [], max = names.length) =>
	names.length > 0 &&
	h(
		"span.listed",
		h("b", `${title}: `),
		names
			.slice(0, max)
			.map((name) => brief(name, 100))
			.join(", "),
		names.length > max && `, and ${number(names.length - max)} more`,
	);

export const dependantsLine = (ids = []) =>
	line(
		counted(ids.length, "cancelled dependant comes back", "cancelled dependants come back"),
		ids.map((id) => `…${id.slice(-6)}`),
		LISTED_MAX,
	);

const describeChild = ({ step, status, action }) =>
	`${brief(step, 40)} (${status}) ${OUTCOMES[action]}`;

const listsOf = (group, isMany) =>
	paragraph(
		isMany && line(brief(group.type, 60), [counted(group.count, "task")]),
		line("Cause", group.causes),
		group.resumed
			? [
					line("Get their results", group.given),
					line("Fail", group.failed),
					line("Go past", group.passed),
					line("Accept other inputs", group.accepted),
					line("Run again", group.again),
					line("With new keys", group.new_keys),
					line("Stay", group.stay),
					line("Discarded signals", group.discarded_signals),
					line("Reused signals", group.reused_signals),
					isMany && line("Of the tasks", group.signalled),
				]
			: line(isMany ? "Left out, with the steps" : "Steps", group.stay),
		line("Compensations", group.compensations),
		line("Unfinished compensations", group.unfinished_compensations),
	);
