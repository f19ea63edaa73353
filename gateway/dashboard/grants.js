// What the current user may see and do.

import { token } from "./access.js";

/** What `GET /access` has answered; `roles` is null until then. */
export const access = { needs_token: false, name: null, roles: null, warning: null };

/** Whether the user has this role. Nodes without tokens let everybody do everything. */
export const may = (role) => (access.roles ? access.roles.includes(role) : !token());

/** Whether the user has only the role `monitor`, to which the nodes send no content. */
export const isMonitor = () => String(access.roles) === "monitor";

/** The filters by members of `meta` that the operator allows, if the user is a monitor. */
export const metaFilters = () =>
	isMonitor() ? access.monitor_meta.map((name) => `meta.${name}`) : [];
