// The layout shared by all pages. The URL selects a page, and `Live` keeps that page up to date.
//
// A page has `title(route)`, `events(route)`, `load(route, previousData, show)` and
// `view(data, route, draw)`. It may have `every` and `pauseMax` (see `Live`), and `hasClock(data)`,
// which asks for a redraw every second.

import { token, use } from "./access.js";
import { get, staleness } from "./api.js";
import { notify } from "./ask.js";
import { finish, isReturning } from "./code_flow.js";
import { h, paint } from "./dom.js";
import { duration, local } from "./format.js";
import { access, hiddenContent } from "./grants.js";
import { icon } from "./icons.js";
import { help, listen } from "./keys.js";
import { Live } from "./live.js";
import { login, notifyLoginFailure, person, readIssuers } from "./login.js";
import { menu } from "./navigation.js";
import { nodes, readNodes } from "./nodes.js";
import { audit } from "./pages/audit.js";
import { chaos } from "./pages/chaos.js";
import { cluster } from "./pages/cluster.js";
import { failures } from "./pages/failures.js";
import { limits } from "./pages/limits.js";
import { log } from "./pages/log.js";
import { maintenance } from "./pages/maintenance.js";
import { overview } from "./pages/overview.js";
import { queuePage } from "./pages/queue.js";
import { queues } from "./pages/queues.js";
import { tenant, tenants, type, types } from "./pages/runs.js";
import { schedulePage } from "./pages/schedule.js";
import { schedules } from "./pages/schedules.js";
import { store } from "./pages/store.js";
import { taskPage } from "./pages/task.js";
import { tasks } from "./pages/tasks.js";
import { topics } from "./pages/topics.js";
import { workers } from "./pages/workers.js";
import { workflows } from "./pages/workflows.js";
import { button, empty, link, p } from "./parts.js";
import { current, to } from "./route.js";
import { searchField } from "./search.js";

const NODES_REFRESH_MS = 30_000;
const STALE_SECONDS = 5; // This is longer than an election takes.
const main = document.getElementById("main");
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
let openView = { live: null, page: null, path: null };

const pageOf = ([first, second]) =>
	({
		undefined: overview, // The empty path.
		queues: second ? queuePage : queues,
		failures,
		workflows,
		types: second ? type : types,
		tenants: second ? tenant : tenants,
		topics,
		tasks: second ? taskPage : tasks,
		schedules: second ? schedulePage : schedules,
		workers,
		cluster,
		limits,
		store,
		log,
		maintenance,
		audit,
		chaos,
	})[first];

function open() {
	const route = current();
	if (route.query.left) return arrive(route); // `continueOn` in `nodes.js` sets `left`.
	const page = pageOf(route.path);
	openView.live?.stop();
	clearInterval(openView.clock);
	const wasOpen = openView.path !== null;
	const isSame = openView.page === page && String(openView.path) === String(route.path);
	const view = { page, path: route.path, data: isSame ? openView.data : null };
	view.title = page ? page.title(route) : "Not found";
	openView = view;
	if (page) load(view, route); // Request the data first, and draw the rest in the meantime.
	drawFrame();
	if (!page) return showNotFound();
	if (wasOpen && !isSame) {
		main.focus({ preventScroll: true }); // For keyboard and screen reader users.
		scrollTo(0, 0);
	}
	main.ariaBusy = "true"; // The old rows stay meanwhile, below a label from the style sheet.
	if (!view.data) paint(main, h("p.loading", "Loading…"));
}

/** Load the page's data now, and again whenever it may have changed. */
function load(view, route) {
	const { page } = view;
	const draw = () => {
		if (openView === view && view.data) paint(main, page.view(view.data, route, draw));
	};
	/** A slow page calls this with what it has so far. It returns false once the user has left. */
	const show = (data) => {
		if (openView !== view) return false;
		if (data) {
			Object.assign(view, { data, isLoaded: true });
			main.ariaBusy = "false";
			draw();
		}
		return true;
	};
	view.live = new Live({
		events: page.events(route),
		every: page.every?.(route),
		pauseMax: page.pauseMax,
		onConnectionChange: drawFrame,
		load: async () => {
			try {
				// What a page asks for depends on the grants.
				if (token() && !access.roles) Object.assign(access, await get("access"));
				const data = await page.load(route, view.data, show);
				if (!show(data)) return true;
				view.problem = null;
				drawFrame();
				clearInterval(view.clock);
				if (page.hasClock?.(data)) view.clock = setInterval(() => document.hidden || draw(), 1000);
			} catch (problem) {
				clearInterval(view.clock);
				if (problem.code === undefined) throw problem; // It is not an error of the node.
				const issuers = problem.status === 401 && (await readIssuers());
				// If the node is unreachable, keep the loaded page and only show a banner.
				const keepsPage = view.isLoaded && problem.code === "unreachable";
				view.problem = keepsPage ? problem : null;
				if (openView === view && !keepsPage) showFailure(problem, issuers);
				drawFrame();
				return !["unreachable", "starting", "stopping"].includes(problem.code);
			}
			return true;
		},
	});
}

function showFailure(problem, issuers) {
	main.ariaBusy = "false";
	if (problem.status === 401) paint(main, login(issuers, problem));
	else paint(main, errorPage(problem));
}

function errorPage({ status, code, message }) {
	const reason = p(`${code === "unreachable" ? "There was" : "The node says:"} ${message}.`);
	const overviewLink = p(link([], "Go to the overview"));
	if (status === 403) return empty("Your token does not allow this", reason, overviewLink);
	if (status === 404) return empty("Not found", reason, overviewLink);
	const nextStep = p(
		status === 422
			? link(current().path, "Remove all filters")
			: "The node is asked again every few seconds.",
	);
	if (code !== "body_unavailable") return empty("This page cannot be shown now", reason, nextStep);
	const remedy = p(
		"Start any node that is down. If no node has the data, delete the task and submit it again from a backup.",
	);
	return empty("The data of this task cannot be read", reason, remedy, nextStep);
}

function showNotFound() {
	paint(main, empty("There is no such page", p(link([], "Go to the overview"))));
}

/** Tell the user that the page has moved here, because the previous node stopped answering. */
function arrive({ path, query }) {
	const { left, theme, ...rest } = query;
	history.replaceState(null, "", to(path, rest));
	notify(
		`${left} stopped answering at ${local(new Date())}. This page continues on ${location.host}. If you were changing something, check whether it has happened.`,
		{ stays: true },
	);
	open();
}

/** Draw everything around the page: the tab's title, the menu and the banners. */
function drawFrame() {
	// The cluster's name comes first, because a narrow tab shows only the beginning.
	document.title = [access.cluster_name, openView.title, "Quorate"].filter(Boolean).join(" · ");
	paint(document.getElementById("top"), header());
	paint(document.getElementById("banners"), banners());
	document.body.classList.toggle("lost", nodes.isLost);
}

function header() {
	const name = access.cluster_name;
	return [
		h("a.brand", { href: to([]) }, icon("logo"), h("span", "Quorate", name && h("b", name))),
		iconButton("menu", "Menu", toggleMenu, {
			id: "menu",
			"aria-expanded": String(Boolean(openView.hasMenu)),
		}),
		searchField(),
		menu(current().path[0] ?? ""),
		h(
			"div.foot",
			h("span.connection", { title: `${ownName()} serves this page` }, h("span.dot"), ownName()),
			isDark()
				? iconButton("sun", "Light theme", toggleTheme)
				: iconButton("moon", "Dark theme", toggleTheme),
			iconButton("question", "Keyboard help", help),
			access.name && person(access),
			token() && button("Log out", () => use(null), { title: access.name }),
		),
	];
}

const iconButton = (name, label, run, options) =>
	button(icon(name), run, { class: "plain", "aria-label": label, title: label, ...options });

function toggleMenu() {
	openView.hasMenu = !openView.hasMenu;
	drawFrame();
}

const banners = () => [
	nodes.isLost ? lostBanner() : outOfDateBanners(),
	nodes.isHeld && maintenanceBanner(),
	hiddenContent() && h("p.banner.busy", hiddenContent()),
	access.warning && h("p.banner.warn", `Warning: ${access.warning}.`),
];

const outOfDateBanners = () => [
	staleness.seconds > STALE_SECONDS && h("p.banner.warn", stalenessText()),
	openView.problem &&
		h("p.banner.warn", `This page is out of date: ${openView.problem.message}. It asks again.`),
];

function stalenessText() {
	const since =
		staleness.seconds === Infinity
			? "since its start"
			: `for ${duration(Math.round(staleness.seconds))}`;
	return `This node has heard no leader ${since}. Its data may be out of date, and nothing can be changed.`;
}

const maintenanceBanner = () =>
	h(
		"p.banner.warn",
		"The cluster is in ",
		link(["maintenance"], "maintenance mode"),
		": no task is accepted or started.",
	);

const ownName = () => nodes.ownId ?? location.host;

const lostBanner = () =>
	h(
		"p.banner.bad",
		{ role: "alert" },
		`${ownName()} has not answered since ${local(nodes.lostAt)}, and no other node answers. This page shows the data of that time.`,
	);

const isDark = () =>
	(document.documentElement.dataset.theme ?? (prefersDark.matches ? "dark" : "light")) === "dark";

function toggleTheme() {
	const theme = isDark() ? "light" : "dark";
	document.documentElement.dataset.theme = theme;
	try {
		localStorage.setItem("theme", theme);
	} catch {
		/* The browser stores nothing, so the theme lasts until the page is closed. */
	}
	drawFrame();
}

document.getElementById("skip").onclick = () => main.focus();
document.addEventListener("changed", () => openView.live?.refresh());
prefersDark.onchange = drawFrame;
listen();
if (isReturning()) finish().catch(notifyLoginFailure).then(start);
else start();

function start() {
	addEventListener("hashchange", open);
	open();
	// Learn what the user may do, and draw the page again with the right buttons.
	get("access").then(
		(response) => {
			Object.assign(access, response);
			drawFrame();
			document.dispatchEvent(new Event("changed"));
		},
		() => {}, // Without a valid token, the page shows the login.
	);
	const refreshNodes = () => document.hidden || readNodes().then(drawFrame, () => {});
	refreshNodes();
	setInterval(refreshNodes, NODES_REFRESH_MS);
}
