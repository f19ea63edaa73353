// Shows one step of a recorded run. Everything from the run enters the page as text.
// `page.py` writes the data. `marked` has the log indexes that the violation names. A view is the
// state of one node (`View` in `views.py`), and its `log` has [first index, last index, term] rows.

const byId = (id) => document.getElementById(id);
const { nodes, marked, steps, messages } = JSON.parse(byId("run").textContent);
const LISTED_AROUND = 300; // This many steps before and after the current one are in the list.
const LISTED_PER_LINK = 2;

// A step has only the nodes that have changed.
steps.forEach((step, at) => {
	step.views = { ...steps[at - 1]?.views, ...step.views };
});
let current = steps.length - 1;

function make(name, className, ...children) {
	const element = Object.assign(document.createElement(name), { className });
	element.append(...children);
	return element;
}

function shape(name, attributes, ...children) {
	const element = document.createElementNS(byId("network").namespaceURI, name);
	for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
	element.append(...children);
	return element;
}

/** The log indexes that get a column: marks and boundaries. `null` stands for omitted indexes. */
function columns(views) {
	const boundaries = new Set(marked.flatMap((index) => [index - 1, index, index + 1]));
	let end = 0;
	for (const view of Object.values(views)) {
		boundaries.add(view.commit_index).add(view.durable_index);
		for (const [first, last] of view.log) {
			boundaries.add(first).add(last);
			end = Math.max(end, last);
		}
	}
	const indexes = [];
	for (let index = 1; index <= Math.max(end, ...marked); index++) {
		const isBetween = boundaries.has(index - 1) && boundaries.has(index + 1);
		const isRecent = index > end - 4 && index <= end;
		if (boundaries.has(index) || isBetween || isRecent) indexes.push(index);
		else if (indexes.at(-1) !== null) indexes.push(null);
	}
	return indexes;
}

/** The box of one log entry, or "" if the node's log ends before it. */
function entry(view, index) {
	if (index < view.log[0]?.[0]) return make("span", "entry snapshot", "S");
	const term = view.log.find(([first, last]) => first <= index && index <= last)?.[2];
	if (term === undefined) return "";
	const box = make("span", "entry", term);
	const isCommitted = box.classList.toggle("committed", index <= view.commit_index);
	box.classList.toggle("unsynced", index > view.durable_index);
	box.style.setProperty("--hue", 296 + term * 137); // The golden angle keeps near terms apart.
	box.title = `entry ${index} of term ${term}, ${isCommitted ? "" : "not "}committed`;
	return box;
}

function logRow(name, view, indexes) {
	const role = [view.role, view.is_frozen && "frozen", !view.is_voter && "not a voter"];
	const vote = view.voted_for ? `voted for ${view.voted_for}` : "no vote";
	const head = make(
		"th",
		"",
		`${name}: ${role.filter(Boolean).join(", ")}, term ${view.term}`,
		make("p", "quiet", `${vote}, commit index ${view.commit_index}`),
	);
	head.scope = "row";
	const cells = indexes.map((index, at) => {
		// Omitted indexes show as dots only if this node has the entry after them.
		if (index === null) return make("td", "quiet", entry(view, indexes[at + 1]) && "…");
		return make("td", marked.includes(index) ? "marked" : "", entry(view, index));
	});
	return make("tr", view.role, head, ...cells);
}

function showLogs({ views }) {
	const indexes = columns(views);
	const heads = indexes.map((index) =>
		marked.includes(index) ? make("th", "marked", `◆${index}`) : make("th", "quiet", index ?? "…"),
	);
	const rows = Object.entries(views).map(([name, view]) => logRow(name, view, indexes));
	byId("logs").replaceChildren(make("tr", "", make("th", "quiet", "index"), ...heads), ...rows);
	// Scroll to the last marked column if this step is about it, and otherwise to the log's end.
	const isAboutMark = steps[current].is_marked || current === steps.length - 1;
	const focus = (isAboutMark && heads[indexes.indexOf(marked.at(-1))]) || heads.at(-1);
	byId("scroller").scrollLeft = (focus?.offsetLeft ?? 0) + 110 - byId("scroller").clientWidth;
}

function quoted(message, now) {
	const age = now - message.at >= 0.1 ? `, sent ${(now - message.at).toFixed(2)} s ago` : "";
	return `${message.source} → ${message.target} (term ${message.term}${age}): “${message.text}”`;
}

function sentences(step) {
	const lines = step.lines.map((line) =>
		make("p", line.match(/^(fault|repair|BROKEN)\b/)?.[0].toLowerCase() ?? "", line),
	);
	const arrived = messages[step.message];
	return arrived ? [make("p", "quiet", quoted(arrived, step.at)), ...lines] : lines;
}

/** The position of a node on the ellipse in the drawing of the network. */
function place(name) {
	const angle = (2 * Math.PI * nodes.indexOf(name)) / nodes.length;
	return [100 * Math.sin(angle), -72 * Math.cos(angle)];
}

/** One direction between two nodes: its drawing, and its lines for the list of messages. */
function link(source, target, step, underWay) {
	const isCut = step.cuts.some((pair) => pair[0] === source && pair[1] === target);
	const sent = underWay.filter((frame) => frame.source === source && frame.target === target);
	const [[x, y], [toX, toY]] = [place(source), place(target)];
	const length = Math.hypot(toX - x, toY - y);
	const degrees = (Math.atan2(toY - y, toX - x) * 180) / Math.PI;
	const drawn = shape(
		"g",
		{ transform: `translate(${x} ${y}) rotate(${degrees}) translate(0 5)` },
		shape("line", { x2: length, class: isCut ? "broken" : "" }),
		sent.length ? shape("path", { d: `M${length / 2} 0l-14 -5v10z` }) : "",
	);
	const listed = sent
		.slice(0, LISTED_PER_LINK)
		.map((frame) => make("li", "", quoted(frame, step.at)));
	const more = sent.length - listed.length;
	if (more) listed.push(make("li", "quiet", `and ${more} more on this link`));
	if (isCut && sent.length)
		listed.unshift(make("li", "broken", `${source} → ${target} is blocked, so these wait:`));
	return { drawn, listed };
}

function showNetwork(step) {
	const underWay = messages.filter(
		({ since, until }) => since <= current && current < (until ?? Infinity),
	);
	const names = Object.keys(step.views);
	const links = names.flatMap((source) =>
		names.filter((name) => name !== source).map((target) => link(source, target, step, underWay)),
	);
	const circles = Object.entries(step.views).map(([name, { role }]) =>
		shape(
			"g",
			{ transform: `translate(${place(name)})`, class: role },
			shape("circle", { r: 27 }),
			shape("text", { y: -2, "font-weight": 700 }, name),
			shape("text", { y: 10 }, role),
		),
	);
	byId("network").replaceChildren(...links.map(({ drawn }) => drawn), ...circles);
	const none = underWay.length ? [] : [make("li", "quiet", "No message is under way.")];
	byId("messages").replaceChildren(...none, ...links.flatMap(({ listed }) => listed));
}

/** The numbers of the steps that have the chosen detail. */
function stops() {
	const detail = Number(byId("detail").value);
	return [...steps.keys()].filter((at) => steps[at].detail <= detail || at === current);
}

function showStory(listed) {
	const list = byId("steps");
	const items = listed.map((at) => {
		const step = steps[at];
		const time = `${step.at.toFixed(3)} s${step.is_marked ? " ◆" : ""}`;
		const when = make("time", step.is_marked ? "marked" : "", time);
		const item = make("li", "", when, make("div", "", ...sentences(step)));
		item.addEventListener("click", () => show(at));
		return item;
	});
	list.replaceChildren(...items);
	const item = items[listed.indexOf(current)];
	item.setAttribute("aria-current", "step");
	const top = item.offsetTop - list.scrollTop;
	if (top < 0 || top + item.offsetHeight > list.clientHeight) {
		list.scrollTop = item.offsetTop - list.clientHeight / 2;
	}
}

/** Shows step `at`. A move that finds no step passes `undefined`, and so stays on the current. */
function show(at = current) {
	current = at;
	const [step, all] = [steps[at], stops()];
	const position = all.indexOf(at);
	Object.assign(byId("slider"), { max: all.length - 1, value: position });
	byId("time").textContent =
		`The logs at ${step.at.toFixed(3)} s, after step ${position + 1} of ${all.length}`;
	const notes = step.notes.map((note) => make("p", "", make("code", "", note)));
	byId("now").replaceChildren(...sentences(step), ...notes);
	showLogs(step);
	showNetwork(step);
	showStory(all.slice(Math.max(0, position - LISTED_AROUND), position + LISTED_AROUND));
}

const moves = {
	first: () => show(0),
	back: () => show(stops().findLast((at) => at < current)),
	next: () => show(stops().find((at) => at > current)),
	previous: () => show(stops().findLast((at) => at < current && steps[at].is_marked)),
	last: () => show(steps.length - 1),
};
const keys = {
	Home: moves.first,
	ArrowLeft: moves.back,
	ArrowRight: moves.next,
	End: moves.last,
	m: moves.previous,
	M: moves.previous,
};
for (const [id, move] of Object.entries(moves)) byId(id).addEventListener("click", move);
document.addEventListener("keydown", (event) => {
	const scrollsLogs =
		event.target.matches("#scroller:focus-visible") &&
		event.target.scrollWidth > event.target.clientWidth;
	if (!keys[event.key] || event.altKey || event.ctrlKey || event.metaKey || scrollsLogs) return;
	event.preventDefault();
	keys[event.key]();
});
byId("detail").addEventListener("change", () => show());
byId("slider").addEventListener("input", ({ target }) => show(stops()[target.value]));
for (const id of ["mark", "previous"]) byId(id).hidden = marked.length === 0;
show();
