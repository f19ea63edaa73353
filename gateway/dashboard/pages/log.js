// The replicated log, newest entry first, with what each entry changed.

import { get, readAll } from "../api.js";
import { h } from "../dom.js";
import { brief, counted, number, shortId, time } from "../format.js";
import { siblings } from "../navigation.js";
import {
	block,
	button,
	empty,
	link,
	nextPage,
	p,
	previousPage,
	rowLink,
	table,
	titled,
} from "../parts.js";
import { go, to } from "../route.js";

const ROWS = 50;
const ENTRIES = 100; // How many entries the first request reads.
// Consecutive heartbeats share a row. If a page has too few rows, further requests read more
// entries. They stop after `MORE_MS`, because an entry can have 1,000 tasks.
const MORE = 500;
const MORE_MS = 250;
// The most entries that the page keeps as new ones arrive.
const ENTRIES_MAX = 3_000;
const AFTER = 8; // How many later entries are shown with a chosen entry.
// Pages of older entries are rarely refreshed, because log entries never change.
const STILL_MS = 60_000;
// The most tasks to list in the description of an entry.
const IDS = 3;
const COLUMNS = {
	Entry: "n lead",
	Term: "n wide",
	Time: "n state",
	Command: "bare",
	"What it changed": "grow",
	"Proposed by": "wide",
};
// Sentences by the kind of event; `filled` replaces their placeholders. Those in `TASKS` follow a
// list of tasks.
const TASKS = {
	submitted: "{was} submitted",
	ready: "became due",
	leased: "{was} leased to {worker}",
	released: "went back to the queue from {worker}",
	retrying: "failed on {worker} and will be retried",
	snoozed: "{was} snoozed by {worker}",
	progress: "made progress on {worker}",
	blocked: "{was} suspended by {worker}",
	restarted: "{was} restarted by {worker}",
	scheduled: "finished waiting for dependencies",
	step: "added or ended {steps}",
	woken: "{was} woken",
	paused: "paused until a resume",
	warning: "got a warning",
	debounced: "got newer data",
	submission_outdated: "dropped an outdated submission",
	notification_refused: "sent no notification",
	cancel_requested: "{was} asked to stop",
	completed: "{was} completed by {worker}",
	failed: "failed permanently",
	cancelled: "{was} cancelled",
	expired: "expired",
	removed: "{was} removed",
};
// For these kinds, the event's `error` is no error: it names what the event is about.
const ERROR_IS_SUBJECT = /^(limit|owners|type|operation|tenant)_/;
const OTHERS = {
	queue_paused: "The queue {queue} was paused",
	queue_resumed: "The queue {queue} was resumed",
	queue_changed: "The settings of the queue {queue} were changed",
	limit_changed: "The {error} was changed",
	limit_deleted: "The {error} was deleted",
	limit_paused: "The {error} was paused",
	limit_resumed: "The {error} was resumed",
	key_stored: "Stored in {bucket}: {keys}",
	key_deleted: "Deleted in {bucket}: {keys}",
	key_expired: "Expired in {bucket}: {keys}",
	key_evicted: "Evicted in {bucket}: {keys}",
	owners_changed: "The {error}",
	maintenance_began: "Maintenance began",
	maintenance_ended: "Maintenance ended",
	type_refused: "The type {error} was refused",
	type_accepted: "The type {error} was accepted again",
	operation_cancelled: "The operation {error} was cancelled",
	tenant_erased: "The operation {error} has erased a tenant",
	worker_joined: "{worker} joined through {node}",
	worker_draining: "{worker} gets no more tasks",
	worker_held_back: "{worker} is held back from the {error}",
	worker_readmitted: "{worker} is no longer held back from the {error}",
	worker_left: "{worker} left",
	worker_lost: "{worker} was lost",
	leader_changed: "{node} became leader in term {term}",
	node_suspended: "The leader cannot reach {node}, whose workers get no new tasks",
	node_resumed: "The leader reaches {node} again",
};

export const log = {
	title: ({ path }) => (path[1] ? `Log entry ${path[1]}` : "Raft log"),
	events: ({ path, query }) => (path[1] || query.before ? null : {}),
	every: ({ path, query }) => (path[1] || query.before ? STILL_MS : undefined),

	async load({ path, query }, previous) {
		const chosen = /^[1-9]\d{0,14}$/.test(path[1]) ? Number(path[1]) : null;
		// The page ends before this index. Without one, it is live: it follows the newest entries.
		const before = chosen ? chosen + AFTER + 1 : query.before;
		const [page, { workers }] = await Promise.all([
			!before && previous?.isLive ? newer(previous.page) : older(before),
			readAll("workers"),
		]);
		const names = new Map(workers.map((worker) => [worker.id, worker.name]));
		return { page, chosen, names, isLive: !before };
	},

	view({ page, chosen, names, isLive }) {
		const entries = page.entries.toReversed();
		const submitted = entries.flatMap((logEntry) =>
			logEntry.commands.flatMap(({ tasks }) => tasks ?? []),
		);
		const types = new Map(submitted.map(({ id, type }) => [id, type]));
		const visible = folded(entries, chosen).slice(0, ROWS);
		const oldest = visible.at(-1)?.at(-1).index;
		const entry = entries.find(({ index }) => index === chosen);
		return [
			titled(
				["Raft log", h("small", `entries ${number(page.first)} to ${number(page.last)}`)],
				isLive
					? button("Hold", () => go(["log"], { before: page.last + 1 }))
					: link(["log"], "Newest, live"),
			),
			siblings("log"),
			h(
				"p.hint",
				"All nodes apply the entries in the order of their numbers, so all get the same state.",
			),
			h(
				"form.filters",
				{ onsubmit: (event) => event.preventDefault() },
				h(
					"label",
					"Go to entry",
					h("input", {
						type: "number",
						min: 1,
						onchange: ({ target }) => target.value && go(["log", target.value]),
					}),
				),
			),
			chosen && (entry ? details(entry) : missing(chosen, page)),
			visible.length > 0 &&
				table(
					"Entries",
					COLUMNS,
					visible.map((group) => row(group, { chosen, names, types })),
				),
			h(
				"p.pages",
				!isLive && previousPage(),
				oldest > page.first && nextPage(["log"], { before: oldest }),
			),
		];
	},
};

/** Read the entries before an index, or the newest, until they fill a page. */
async function older(before) {
	const page = { entries: [] };
	const until = performance.now() + MORE_MS;
	do {
		const limit = page.entries.length ? MORE : ENTRIES;
		const part = await get("cluster/log", { before, limit, events: true }).catch((problem) => {
			if (problem.code !== "entries_gone") throw problem;
			// The entries are no longer kept. Ask only for the first and last index of the log.
			return get("cluster/log", { limit: 1 }).then((newest) => ({ ...newest, entries: [] }));
		});
		page.first = part.first;
		page.last ??= part.last;
		page.entries.unshift(...part.entries);
		before = part.entries[0]?.index;
	} while (
		before > page.first &&
		performance.now() < until &&
		folded(page.entries).length < ROWS / 2
	);
	return page;
}

/** Add the new entries to the page. If there are too many entries, drop the oldest. */
async function newer({ entries, last }) {
	const page = await get("cluster/log", { from: last + 1, limit: ENTRIES, events: true });
	const hasFallenBehind = page.last > (page.entries.at(-1)?.index ?? last);
	if (hasFallenBehind) return older(); // Start again with the newest entries.
	return { ...page, entries: [...entries, ...page.entries].slice(-ENTRIES_MAX) };
}

const missing = (chosen, { first, last }) =>
	empty(
		`Entry ${number(chosen)} is ${chosen < first ? "no longer" : "not yet"} in the log`,
		p(`This node has the entries ${number(first)} to ${number(last)}.`),
	);

const details = ({ index, commands }) =>
	h("div.entry", block(`Entry ${number(index)}, as it is in the log`, commands));

/** Put consecutive heartbeats into one group. All other entries have a group of their own. */
function folded(entries, chosen) {
	const isHeartbeat = ({ index, events, commands }) =>
		index !== chosen && !events?.length && commands.every(({ op }) => op === "heartbeat");
	const groups = [];
	for (const entry of entries) {
		const last = groups.at(-1);
		if (last && isHeartbeat(entry) && isHeartbeat(last[0])) last.push(entry);
		else groups.push([entry]);
	}
	return groups;
}

/** The row of a `group` from `folded`. `names` has the workers' names, `types` the tasks' types. */
function row(group, { chosen, names, types }) {
	const [entry] = group;
	const { index, term, commands, events, wall_time: wallTime } = entry;
	const oldest = group.at(-1).index;
	const isFolded = group.length > 1;
	const allCommands = group.flatMap((logEntry) => logEntry.commands);
	const proposers = allCommands.map(({ origin }) => origin?.split("/")[0] || "the leader");
	const electionClass = events?.some(({ kind }) => kind === "leader_changed") ? "leads" : "";
	return {
		key: oldest, // The key stays the same when new heartbeats are added to the row.
		class: index === chosen ? "chosen" : electionClass,
		cells: [
			rowLink(["log", index], [isFolded && `${number(oldest)}–`, number(index)]),
			term,
			time(wallTime),
			[...Map.groupBy(commands, ({ op }) => op)].map(([op, { length }]) =>
				h("code", length > 1 && !isFolded ? `${op} ×${length}` : op, " "),
			),
			isFolded || !events?.length
				? describeCommands(entry, allCommands, names)
				: describeEvents(entry, names, types),
			[...new Set(proposers)].join(", "),
		],
	};
}

const worker = (id, names) => link(["workers", id], brief(names.get(id) ?? shortId(id)));

/** Describe the commands that caused no events, with one sentence for each kind of command. */
function describeCommands({ events }, commands, names) {
	return [...Map.groupBy(commands, ({ op }) => op)].map(([op, group]) => {
		const [{ members, offset_ms: offset, types, version, count, action }] = group;
		const ids = [...new Set(group.map((command) => command.worker_id))].filter(Boolean);
		const who = shortList(ids.map((id) => worker(id, names)));
		const words = {
			no_op: "The first entry of a new leader",
			configure: members && `The members are ${members.map(({ id }) => id).join(", ")}`,
			heartbeat: [`${counted(group.length, "heartbeat")} of `, who],
			offer: [who, " asked for tasks"],
			set_type_options: types && [
				"Options of the types ",
				shortList(types.map((type) => brief(type))),
			],
			set_calendar: `The calendar now differs from wall time by ${offset} ms`,
			announce: link(["audit"], `${action} was requested`, { action }),
			raise_version: `Cluster version ${version} applies`,
			more: counted(count, "more command"), // The node has cut a long entry short.
		};
		// The events of old entries are no longer kept, but the commands name the tasks.
		const tasks = group.flatMap(
			(command) => command.task_id ?? command.tasks?.map(({ id }) => id) ?? [],
		);
		const about = tasks.length ? shortList(tasks.map((id) => taskLink(id))) : who;
		return h("span.what.quiet", words[op] ?? [events && "No task changed. ", about]);
	});
}

const taskLink = (id, types) =>
	h("a", { href: to(["tasks", id]), title: id }, brief(types?.get(id), 40), " ", shortId(id));

/** Format a list as `a, b, c and 7 more`. `omitted` counts further items that are not given. */
function shortList(items, omitted = 0) {
	const visible = items.slice(0, IDS);
	const more = items.length - visible.length + omitted;
	return [
		visible.map((item, at) => [
			at > 0 && (at === visible.length - 1 && !more ? " and " : ", "),
			item,
		]),
		more > 0 && ` and ${number(more)} more`,
	];
}

/** Describe an entry's events. Events with the same kind, worker and error share a sentence. */
function describeEvents({ events, term }, names, types) {
	// Tasks of different queues or schedules share a sentence too, since it names only the tasks.
	const sentenceKey = ({ kind, worker_id: id, node, error, task_id: task, queue, schedule, by }) =>
		JSON.stringify([kind, id, node, error, by, task ? null : [queue, schedule]]);
	const groups = [...Map.groupBy(events, sentenceKey).values()];
	return groups.map((group) => describeGroup(group, term, names, types));
}

function describeGroup(group, term, names, types) {
	const [{ kind, worker_id: id, node, queue, schedule, error, count, by }] = group;
	const ids = [...new Set(group.map((event) => event.task_id))];
	const values = {
		steps: shortList([...new Set(group.map((event) => brief(event.step ?? "", 40)))]),
		keys: shortList(group.map(({ key }) => brief(key, 40))),
		bucket: queue && link(["store", queue], queue), // Events of the store have it in `queue`.
		was: ids.length > 1 ? "were" : "was",
		worker: id && worker(id, names),
		queue: queue && link(["queues", queue], queue),
		schedule: schedule && link(["schedules", schedule], schedule),
		node,
		term,
		error,
	};
	const links = ids.slice(0, IDS).map((taskId) => taskLink(taskId, types));
	return h(
		"span",
		{ class: `what ${kind}` },
		kind === "more" && counted(count, "more change"), // The node has left these events out.
		TASKS[kind] && [shortList(links, ids.length - links.length), " "],
		filled(sentenceFor(kind, schedule), values),
		by && ` (by ${by})`,
		error && !ERROR_IS_SUBJECT.test(kind) && h("span.error", error),
	);
}

function sentenceFor(kind, schedule) {
	const sentence = TASKS[kind] ?? OTHERS[kind];
	if (sentence) return sentence;
	return schedule ? `The schedule {schedule} was ${kind.slice("schedule_".length)}` : "";
}

/** Replace each `{placeholder}` in `sentence` with its entry in `values`, or else "a worker". */
function filled(sentence, values) {
	const parts = sentence.split(/\{(\w+)\}/); // Every second part is the name of a placeholder.
	return parts.map((part, at) => (at % 2 ? (values[part] ?? "a worker") : part));
}
