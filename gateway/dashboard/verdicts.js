// Health checks of the nodes, and whether a queue has a worker. Problems with tasks are found by
// the nodes (see `problems.js`).
// A verdict is `{ colour, text, path }`: the colour is "good", "warn" or "bad", and `path` is the
// page that says more. `nodes` are those of `GET /cluster/nodes`: `node.cluster` is that node's own
// view of the cluster, or null if it has not answered.

import { counted, duration, since } from "./format.js";
import { may, SOME } from "./grants.js";

const BEHIND_MAX = 1_000; // A node still counts as up to date if it lacks this many entries.
const SLOW_SECONDS = 0.1; // A good disk syncs in a few milliseconds.
// These four are the thresholds of `quorate doctor` and the alerts.
const LOW_SPACE = 0.1; // Of the disk quota.
const BACKUP_INTERVALS = 2;
const EXPIRY_SECONDS = 14 * 86_400;
const CLOCK_SECONDS = 1;
export const FILLING = 0.8; // From this share of a quota on, the user is warned.
const FULL = 0.98; // Less than 1, because large tasks are refused before the memory is all used.

const good = (text, more) => ({ colour: "good", text, ...more });
const warn = (text, more) => ({ colour: "warn", text, ...more });
const bad = (text, more) => ({ colour: "bad", text, ...more });

const majorityOf = (nodes) => Math.floor(nodes.length / 2) + 1;
const names = (items) =>
	items
		.map((item) => item.id)
		.join(", ")
		.replace(/, ([^,]*)$/, " and $1");

/** The nodes that answer, are up to date and see a leader. */
export function upToDate(nodes) {
	const newest = Math.max(0, ...nodes.map((node) => node.cluster?.commit_index ?? 0));
	return nodes.filter(
		(node) => node.cluster?.quorum && newest - node.cluster.applied_index <= BEHIND_MAX,
	);
}

/** Whether the node that has applied the most is in maintenance mode. */
export function isHeld(nodes) {
	const views = nodes.flatMap((node) => node.cluster ?? []);
	return Boolean(views.sort((a, b) => b.applied_index - a.applied_index)[0]?.maintenance);
}

/** Whether `node` may be stopped now, and why. */
export function mayStop(node, nodes) {
	const needed = majorityOf(nodes);
	if (nodes.length === 1) return { may: false, why: "It is the only node." };
	const left = upToDate(nodes).filter((other) => other.id !== node.id).length;
	if (left < needed) {
		const missing = nodes.filter(
			(other) => other.id !== node.id && !upToDate(nodes).includes(other),
		);
		const why = missing.length
			? `${names(missing)} ${missing.length > 1 ? "are" : "is"} not up to date. `
			: "";
		return {
			may: false,
			why: `${why}Without it, ${left} of ${nodes.length} nodes would be left, and ${needed} are needed.`,
		};
	}
	const leads = node.cluster?.role === "leader" ? " Another node takes the lead first." : "";
	return {
		may: true,
		why: `${left} other nodes are up to date, and ${needed} are enough.${leads}`,
	};
}

/** The verdict on the whole cluster: that of the most urgent check that finds something. */
export function ofCluster(nodes) {
	const healthy = upToDate(nodes);
	const leader = healthy[0]?.cluster.leader;
	// Each check returns null if it finds nothing. Without a leader, there is always trouble.
	const availability = leader
		? (ofSilent(nodes, healthy) ??
			ofQuotas(healthy) ??
			ofDisks(healthy, leader) ??
			ofLag(nodes, healthy))
		: ofNoLeader(nodes);
	const trouble = ofBugs(nodes) ?? ofOlderCopies(nodes, leader) ?? availability ?? ofDamage(nodes);
	if (trouble) return { path: ["cluster"], ...trouble };
	if (isHeld(nodes)) return warn("The cluster is in maintenance mode.", { path: ["maintenance"] });
	const hostVerdicts = healthy.flatMap(ofInstallation);
	const worst = hostVerdicts.find(({ colour }) => colour === "bad") ?? hostVerdicts[0];
	if (worst) return { path: ["cluster"], ...worst };
	const refused = healthy[0].cluster.refused_types;
	if (refused)
		return warn(`An operator has refused ${counted(refused, "task type")}.`, {
			path: ["maintenance"],
		});
	const answering = nodes.length === 1 ? "it is the only node" : `all ${nodes.length} nodes answer`;
	return good(`${leader} leads; ${answering}.`, { path: ["cluster"] });
}

/** A list of verdicts on a node's host: its disk, backups, certificates and clock. */
function ofInstallation({ id, cluster }) {
	const { disk_bytes: used, disk_bytes_max: quota, certificates = {} } = cluster;
	// The node needs no more free space than its quota has left.
	const freeBytesMin = Math.min(LOW_SPACE * quota, quota - used);
	return [
		(cluster.disk_free_bytes ?? Infinity) < freeBytesMin &&
			bad(`The disk of ${id} is nearly full. Free some space, or the node will stop.`),
		cluster.backup_age_seconds > BACKUP_INTERVALS * cluster.backup_interval_seconds &&
			warn(`The backup of ${id} is overdue. Look for "backup failed" in its log.`),
		Object.values(certificates).some((expiry) => since(expiry) > -EXPIRY_SECONDS) &&
			warn(
				`A certificate of ${id} has expired, or will within two weeks. For details, run: quorate doctor`,
			),
		Math.abs(cluster.clock_error) > CLOCK_SECONDS &&
			warn(`The clock of ${id} is off by ${duration(Math.abs(cluster.clock_error))}. Check NTP.`),
	].filter(Boolean);
}

function ofBugs(nodes) {
	const troubled = nodes.filter((node) => node.cluster?.trouble);
	if (!troubled.length) return null;
	const [{ id, cluster }, ...others] = troubled;
	const more = others.length ? ` The same or a similar problem is on ${names(others)}.` : "";
	return bad(`${id} has ${cluster.trouble.message}.${more} For details, run: quorate cluster`);
}

/** Nodes that run on an older copy of their data, and tasks that the cluster has lost. */
function ofOlderCopies(nodes, leader) {
	for (const { id, cluster } of nodes) {
		const [missing] = cluster?.members?.find((member) => member.id === id)?.waits_for ?? [];
		if (missing)
			return (leader ? warn : bad)(
				`${id} has an older copy of its data, and does not vote until ${missing} is back. If ${missing} is gone permanently, give up the tasks that only it has. To do so, run: quorate cluster continue-without ${missing}`,
			);
	}
	const saving = nodes.filter((node) => node.cluster?.lost_backups);
	if (!leader || !saving.length) return null;
	return bad(
		`The cluster has lost tasks. They are saved in the data directory of ${names(saving)}. Submit them again with quorate resubmit.`,
	);
}

function ofDamage(nodes) {
	const lacking = nodes.filter((node) => node.cluster?.missing_bodies);
	if (lacking.length)
		return bad(`The data of some tasks is damaged on ${names(lacking)}, and no node has sent it.`);
	const healed = nodes.filter((node) => node.cluster?.evidence_files);
	if (healed.length)
		return warn(`${names(healed)} had to be healed after a bug. Please report it: quorate doctor`);
	const damaged = nodes.filter((node) => node.cluster?.damaged_files);
	if (!damaged.length) return null;
	return warn(`${names(damaged)} had to repair damaged files. Check the disk.`);
}

function ofNoLeader(nodes) {
	const silent = nodes.filter((node) => !node.cluster);
	const survivors = nodes.filter((node) => node.cluster?.majority_lost);
	if (survivors.length)
		return bad(
			`Most nodes have lost their disks, so there will be no leader. Keep the data of ${names(survivors)}, and run: quorate doctor`,
		);
	const remedy = silent.length
		? `Start ${silent.map((node) => node.id).join(" or ")} again.`
		: "If this lasts, check the network between the nodes.";
	return bad(`No leader has a majority, so tasks are neither accepted nor started. ${remedy}`);
}

function ofSilent(nodes, healthy) {
	const silent = nodes.filter((node) => !node.cluster);
	if (!silent.length) return null;
	const isBareMajority = healthy.length === majorityOf(nodes);
	const effect = isBareMajority
		? "Tasks continue, but would stop if one more node failed"
		: "Tasks continue";
	const [does, it] = silent.length > 1 ? ["do", "them"] : ["does", "it"];
	return warn(`${names(silent)} ${does} not answer. ${effect}. Start ${it} again.`);
}

/** The unfinished tasks are replicated, so the view of the first healthy node is enough. */
function ofQuotas([{ cluster }]) {
	const shareOf = (used, most) => (most ? used / most : 0);
	const memory = shareOf(cluster.unfinished_bytes, cluster.unfinished_bytes_max);
	const disk = shareOf(cluster.unfinished_stored_bytes, cluster.unfinished_stored_bytes_max);
	const [share, what] = disk > memory ? [disk, "disk"] : [memory, "memory"];
	if (share < FILLING) return null;
	const purge = may("operate", SOME) ? ", purge a queue, resume or delete dead letters," : "";
	const remedy = `Add workers${purge} or raise --${what}-bytes-max on all nodes.`;
	const path = ["queues"];
	if (share >= FULL)
		return bad(`The ${what} for unfinished tasks is full, so new tasks are refused. ${remedy}`, {
			path,
		});
	return warn(
		`${Math.floor(share * 100)} % of the ${what} for unfinished tasks is used. When it is full, new tasks are refused. ${remedy}`,
		{ path },
	);
}

export const isSlow = (cluster) => cluster.sync_seconds > SLOW_SECONDS;

function ofDisks(healthy, leader) {
	const slow = healthy.filter((node) => isSlow(node.cluster));
	if (!slow.length) return null;
	const [worst] = slow.sort((a, b) => b.cluster.sync_seconds - a.cluster.sync_seconds);
	const [disk, it] = slow.length > 1 ? ["disks", "them"] : ["disk", "it"];
	const text = `The ${disk} of ${names(slow)} ${slow.length > 1 ? "are" : "is"} slow: writes take up to ${duration(worst.cluster.sync_seconds)}.`;
	if (slow.length > healthy.length / 2)
		return warn(`${text} All tasks wait for ${it}. Check what else uses the ${disk}.`);
	const leaderIsSlow = slow.some((node) => node.id === leader);
	const leaderAdvice = may("admin")
		? "Transfer leadership to another node, and check"
		: "It leads. Check";
	const remedy = leaderIsSlow ? leaderAdvice : "Tasks do not wait for it now. Check";
	return warn(`${text} ${remedy} what else uses the disk.`);
}

function ofLag(nodes, healthy) {
	const behind = nodes.filter((node) => !healthy.includes(node));
	if (!behind.length) return null;
	return warn(`${names(behind)} ${behind.length > 1 ? "are" : "is"} catching up.`);
}

/** Whether a worker takes tasks from the queue. */
export const isServed = ({ name }, workers) =>
	workers.some((worker) => worker.status === "active" && worker.queues.includes(name));
