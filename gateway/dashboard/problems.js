// Shows the problems that the nodes report, and repairs incidents (groups of failing tasks).

import { change, newId, part, read, SEARCH_MS } from "./api.js";
import { agreed, ask, tell, tellFailure, waiting } from "./ask.js";
import { h } from "./dom.js";
import { age, brief, counted, number, sentence } from "./format.js";
import { may, SOME } from "./grants.js";
import { follow } from "./many.js";
import { PACE, paceIn } from "./pace.js";
import { actionButton, button, gauge, link, mark, p, rowLink } from "./parts.js";

export const COLOURS = { error: "bad", warning: "warn", notice: "accent" };
const STATUSES = { retrying: "Retrying tasks", blocked: "Workflows", failed: "Failed tasks" };
const TWO_LINES = new Set(["stalled", "long_runs", "slow_runs", "failing_worker"]); // Their texts are long.
const repaired = new Map(); // For each filter that this tab has repaired: the incident's count then.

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
			text: `These could not all be counted: ${words(unchecked.join(", "))}. A node that has just started must first observe the running tasks. Otherwise, finish the cluster's upgrade, or use a token for all queues.`,
			path: ["cluster"],
		},
	].filter(Boolean);
}

export function problemCard(problem) {
	const { kind, level, summary, subject, advice, error, filters, since, task_id: id } = problem;
	const [colour, isIncident] = [COLOURS[level], kind === "failing_tasks"];
	const isLong = TWO_LINES.has(kind);
	const tail = isLong ? "" : `: ${brief(subject, 200)}`;
	const title = isIncident ? brief(error || "no reason given", 200) : `${summary}${tail}.`;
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
			p(h("b", rowLink(path, title, query))),
			isIncident && p(`${sentence(summary)} The first failed `, age(since), "."),
			isLong &&
				p(brief(subject, 600), problem.key && [": ", h("code", brief(problem.key, 80))], "."),
			(isIncident || problem.type_count > 1) && named("Types", problem.types, problem.type_count),
			named("Tenants", problem.tenants, problem.tenant_count),
			before > problem.count &&
				p(
					gauge(before, [before - problem.count, "busy"]),
					`${number(before - problem.count)} of ${number(before)} are under way again.`,
				),
			h(
				"p.detail",
				isIncident
					? [...Map.groupBy(filters, ({ status }) => status)].flatMap(([status, [first]]) => [
							link(["tasks"], STATUSES[status], first),
							" · ",
						])
					: [
							since && [
								kind === "backlog" ? "The oldest became due " : "It began ",
								age(since),
								". ",
							],
							code(advice),
							" ",
						],
				id && link(["tasks", id], "An example"),
			),
		),
		isIncident &&
			requestsOf(problem).length > 0 &&
			button("Repair…", () => repair(problem).catch(tellFailure)),
		kind === "failing_worker" && actionButton("Drain…", () => drain(problem), { queue: SOME }),
	);
}

const drain = ({ filters: [{ worker }], subject }) =>
	ask({
		question: "Drain the worker?",
		detail: `Tasks fail: ${brief(subject, 200)}. It finishes its running tasks, gets no more, and then stops.`,
		run: () => change("POST", `workers/${part(worker)}/drain`),
		done: "The worker gets no more tasks.",
	});

const keyOf = ({ error_group, error_variant, type }) => `${error_group} ${error_variant} ${type}`;
const code = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));

function named(label, listed, count) {
	const names = listed.map(({ name, count: tasks }) => `${brief(name, 40)} (${number(tasks)})`);
	const more = count > listed.length ? ` and ${number(count - listed.length)} more` : "";
	return count > 0 && p(`${label}: ${names.join(", ")}${more}`);
}

/** The page that says most about a problem. */
function targetOf({ kind, filters: [filter], task_id: id }) {
	const { status, ...others } = filter;
	if (filter.worker) return [["workers", filter.worker]];
	if (filter.schedule) return [["schedules", filter.schedule]];
	if (kind === "unknown_limit") return [["limits"]];
	if (/^(refused_starts|slow_runs)$/.test(kind) && filter.type) return [["types", filter.type]];
	if (/^(backlog|full_queue|no_worker)$/.test(kind)) return [["queues", filter.queue]];
	if (id && kind !== "failing_tasks") return [["tasks", id]];
	return status === "failed" ? [["failures"], others] : [["tasks"], filter];
}

/** A resume also retries plain tasks. A user who may change only some queues needs a request for each. */
const requestsOf = ({ filters, queues }) =>
	filters.flatMap((filter) =>
		(may("operate") ? [filter.queue] : queues.filter((name) => may("operate", name))).map(
			(queue) => ({
				path: filter.status === "failed" ? "tasks/resume" : "tasks/run-now",
				body: { ...filter, queue },
			}),
		),
	);

async function repair(problem) {
	const ask = async (request) => ({
		...request,
		...(await change("POST", request.path, { ...request.body, dry_run: true }, SEARCH_MS)),
	});
	const found = await waiting("Counting the tasks…", () =>
		Promise.all(requestsOf(problem).map(ask)),
	);
	const total = (field, path) =>
		found.reduce((n, request) => n + (request.path === path ? (request[field] ?? 0) : 0), 0);
	const [due, resumed] = [total("matching", "tasks/run-now"), total("matching", "tasks/resume")];
	const [undone, skipped] = [
		total("compensated", "tasks/resume"),
		total("skipped", "tasks/resume"),
	];
	const notes = new Set(
		found.flatMap((request) => [request.warning, request.signals_advice]).filter(Boolean),
	);
	const lines = [
		due &&
			`${counted(due, "task ends its backoff, and tries", "tasks end their backoff, and try")} again.`,
		resumed &&
			`${counted(resumed, "failed task runs", "failed tasks run")} again. Workflows keep their completed steps and their step keys.`,
		undone &&
			`${counted(undone, "workflow has compensated, and is", "workflows have compensated, and are")} left out. Use Retry under Failures to start them over.`,
		skipped && `${counted(skipped, "task")} cannot go on.`,
		...notes,
	].filter(Boolean);
	if (!due && !resumed) return void tell(lines.join(" ") || "No task matches any more.");
	const values = await agreed({
		question: "Is the cause mended?",
		detail: [h("b.reach", brief(problem.error, 200)), lines.map((line) => h("span.reach", line))],
		fields: [[...PACE.slice(0, 4), due + resumed > 100 ? "1m" : null, PACE[5]]],
		verb: `Repair ${counted(due + resumed, "task")}`,
	});
	if (!values) return;
	const operations = [];
	for (const { path, body } of found.filter(({ matching }) => matching)) {
		const { operation } = await change(
			"POST",
			path,
			{ ...body, ...paceIn(values), id: newId() },
			SEARCH_MS,
		);
		repaired.set(keyOf(body), problem.count);
		operations.push(operation);
	}
	follow(operations, "started again");
}
