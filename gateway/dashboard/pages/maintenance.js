// The maintenance mode, the refused task types, and the bulk operations that are running.

import { change, part, read } from "../api.js";
import { ask } from "../ask.js";
import { h } from "../dom.js";
import { number, time } from "../format.js";
import { siblings } from "../navigation.js";
import { readNodes } from "../nodes.js";
import { actionButton, callout, card, none, rowButton, table, titled } from "../parts.js";

const ADMIN = { role: "admin" };
const KINDS = "maintenance_began,maintenance_ended,type_refused,type_accepted,operation_cancelled";
const REASON = {
	name: "reason",
	label: "Reason, which refused clients are told",
	example: "a bad deployment",
	required: false,
};
const TYPES = { Type: "lead", Reason: "grow", Since: "tight", By: "tight", "": "actions" };
const OPERATIONS = { Operation: "grow lead", Changed: "n", By: "tight", "": "actions" };
const VERBS = {
	purge: "Purge waiting tasks",
	retry_dead: "Resume dead letters",
	retry: "Resume tasks",
	resume: "Resume tasks",
	retry_children: "Resume children",
	erase: "Erase a tenant",
	cancel: "Cancel tasks",
	cancel_failed: "Cancel failed tasks",
	delete: "Delete tasks",
	wake: "Wake workflows",
};

export const maintenance = {
	title: () => "Maintenance",
	events: () => ({ kind: KINDS }),

	async load() {
		const [stopped, { operations }] = await Promise.all([
			read("maintenance").catch(unlessForbidden),
			read("operations"),
			readNodes(), // For the banner.
		]);
		return { stopped, operations };
	},

	view: ({ stopped, operations }) => [
		titled(
			"Maintenance",
			stopped && !stopped.mode && actionButton("Hold the cluster", begin, ADMIN),
		),
		siblings("maintenance"),
		stopped && [mode(stopped.mode), refusedTypes(stopped.refused_types)],
		running(operations),
	],
};

/** A token for some queues sees only their operations. */
function unlessForbidden(problem) {
	if (problem.status !== 403) throw problem;
	return null;
}

const mode = (stop) =>
	stop
		? callout(
				"warn",
				[
					"Maintenance mode is on since ",
					time(stop.since),
					stop.by && `, by ${stop.by}`,
					stop.reason ? `: ${stop.reason}` : ".",
				],
				actionButton("End maintenance", end, ADMIN),
			)
		: callout("good", "Maintenance mode is off.");

const refusedTypes = (refusals) =>
	card(
		"Refused task types",
		actionButton("Refuse a type", refuse, ADMIN),
		refusals.length
			? table(
					"Refused types",
					TYPES,
					refusals.map(({ type, reason, since, by }) => ({
						key: type,
						cells: [
							type,
							reason ?? none(),
							time(since),
							by ?? none(),
							rowButton("Accept", type, () => accept(type), ADMIN),
						],
					})),
				)
			: h("p.inside", "All types are accepted."),
	);

const running = (operations) =>
	card(
		"Bulk operations",
		null,
		operations.length
			? table(
					"Bulk operations",
					OPERATIONS,
					operations.map((operation) => ({
						key: operation.id,
						cells: [
							[inWords(operation), " ", operation.held && h("span.tag.warn", "held")],
							number(operation.done),
							operation.by ?? none(),
							rowButton("Stop", inWords(operation), () => stop(operation), {
								queue: operation.queue,
							}),
						],
					})),
				)
			: h("p.inside", "No bulk operation is running."),
	);

const inWords = ({ kind, queue, type }) =>
	`${VERBS[kind] ?? kind}${type ? ` of the type ${type}` : ""}${queue ? ` in ${queue}` : ""}`;

const begin = () =>
	ask({
		question: "Hold the cluster?",
		detail:
			"No task is accepted or started, and no timer runs, until you end maintenance. Running tasks continue.",
		fields: [REASON],
		isDangerous: true,
		run: ({ reason }) => change("POST", "maintenance/begin", { reason: reason || null }),
		done: "Maintenance mode is on.",
	});

const end = () =>
	ask({
		question: "End maintenance?",
		detail: "What has become due meanwhile happens now. Refused types stay refused.",
		run: () => change("POST", "maintenance/end"),
		done: "Maintenance has ended.",
	});

const refuse = () =>
	ask({
		question: "Refuse a task type",
		detail: "No new task of this type is created in any way. Existing tasks still run.",
		fields: [{ name: "type", label: "Type", example: "send_invoice" }, REASON],
		run: ({ type, reason }) =>
			change("POST", "maintenance/refuse", { type, reason: reason || null }),
		done: "The type is refused.",
	});

const accept = (type) =>
	ask({
		question: `Accept ${type} again?`,
		run: () => change("POST", "maintenance/accept", { type }),
		done: `${type} is accepted again.`,
	});

const stop = (operation) =>
	ask({
		question: "Stop this operation?",
		detail: `${inWords(operation)}. The tasks that it has changed stay changed.`,
		run: () => change("POST", `operations/${part(operation.id)}/cancel`),
		done: "The operation has ended.",
	});
