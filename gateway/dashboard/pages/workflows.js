// Workflows: how many blocked ones of each type wait at which step, and the newest ended ones.

import { read } from "../api.js";
import { h } from "../dom.js";
import { age, brief, counted, number, rough, since, sum, time } from "../format.js";
import { mayInGroup, queuesOf, SOME } from "../grants.js";
import { changeAll } from "../many.js";
import {
	empty,
	link,
	nextPage,
	none,
	p,
	pausedTag,
	removable,
	rowButton,
	rowLink,
	table,
	tabs,
	titled,
	wordFor,
} from "../parts.js";
import { to, withoutEmpty } from "../route.js";
import { sendButton } from "./task_actions.js";
import { taskTable } from "./task_table.js";

const ENDED = ["completed", "failed", "cancelled"];
const GROUPS = 500;
const EVERY_MS = 3_000;
const TIMEOUT_MS = 70_000; // The node gives up a count after a minute.
const OLD_SECONDS = 5; // From this age on, the page says when the tasks were counted.
const COLUMNS = {
	"Type and step": "grow lead",
	Blocked: "n state",
	Longest: "n",
	Shortest: "n wide",
	"Next deadline": "n",
	"": "actions",
};
const WORDS = {
	signal: "the signal",
	sleep: "the sleep",
	child: "the child",
	function: "the next attempt of",
	dependency: "the dependencies",
	paused: "a resume of",
};

export const workflows = {
	title: () => "Workflows",
	events: () => null,
	every: () => EVERY_MS,
	pauseMax: 30_000, // The node examines all blocked tasks.
	load: ({ query: { queue, type, status, cursor } }) =>
		ENDED.includes(status)
			? read("tasks", { queue, type, status, cursor, workflows: true }, TIMEOUT_MS)
			: read("tasks/waits", { queue, type, limit: GROUPS }, TIMEOUT_MS),

	view({ waits, others, counted_at: countedAt, ...page }, { query }) {
		const filter = withoutEmpty({ queue: query.queue, type: query.type });
		const filters = [
			statusTabs(filter, ENDED.includes(query.status) ? query.status : null),
			Object.keys(filter).length > 0 && p(removable(["workflows"], filter)),
		];
		if (page.tasks) return [titled("Workflows"), filters, ended(page, query)];
		if (!waits.length)
			return [
				titled("Workflows"),
				filters,
				empty(
					"No workflow is blocked",
					p("A task is listed here while it waits for a signal, a sleep or other tasks."),
				),
			];
		const byType = [...Map.groupBy(waits, ({ type }) => type).values()];
		const rows = byType
			.toSorted((a, b) => tasksIn(b) - tasksIn(a))
			.flatMap((groups) => [
				ofType(groups, filter),
				...groups.map((group) => ofStep(group, filter)),
			]);
		return [
			titled(["Workflows", h("small", `${number(tasksIn(waits) + others)} blocked`)]),
			filters,
			table("Workflows", COLUMNS, rows),
			h(
				"p.hint",
				"A workflow counts at the first step that it waits for. ",
				others > 0 && [
					`${counted(others, "further one waits", "further ones wait")} elsewhere. `,
					link(["tasks"], "All blocked tasks", { ...filter, status: "blocked" }),
					". ",
				],
				since(countedAt) > OLD_SECONDS && ["They were counted ", age(countedAt), "."],
			),
		];
	},
};

const statusTabs = (filter, chosen) =>
	tabs(
		"Status",
		[null, ...ENDED].map((status) => [
			wordFor(status ?? "blocked"),
			to(["workflows"], { ...filter, status }),
			status === chosen,
		]),
	);

const ended = ({ tasks, next }, query) => [
	tasks.length ? taskTable(tasks) : empty(`No workflow is ${wordFor(query.status)}`),
	next && nextPage(["workflows"], { ...query, cursor: next }),
];

const tasksIn = (groups) => sum(groups, ({ count }) => count);
const waited = (began) => rough(Math.max(1, Math.round(since(began))));

function ofType(groups, filter) {
	const [{ type }] = groups;
	const blocked = { ...filter, type, status: "blocked" };
	const kinds = groups.filter((group) => mayInGroup("operate", group)).map(({ kind }) => kind);
	const offer = (verb, query) =>
		rowButton(verb, brief(type, 60), () => changeAll(verb.toLowerCase(), query), { queue: SOME });
	return {
		key: type,
		class: "heading",
		cells: [
			h("div.named", rowLink(["tasks"], type, { ...blocked, sort: "oldest" })),
			number(tasksIn(groups)),
			"",
			"",
			"",
			[
				kinds.includes("paused") && offer("Resume", { ...filter, type, paused: true }),
				kinds.some((kind) => !/^(dependency|paused)$/.test(kind)) && offer("Wake", blocked),
			],
		],
	};
}

function ofStep(group, filter) {
	const { type, kind, step, count, first_task_id: id } = group;
	const isRead = mayInGroup("read", group);
	const signal = kind === "signal" && !group.varies && isRead ? step : null;
	const paused = kind === "paused" ? "true" : null;
	const what = [none(WORDS[kind]), " ", brief(step, 80), paused && [" ", pausedTag()]];
	// A search can select the tasks that wait for a signal or a resume, but not for another step.
	const all = { ...filter, type, status: "blocked", signal, paused };
	const groupLabel = signal || paused ? rowLink(["tasks"], what, all) : p(what);
	return {
		key: isRead ? `${type}\n${kind}\n${step}` : id,
		cells: [
			h(
				"div.indented",
				{ style: { "--depth": 1 } },
				count === 1 ? rowLink(["tasks", id], what) : groupLabel,
			),
			number(count),
			link(["tasks", id], waited(group.first_at)),
			waited(group.last_at),
			group.until ? time(group.until) : none(),
			count === 1 && signal && sendButton({ id, queue: queuesOf(group)[0] }, signal),
		],
	};
}
