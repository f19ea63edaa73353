// What the current user may see and do. Each grant gives its roles only in its own queues.

import { token } from "./access.js";

/** What `GET /access` has answered; `roles` is null until then. */
export const access = { needs_token: false, name: null, roles: null, warning: null };

/** In place of a queue: any one of them is enough. */
export const SOME = Symbol("some queue");

const OF_OPERATE = ["read", "store", "topics"]; // The role `operate` includes these.

const gives = ({ roles }, role) =>
	roles.includes(role) ||
	roles.includes("admin") ||
	(roles.includes("operate") && OF_OPERATE.includes(role));

const matches = (pattern, queue) =>
	new RegExp(`^${pattern.replaceAll(".", "\\.").replaceAll("*", ".*")}$`).test(queue);

const covers = ({ queues }, queue) =>
	!queues || queue === SOME || (queue && queues.some((pattern) => matches(pattern, queue)));

/**
 * Whether the user has this role in `queue`, or in all queues if none is given. Nodes without
 * tokens let everybody do everything.
 */
export function may(role, queue) {
	if (!access.roles) return !token(); // The node has not named the roles yet.
	const grants = access.grants ?? [access]; // A single grant is in the fields of `access` itself.
	return grants.some((grant) => gives(grant, role) && covers(grant, queue));
}

/**
 * The queues of a schedule or a group of tasks. Nodes name them only to a user with several grants,
 * because a single grant covers all that the user sees.
 */
export const queuesOf = ({ queue = SOME, queues = [queue] }) => queues;

/** Whether the user has this role for some of the tasks of a group. */
export const mayInGroup = (role, group) => queuesOf(group).some((queue) => may(role, queue));

/** The filters by fields of `meta` that the operator allows, if the user is a monitor. */
export const metaFilters = () =>
	access.roles?.includes("monitor") && !may("read")
		? access.monitor_meta.map((name) => `meta.${name}`)
		: [];

/** A sentence about the content that the user does not get, if there is any. */
export function hiddenContent() {
	const grants = access.grants ?? (access.roles ? [access] : []);
	const queuesWith = (role) =>
		grants.filter((grant) => gives(grant, role)).flatMap(({ queues }) => queues ?? "*");
	if (queuesWith("monitor").every((pattern) => may("read", pattern))) return null;
	const readable = [...new Set(queuesWith("read"))].join(", ");
	return readable
		? `You can read and search the content of tasks only in ${readable}.`
		: "Your token has the role monitor, so the content of tasks is hidden.";
}
