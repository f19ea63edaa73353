// Each node's own view of the cluster, side by side.

import { change, part } from "../api.js";
import { act, ask, confirmDialog, notify } from "../ask.js";
import { h } from "../dom.js";
import { bytes, duration, number } from "../format.js";
import { logs, measured } from "../logs.js";
import { siblings } from "../navigation.js";
import { nodes, readNodes } from "../nodes.js";
import {
	actionButton,
	callout,
	command,
	DANGER,
	gauge,
	mark,
	p,
	rowButton,
	titled,
} from "../parts.js";
import { FILLING, isSlow, mayStop, ofCluster, upToDate } from "../verdicts.js";

// Refresh often enough that the user can watch the logs grow.
const EVERY_MS = 1_000;
const ADD_MS = 65_000; // A node that has not caught up after a minute is not added.
const HASHES_MAX = 200; // State hashes are kept for this many log indexes.
const KINDS = "leader_changed,node_suspended,node_resumed";

export const cluster = {
	title: () => "Cluster",
	events: () => ({ kind: KINDS }),
	every: () => EVERY_MS,
	// Do not back off after a slow response: the node may only have waited for one that is down.
	pauseMax: EVERY_MS,

	async load(_route, before) {
		const nodeList = await readNodes();
		const hashes = before?.hashes ?? new Map(); // For each log index, each node's state hash.
		for (const { id, cluster: view } of nodeList) {
			if (view)
				hashes.set(view.applied_index, {
					...hashes.get(view.applied_index),
					[id]: view.state_hash,
				});
		}
		for (const index of [...hashes.keys()].sort((a, b) => a - b).slice(0, -HASHES_MAX))
			hashes.delete(index);
		return { nodeList, hashes, ends: measured(nodeList, before?.ends) };
	},

	view({ nodeList, hashes, ends }) {
		const verdict = ofCluster(nodeList);
		return [
			titled(
				"Cluster",
				verdict.colour !== "bad" && actionButton("Add a node", add, { role: "admin" }),
			),
			siblings("cluster"),
			callout(verdict.colour, verdict.text),
			logs(ends, hashes),
			nodeList.length > 1 &&
				h(
					"p.hint",
					"Each column shows what one node reports. If the network fails, the reports can differ.",
				),
			h(
				"div.views",
				nodeList.map((node) => column(node, nodeList)),
			),
		];
	},
};

function column(node, nodeList) {
	const { id, cluster: view, error } = node;
	const stop = mayStop(node, nodeList);
	const row = (name, ...value) => h("div.row", h("dt", name), h("dd", value));
	const leads = view?.role === "leader";
	return h(
		"section",
		{ key: id, class: `view ${view ? "" : "silent"}`, "aria-label": id },
		h("h2", id, id === nodes.ownId && h("small", "serves this page")),
		h("p.role", view ? roleTag(view) : [mark("bad"), " ", error]),
		view &&
			h(
				"dl",
				row("Leader", view.leader ?? "none", !view.quorum && h("span.bad", " ✕ no majority")),
				row("Term", number(view.term)),
				view.members.some((member) => member.priority) &&
					row("Priority", number(view.members.find((member) => member.id === id)?.priority ?? 0)),
				nodeList.length > 1 &&
					row(
						"Hears",
						view.members
							.filter((member) => member.id !== id)
							.map((member) =>
								h(
									"span",
									{ class: member.reachable ? "hears" : "hears bad" },
									`${member.reachable ? "✓" : "✕"} ${member.id}`,
									member.round_trip >= 0.01 && ` (${duration(member.round_trip)})`,
								),
							),
					),
				row("Disk sync", disk(view)),
				row("Memory", memory(view.state_bytes, view.state_bytes_max)),
				row("Unfinished", memory(view.unfinished_bytes, view.unfinished_bytes_max)),
				row("Stored", memory(view.stored_bytes, view.stored_bytes_max)),
				row("Disk", bytes(view.disk_bytes)),
				row(
					"Clock",
					Math.abs(view.clock_error) < 0.05
						? "in sync"
						: `${duration(Math.abs(view.clock_error))} ${view.clock_error > 0 ? "ahead" : "behind"}`,
				),
				row("Version", view.version),
			),
		view
			? h(
					"div.stop",
					h("h3", "May I stop it now?"),
					p(
						h("b", { class: stop.may ? "good" : "bad" }, stop.may ? "✓ Yes. " : "✕ No. "),
						stop.why,
					),
				)
			: h(
					"div.stop",
					h("h3", "What now?"),
					p("Start it again on its host. It catches up."),
					command("systemctl start quorate-node"),
					p("If it ends again, its log says why:"),
					command("journalctl -u quorate-node"),
					p("If its disk is lost, remove it here and add a new node."),
				),
		h(
			"p.actions",
			view &&
				!leads &&
				view.quorum &&
				actionButton("Make leader", () => lead(id), { role: "admin" }),
			nodeList.length > 1 &&
				upToDate(nodeList).length > 0 &&
				rowButton("Remove", id, () => remove(id, nodeList), { ...DANGER, role: "admin" }),
		),
	);
}

const roleTag = ({ role }) =>
	role === "leader" ? h("span.tag.accent", "★ leader") : h("span.tag", role);

const disk = (view) =>
	view.sync_seconds
		? [`≤ ${duration(view.sync_seconds)}`, isSlow(view) && h("span.tag.warn", "slow")]
		: "–";

const memory = (used, most) =>
	most
		? [
				gauge(most, [used, used > most * FILLING ? "warn" : "accent"]),
				`${bytes(used)} of ${bytes(most)}`,
			]
		: bytes(used);

const lead = (id) =>
	ask({
		question: `Make ${id} the leader?`,
		detail: "No task is lost. Requests wait for a moment.",
		verb: "Make leader",
		run: () => change("POST", "cluster/leader", { to: id }),
		done: `${id} leads now.`,
	});

async function add() {
	const member = await confirmDialog({
		question: "Add a node",
		detail:
			"First start it with an empty data directory. It votes as soon as it has caught up. An odd number of nodes is best.",
		fields: [
			{ name: "id", label: "Its id", example: "node4" },
			{ name: "raft", label: "Its Raft address", example: "10.0.0.4:7600" },
		],
		verb: "Add",
	});
	if (!member) return;
	notify(`${member.id} is being added. This can take a minute.`);
	await act(
		() => change("POST", "cluster/members", member, ADD_MS),
		`${member.id} is a member now.`,
	);
}

const remove = (id, nodeList) =>
	ask({
		question: `Remove ${id} from the cluster?`,
		detail: `${nodeList.length - 1} of ${nodeList.length} nodes are left, and ${Math.floor((nodeList.length - 2) / 2)} of them may then fail. To come back, ${id} has to be added again with an empty data directory.`,
		verb: `Remove ${id}`,
		isDangerous: true,
		run: () => change("DELETE", `cluster/members/${part(id)}`),
		done: `${id} is no longer a member.`,
	});
