// Tracks the nodes. If the node that serves this page stops, the page moves to another node.

import { authorization } from "./access.js";
import { get } from "./api.js";
import { isHeld } from "./verdicts.js";

const TRIES = 2;
const PAUSE_MS = 500;
const TIMEOUT_MS = 1_500;

export const nodes = {
	ownId: null,
	others: [],
	isHeld: false,
	isLost: false,
	lostAt: null,
};

/** Remember the nodes. `ownId` stays null if a gateway or a proxy serves this page. */
function remember(nodeList) {
	nodes.ownId = nodeList.find((node) => node.url && sameHost(node.url))?.id ?? null;
	nodes.isHeld = isHeld(nodeList);
	nodes.others = nodeList.filter(
		(node) => /^https?:\/\//.test(node.url ?? "") && !sameHost(node.url),
	);
}

const sameHost = (url) => {
	const { hostname, port } = new URL(url);
	const isLoopback = (name) => name === "localhost" || name.startsWith("127.");
	return (
		port === location.port &&
		(hostname === location.hostname || (isLoopback(hostname) && isLoopback(location.hostname)))
	);
};

const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

let search = null;

/** Wait until this node answers again, or move to another. Calls `onChange` after setting `isLost`. */
export function findLiving(onChange) {
	search ??= probeNodes(onChange).finally(() => {
		search = null;
	});
	return search;
}

async function probeNodes(onChange) {
	for (let round = 1; ; round++) {
		// While the node starts or stops, it answers with an error.
		if (await isAlive("cluster", "same-origin")) break;
		if (round >= TRIES) {
			const living = await Promise.any(
				nodes.others.map(async (node) => {
					// The page cannot read a response from another origin, but can tell that one
					// arrived.
					if (await isAlive(`${node.url}/livez`, "no-cors")) return node;
					throw new Error(node.id);
				}),
			).catch(() => null);
			if (living) return continueOn(living);
			nodes.isLost = true;
			nodes.lostAt ??= new Date();
			onChange();
		}
		await pause(PAUSE_MS * Math.min(round, 6));
	}
	nodes.isLost = false;
	nodes.lostAt = null;
	onChange();
	return true;
}

async function isAlive(url, mode) {
	try {
		const response = await fetch(url, {
			mode,
			cache: "no-store",
			headers: mode === "same-origin" ? await authorization() : {},
			signal: AbortSignal.timeout(TIMEOUT_MS),
		});
		return response.status < 500; // A node that rejects the token is still alive.
	} catch {
		return false;
	}
}

function continueOn(node) {
	const [path, query] = (location.hash || "#/").split("?");
	const parameters = new URLSearchParams(query);
	parameters.set("left", nodes.ownId ?? location.host);
	const { theme } = document.documentElement.dataset;
	if (theme) parameters.set("theme", theme);
	location.replace(`${node.url}/${path}?${parameters}`);
	return new Promise(() => {}); // Never resolve, because the browser is leaving this page.
}

let reading = null;

/** Read each node's view of the cluster. */
export function readNodes() {
	reading ??= get("cluster/nodes")
		.then(({ nodes: nodeList }) => {
			remember(nodeList);
			return nodeList;
		})
		.finally(() => {
			reading = null;
		});
	return reading;
}
