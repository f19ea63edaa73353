// Shows the problems that the nodes report, and repairs incidents (groups of failing tasks).

import { change, newId, part, read, SEARCH_MS } from "./api.js";
import { ask, confirmDialog, notify, notifyFailure, waiting } from "./ask.js";
import { h } from "./dom.js";
import { age, brief, counted, number, sentence } from "./format.js";
import { may, SOME } from "./grants.js";
import { follow } from "./many.js";
import { PACE, paceIn } from "./pace.js";
import { actionButton, button, gauge, link, mark, p, rowLink } from "./parts.js";
import { dependantsLine } from "./resumes.js";

export const COLOURS = { error: "bad", warning: "warn", notice: "accent" };
const UNPACED_MAX = 100; // By default, a repair of more tasks is spread over a minute.
const STATUSES = { retrying: "Retrying tasks", blocked: "Workflows", failed: "Failed tasks" };
// The subjects of these kinds are long, so they get a line of their own.
const TWO_LINES = new Set([
	"stalled",
	"long_runs",
	"slow_runs",
	"failing_worker",
	"repeating_tasks",
	"blocked_slots",
]);
// For each filter that this tab has repaired, the incident's count at the time of the repair.
const repaired = new Map();

/** If the node does not answer, `failure` says why. */
export const readProblems = (limit) =>
	read("statistics/problems", { limit }, SEARCH_MS).catch((problem) => {
		if (problem.status === 401) throw problem;
		return { problems: [], omitted: [], unchecked: [], failure: problem.message };
	});

/** Verdicts (see `verdicts.js`) about the problems that were omitted or could not be checked. */
export function gapsOf({ omitted, unchecked, failure }, query) {
	const words = (kind) => kind.replaceAll("_", " ");
	return [
		failure && {
			colour: "warn",
			text: `The work could not be checked: ${failure}.`,
			path: ["cluster"],
		},
		...omitted.map(({ kind, level, count }) => ({
			colour: COLOURS[level],
			count,
			text: `${counted(count, "more problem")} of the kind "${words(kind)}".`,
			path: [],
			query: { ...query, all: true },
		})),
		unchecked.length > 0 && {
			colour: "accent",
			text: `These could not all be counted: ${words(unchecked.join(", "))}. A node that has just started must first observe the running tasks. Otherwise, use a token for all queues.`,
			path: ["cluster"],
		},
	].filter(Boolean);
}

export function problemCard(problem) {
	const { kind, level, summary, subject, error, filters, since, task_id: id } = problem;
	const colour = COLOURS[level];
	const isIncident = kind === "failing_tasks";
	const verb = problem.paused === problem.count ? "paused" : "failed";
	const isLong = TWO_LINES.has(kind);
	const tail = isLong ? "" : `: ${brief(subject, 200)}`;
	const title = isIncident ? error || "no reason given" : `${summary}${tail}.`;
	const [path, query] = targetOf(problem);
	const before = Math.max(0, ...filters.map((filter) => repaired.get(keyOf(filter)) ?? 0));
	return h(
		"div",
		{
			key: `${kind} ${isIncident ? filters.map(keyOf)[0] : subject}`,
			class: `callout ${colour}`,
			"data-kind": kind,
		},
		mark(colour),
		h(
			"div",
			p(h("b", { class: isIncident && "error-title" }, rowLink(path, title, query))),
			isIncident && p(`${sentence(summary)} The first ${verb} `, age(since), "."),
			problem.paused > 0 && p(code("Fix the cause, and use Repair or `quorate resume --paused`.")),
			isLong &&
				p(brief(subject, 600), problem.key && [": ", h("code", brief(problem.key, 80))], "."),
			!isIncident && error && p("The error: ", h("code", brief(error, 200)), "."),
			problem.signal && signalNames(problem),
			(isIncident || problem.type_count > 1) &&
				nameList("Types", problem.types, problem.type_count),
			nameList("Tenants", problem.tenants, problem.tenant_count),
			before > problem.count &&
				p(
					gauge(before, [before - problem.count, "busy"]),
					`${number(before - problem.count)} of ${number(before)} are under way again.`,
				),
			h(
				"p.detail",
				isIncident ? statusLinks(filters) : ageAndAdvice(problem),
				id && link(["tasks", id], "An example"),
			),
		),
		isIncident &&
			requestsOf(problem).length > 0 &&
			button("Repair…", () => repair(problem).catch(notifyFailure)),
		kind === "failing_worker" && actionButton("Drain…", () => drain(problem), { queue: SOME }),
	);
}

const signalNames = ({ signal, awaited_signal: awaited }) =>
	p("Got the signal ", h("code", signal), ", but waits for ", h("code", awaited), ".");

const statusLinks = (filters) =>
	filters.flatMap((filter) => [
		link(["tasks"], filter.paused ? "Paused tasks" : STATUSES[filter.status], filter),
		" · ",
	]);

function ageAndAdvice({ kind, since, advice }) {
	const label = kind === "backlog" ? "The oldest became due " : "It began ";
	return [since && [label, age(since), ". "], code(advice), " "];
}

const drain = ({ filters: [{ worker }], subject }) =>
	ask({
		question: "Drain the worker?",
		detail: `Tasks fail: ${brief(subject, 200)}. It finishes its running tasks, gets no more, and then stops.`,
		run: () => change("POST", `workers/${part(worker)}/drain`),
		done: "The worker gets no more tasks.",
	});

const keyOf = ({ error_group, error_variant }) => `${error_group} ${error_variant}`;
const code = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));

function nameList(label, largest, count) {
	const names = largest.map(({ name, count: tasks }) => `${brief(name, 40)} (${number(tasks)})`);
	const more = count > largest.length ? ` and ${number(count - largest.length)} more` : "";
	return count > 0 && p(`${label}: ${names.join(", ")}${more}`);
}

/** The page that says most about a problem. */
function targetOf({ kind, filters: [filter], task_id: id }) {
	const { status, ...others } = filter;
	if (filter.worker) return [["workers", filter.worker]];
	if (filter.schedule) return [["schedules", filter.schedule]];
	if (kind === "unknown_limit") return [["limits"]];
	if (kind === "unapplied") return [["workers"]];
	if (/^(refused_starts|slow_runs)$/.test(kind) && filter.type) return [["types", filter.type]];
	if (/^(backlog|full_queue|no_worker)$/.test(kind)) return [["queues", filter.queue]];
	if (id && kind !== "failing_tasks") return [["tasks", id]];
	return status === "failed" ? [["failures"], others] : [["tasks"], filter];
}

/** The requests that repair an incident. */
function requestsOf({ filters, queues }) {
	return filters.flatMap((filter) => {
		const path = filter.paused || filter.status === "failed" ? "tasks/resume" : "tasks/run-now";
		// A user who may change only some queues needs a request for each.
		const targets = may("operate") ? [filter.queue] : queues.filter((name) => may("operate", name));
		return targets.map((queue) => ({ path, body: { ...filter, queue } }));
	});
}

async function dryRun(request) {
	const preview = await change("POST", request.path, { ...request.body, dry_run: true }, SEARCH_MS);
	return { ...request, ...preview };
}

async function repair(problem) {
	const previews = await waiting("Counting the tasks…", () =>
		Promise.all(requestsOf(problem).map(dryRun)),
	);
	const total = (field, path) =>
		previews
			.filter((request) => request.path === path)
			.reduce((sum, request) => sum + (request[field] ?? 0), 0);
	const due = total("matching", "tasks/run-now");
	const resumed = total("matching", "tasks/resume");
	const undone = total("compensated", "tasks/resume");
	const skipped = total("skipped", "tasks/resume");
	const overtaken = total("overtaken", "tasks/resume");
	const cutOff = total("cut_off", "tasks/resume");
	const dependants = new Set(previews.flatMap((request) => request.dependants ?? []));
	const notes = new Set(previews.map(({ warning }) => warning));
	const which = problem.paused ? "" : "failed ";
	const lines = [
		due &&
			`${counted(due, "task ends its backoff, and tries", "tasks end their backoff, and try")} again.`,
		resumed &&
			`${counted(resumed, `${which}task runs`, `${which}tasks run`)} again. Workflows keep their completed steps and their step keys.`,
		undone &&
			`${counted(undone, "workflow has compensated, and is", "workflows have compensated, and are")} left out. To start them over, use Resume under Failures.`,
		skipped && `${counted(skipped, "task")} cannot go on.`,
		overtaken && `${counted(overtaken, "overtaken task is", "overtaken tasks are")} left out.`,
		cutOff &&
			`${counted(cutOff, "task was cut off, and is", "tasks were cut off, and are")} left out.`,
		...notes,
	].filter(Boolean);
	if (!due && !resumed) return notify(lines.join(" ") || "No task matches any more.");
	const values = await confirmDialog({
		question: "Is the cause mended?",
		detail: [
			h("b.reach", brief(problem.error, 200)),
			lines.map((line) => h("span.reach", line)),
			dependantsLine([...dependants]),
		],
		fields: [{ ...PACE, value: due + resumed > UNPACED_MAX ? "1m" : null }],
		verb: `Repair ${counted(due + resumed, "task")}`,
	});
	if (!values) return;
	const operations = [];
	for (const { path, body } of previews.filter(({ matching }) => matching)) {
		const request = { ...body, ...paceIn(values), id: newId() };
		const { operation } = await change("POST", path, request, SEARCH_MS);
		repaired.set(keyOf(body), problem.count);
		operations.push(operation);
	}
	follow(operations, "started again");
}
