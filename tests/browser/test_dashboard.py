"""The dashboard in a real browser, on real nodes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import aiohttp
import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from quorate import BlockingClient, Context, Retry, task
from quorate.chaos.report import page as page_of
from quorate.client.blocking import Portal
from quorate.client.submissions import Submission
from quorate.node.local.cluster import LocalCluster, LocalSettings
from quorate.testing.cluster import MemoryCluster
from tests.browser.visits import HOSTILE, OpenTab, take_picture
from tests.chaos.sample_records import hostile_record
from tests.intervals import DECADE
from tests.ports import next_base
from tests.waiting import wait_until

PAGES = (
    *("", "queues", "failures", "tasks", "types", "tenants", "schedules", "workflows"),
    *("workers", "cluster", "log", "chaos", "limits", "store", "topics", "maintenance", "audit"),
)


@task("refuse")
def refuse(_context: Context, reason: str) -> None:
    raise ValueError(reason)


@task(limits={"crm": 1})
async def call_crm() -> None:
    raise Retry("too many calls", after=600, counts=False, pause="crm")


@task("answer")
def answer(_context: Context, value: str) -> str:
    return value


@pytest.fixture(scope="module")
def empty_url() -> Iterator[str]:
    """A node without tasks and workers."""
    with MemoryCluster() as cluster:
        yield cluster.url


@pytest.fixture(scope="module")
def hostile() -> Iterator[tuple[str, str]]:
    """A node with scripts and markup in every free text field, and its failed task."""
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(refuse, answer, tags=[HOSTILE[:60]], name=HOSTILE)
        meta = {"name": HOSTILE, HOSTILE[:60]: "value"}
        client.submit("answer", HOSTILE, meta=meta, tenant=HOSTILE[:60]).result(timeout=60)
        client.submit(HOSTILE, {HOSTILE: HOSTILE}, requires=[HOSTILE[:60]])
        failed = client.submit("refuse", HOSTILE, max_attempts=1)
        client.task(failed.id, wait=60)
        work = Submission(HOSTILE, {HOSTILE: HOSTILE}, meta=meta)
        client.put_schedule("hostile", work, cron="0 9 * * mon-fri", timezone="Asia/Kolkata")
        client.pause_schedule("hostile", note=HOSTILE)
        client.put_schedule("a-long-name." * 10, work, every=DECADE)
        client.set_limit("a-long-name." * 10, concurrency=1_000, rate={"count": 10, "seconds": 60})
        client.submit(HOSTILE, None, key=HOSTILE, tenant=HOSTILE[:60])
        yield cluster.url, failed.id


def test_a_tasks_page_follows_its_output_and_logs(visit: OpenTab) -> None:
    line = {"time": "2030-01-31T12:00:00Z", "attempt": 1, "message": HOSTILE}
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        task_id = client.submit("chat").id
        worker_id = client.register()["worker_id"]
        run = {"id": task_id, "lease_token": client.lease(worker_id)[0]["lease_token"]}
        client.call("emit", run | {"offset": 3, "values": ["Hel"]})
        tab = visit(cluster.url).open(f"tasks/{task_id}")
        output, logs = tab.locator(".tail").first, tab.locator(".tail").nth(1)

        client.call("emit", run | {"offset": 4, "values": ["lo", {"a": 1}]})
        client.call("keep_logs", run | {"offset": 0, "lines": [line]})
        expect(output.locator("pre")).to_have_text('Hello {"a":1}')
        expect(output).to_contain_text("3 earlier values are not shown.")
        expect(logs).to_contain_text(HOSTILE.removesuffix("\u202e"))

        client.release(task_id, run["lease_token"])
        run["lease_token"] = client.lease(worker_id)[0]["lease_token"]
        client.call("emit", run | {"offset": 0, "values": ["Anew"]})
        client.call("keep_logs", run | {"offset": 0, "lines": [line | {"run": 2}]})
        expect(output).to_have_text("OutputliveAnew")
        expect(logs).to_contain_text("Attempt 1, run 2")


def test_a_task_shows_its_error_and_data_as_they_are(
    visit: OpenTab, hostile: tuple[str, str]
) -> None:
    url, failed = hostile
    opened = visit(url)

    tab = opened.open(f"tasks/{failed}")

    expect(tab.locator(".block.error > pre")).to_have_text(f"ValueError: {HOSTILE}")
    expect(tab.locator(".columns pre")).to_contain_text(r"</b>\u202e")
    assert tab.locator("#main img, #main script").count() == 0
    assert opened.errors == []


@pytest.mark.parametrize(
    ("scheme", "width", "audited_every"),
    # Axe is slow, so the gate audits only some of the pages.
    [pytest.param("light", 360, 6, marks=pytest.mark.slow), ("dark", 360, 1), ("light", 1280, 1)],
)
def test_pages_fit_and_can_be_read_and_hostile_text_stays_text(
    visit: OpenTab, hostile: tuple[str, str], width: int, scheme: str, audited_every: int
) -> None:
    url, failed = hostile
    size = {"width": width, "height": 900}
    opened = visit(url, viewport=size, color_scheme=scheme)

    tenant = f"tenants/{quote(HOSTILE[:60], safe='')}"
    pages = (*PAGES, "queues/default", f"tasks/{failed}", tenant, "schedules/hostile", "log/3")

    for page in pages:
        tab = opened.open(page)
        take_picture(tab, f"{re.sub('/.*', '-one', page) or 'overview'}-{width}-{scheme}")
        assert tab.locator("#main img, #main script").count() == 0, page
        texts = tab.locator("#main :not(pre, :has(pre))").all_text_contents()
        assert "\u202e" not in "".join(texts), page
        assert opened.errors == [], page
        assert tab.evaluate("document.documentElement.scrollWidth") <= width, page
        if page in pages[::audited_every]:
            found = [(each["id"], each["nodes"]) for each in Axe().run(tab).response["violations"]]
            assert found == [], page


def test_an_empty_page_says_what_to_type(visit: OpenTab, empty_url: str) -> None:
    advice = dict.fromkeys(("", "queues", "tasks", "schedules", "limits", "topics"), "curl")
    advice |= {"workers": "quorate worker", "chaos": "quorate chaos run", "tenants": "tenant="}
    opened = visit(empty_url)

    for page, words in advice.items():
        expect(opened.open(page).locator(".empty")).to_contain_text(words)

    assert opened.errors == []


def test_the_keyboard_is_enough(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        waiting = client.submit("answer", "yes", queue="images")
        opened = visit(cluster.url)
        tab = opened.open("")
        press = tab.keyboard.press

        press("g")
        press("q")
        expect(tab.get_by_role("heading", name=re.compile("^Queues"), level=1)).to_be_visible()
        expect(tab.get_by_role("row", name="images")).to_be_visible()
        press("j")
        press("Enter")
        expect(tab.get_by_role("heading", name="images", level=1)).to_be_visible()
        tab.get_by_role("button", name="Pause images").focus()
        press("Enter")
        expect(tab.get_by_role("dialog")).to_contain_text("1 waiting task will not start")
        press("Enter")
        expect(tab.get_by_role("button", name="Resume images")).to_be_visible()
        assert client.queue("images")["paused"]

        press("/")
        tab.keyboard.type(waiting.id)
        press("Enter")
        expect(tab.get_by_role("link", name="Go to the paused queue")).to_be_visible()
        press("?")
        expect(tab.get_by_role("dialog", name="Keyboard")).to_be_visible()
        press("Escape")
        expect(tab.get_by_role("dialog")).to_have_count(0)
        assert opened.errors == []


def test_the_overview_leads_to_the_command_for_a_queue_without_a_worker(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(answer)
        client.set_limit("openai", concurrency=1)
        client.submit("answer", "waits longer", limits={"openai": 2})
        client.submit("draw", "a cat", queue="images")
        opened = visit(cluster.url)
        tab = opened.open("")

        cause = "1 task has no worker that serves it: draw in the queue images"
        tab.get_by_role("link", name=cause).click()

        expect(tab.locator("pre.command")).to_contain_text(
            "quorate worker my_tasks --queues images"
        )
        opened.open("queues")
        expect(tab.get_by_role("row", name="images")).to_contain_text("no worker")
        assert opened.errors == []


def test_a_change_is_shown_at_once_and_keeps_the_focus(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        client.submit("answer", "first")
        tab = visit(cluster.url).open("tasks")
        tab.keyboard.press("j")
        focused = tab.evaluate("document.activeElement.href")

        client.submit("answer", "second")

        expect(tab.locator("tbody tr")).to_have_count(2)
        assert tab.evaluate("document.activeElement.href") == focused


def _run_once(client: BlockingClient, version: str, error: str | None) -> str:
    """Run a task on a new worker with this version of the code. Returns the worker's id."""
    worker_id = str(client.register(name=f"on {version}", code_version=version)["worker_id"])
    client.submit("answer", version, max_attempts=1)
    (leased,) = client.lease(worker_id)
    if error is None:
        client.complete(leased["id"], leased["lease_token"], "yes")
    else:
        client.fail(leased["id"], leased["lease_token"], error)
    return worker_id


def test_versions_of_the_code_are_compared_while_one_goes_away(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        old = _run_once(client, "v1", error=None)
        _run_once(client, "v2", error="no luck")
        client.drain(old)
        opened = visit(cluster.url)
        tab = opened.open("workers")
        versions = tab.get_by_role("table", name="Versions")

        expect(versions.get_by_role("row", name="v1")).to_contain_text("going away")
        expect(versions.get_by_role("row", name="v2")).to_contain_text("1 active")
        tab.get_by_role("link", name="100 %").click()

        expect(tab.locator("tbody tr")).to_have_count(1)
        expect(tab.locator("tbody tr")).to_contain_text("no luck")
        assert opened.errors == []


def test_a_task_shows_its_way_through_the_cluster_after_its_worker_has_left(
    visit: OpenTab,
) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        client.leave(_run_once(client, "v1", error="no luck"))
        (task,) = client.tasks()
        opened = visit(cluster.url)
        tab = opened.open(f"tasks/{task['id']}")

        events = tab.get_by_role("table", name="Events")
        tab.get_by_text("Log entries").click()
        expect(tab.locator(".entries")).to_contain_text(
            re.compile(r"received by node1 → appended by node1 → on a majority after [0-9.]+\s*m?s")
        )
        expect(events).to_contain_text(re.compile(r"given to worker …\w{6}\s*v1"))
        assert opened.errors == []


def test_a_schedule_is_paused_and_run(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        work = answer.submission("yes")
        client.put_schedule("report", work, cron="30 9 1 1 *", timezone="Asia/Tokyo")
        client.put_schedule("other", work, every=DECADE)
        opened = visit(cluster.url, timezone_id="America/New_York")
        tab = opened.open("schedules")
        row = tab.get_by_role("row", name="report")
        expect(row.get_by_role("time")).to_have_text(re.compile("^(31 Dec (20.. )?)?19:30$"))
        expect(row.get_by_role("time")).to_have_attribute("title", re.compile("09:30:00 in Asia"))
        expect(row).to_contain_text("at 09:30, on day 1 of January (Asia/Tokyo)")

        row.get_by_role("button", name="Pause report").click()
        tab.get_by_label("Why").fill("holidays")
        tab.keyboard.press("Enter")
        expect(row.get_by_role("button", name="Resume report")).to_be_visible()
        row.get_by_role("button", name="Run report").click()
        tab.get_by_role("dialog").get_by_role("button", name="Run").click()
        expect(row).to_contain_text("waiting")

        row.get_by_role("link", name="report").click()
        expect(tab.locator("#main")).to_contain_text("It is paused (holidays).")
        expect(tab.locator("tbody tr")).to_have_count(1)
        (task,) = client.tasks(schedule="report")
        expect(tab.locator("tbody a").first).to_have_attribute("href", f"#/tasks/{task['id']}")
        assert opened.errors == []


def test_all_schedules_are_paused_but_only_those_are_resumed(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        for name in ("one", "other", "stopped"):
            client.put_schedule(name, answer.submission(name), every=DECADE)
        client.pause_schedule("stopped", note="it was wrong")
        tab = visit(cluster.url).open("schedules")

        tab.get_by_role("button", name="Pause all").click()
        tab.get_by_role("dialog").get_by_role("button", name="Pause").click()
        expect(tab.locator(".tag.paused")).to_have_count(3)
        assert all(schedule["paused"] for schedule in client.schedules())
        tab.get_by_role("button", name="Resume all").click()
        tab.get_by_role("dialog").get_by_role("button", name="Resume").click()

        expect(tab.locator(".tag.paused")).to_have_count(1)
        assert [one["name"] for one in client.schedules() if one["paused"]] == ["stopped"]


def test_a_limit_is_created_and_says_why_a_task_waits(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(answer)
        opened = visit(cluster.url)
        tab = opened.open("limits")

        tab.get_by_role("button", name="New limit").click()
        tab.get_by_label("Name").fill("openai")
        tab.get_by_label("at once").fill("1")
        tab.keyboard.press("Enter")
        expect(tab.get_by_role("row", name="openai")).to_be_visible()
        waiting = client.submit("answer", "yes", limits={"openai": 2}, tenant="acme")
        opened.open(f"tasks/{waiting.id}")
        expect(tab.locator(".why")).to_contain_text("units of the limit openai")

        opened.open("limits").get_by_role("link", name="1 task").click()
        expect(tab.locator(".tasks tbody")).to_contain_text("units of the limit openai")
        opened.open("limits")
        tab.get_by_role("button", name="Change openai").click()
        expect(tab.get_by_label("at once")).to_have_value("1")
        tab.get_by_label("at once").fill("")
        tab.get_by_label("Maximum rate").fill("10/60")
        tab.keyboard.press("Enter")
        expect(tab.get_by_role("row", name="openai")).to_contain_text("10 in 1 min")
        assert waiting.result(timeout=60) == "yes"
        assert client.limit("openai")["rate"] == {"count": 10, "seconds": 60, "burst": 1}
        assert opened.errors == []


def test_a_key_of_the_store_is_shown_and_deleted(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        opened, key = visit(cluster.url), "a/<b>?"
        tab = opened.open("queues")
        tab.get_by_role("link", name="Store").click()
        client.bucket("locks").put(key, {"holder": "ann"}, ttl=600, final=True)

        tab.get_by_role("link", name="locks").click()
        tab.get_by_role("link", name=key).click()
        expect(tab.locator("pre")).to_contain_text('"holder": "ann"')
        tab.get_by_role("link", name="locks").click()
        tab.get_by_role("button", name=f"Delete {key}").click()
        tab.get_by_role("dialog").get_by_role("button", name="Delete").click()
        expect(tab.locator("main")).to_contain_text("There are no keys")
        expect(opened.open("log").locator("main")).to_contain_text(f"Deleted in locks: {key}")
        assert opened.errors == []


def test_a_snoozed_task_and_its_paused_limit_say_so(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(call_crm)
        client.set_limit("crm", concurrency=1, per="tenant")
        snoozed = client.submit(call_crm.using(tenant="acme"))
        child = client.submit("unserved", None, origin=snoozed.id)
        opened = visit(cluster.url)

        tab = opened.open(f"tasks/{snoozed.id}")
        expect(tab.locator(".why")).to_contain_text("asked to run again later: too many calls")
        tab.get_by_role("link", name="Tasks that it submitted").click()
        tab.get_by_role("link", name="unserved").click()
        expect(tab.locator("dl.facts")).to_contain_text(child.id)
        tab.get_by_role("link", name=snoozed.id[-6:]).click()
        expect(tab.locator("dl.facts")).to_contain_text(snoozed.id)

        opened.open("limits")
        expect(tab.get_by_role("row", name="crm")).to_contain_text("paused for 1 tenant: acme")
        tab.get_by_role("button", name="Resume crm").click()
        tab.get_by_role("dialog").get_by_role("button", name="Resume").click()
        expect(tab.get_by_role("row", name="crm")).not_to_contain_text("paused")
        assert opened.errors == []


def test_a_task_links_to_the_task_that_has_got_its_unread_messages(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(answer)
        first = client.send(answer.submission("yes"), "unread").ended(timeout=60)
        opened = visit(cluster.url)

        tab = opened.open(f"tasks/{first['id']}")
        tab.get_by_role("link", name="Went to task").click()

        expect(tab.locator("dl.facts")).to_contain_text(first["next_task_id"])
        assert opened.errors == []


def test_an_unknown_limit_is_a_warning_until_it_is_declared(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        cluster.serve(answer)
        client.submit("answer", "yes", limits={"crm": 1})
        opened = visit(cluster.url)
        warning = "wait for the limit crm, which does not exist"

        expect(opened.open("").locator("[data-kind=unknown_limit]")).to_contain_text("limit crm")
        tab = opened.open("limits")
        expect(tab.locator(".callout")).to_contain_text(warning)
        client.call("set_limit", {"name": "crm", "concurrency": 1, "owners": ["shop.tasks"]})
        expect(tab.get_by_role("row", name="crm")).to_contain_text("shop.tasks")
        expect(tab.locator(".callout")).to_have_count(0)
        assert opened.errors == []


def test_the_menu_and_a_dialog_work_on_a_phone(visit: OpenTab, empty_url: str) -> None:
    tab = visit(empty_url, viewport={"width": 360, "height": 900}).open("store")

    tab.get_by_role("button", name="Menu").click()
    tab.get_by_role("link", name="Limits").click()
    tab.get_by_role("button", name="New limit").click()

    dialog = tab.get_by_role("dialog").bounding_box()
    label = tab.locator("dialog label").first.bounding_box()
    assert dialog is not None
    assert label is not None
    assert dialog["x"] < label["x"]
    assert label["x"] + label["width"] < dialog["x"] + dialog["width"]


def test_filters_are_combined_in_the_address(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        for tenant in ("one", "other"):
            client.submit("answer", tenant, meta={"tenant": tenant})
            client.submit("refuse", tenant, meta={"tenant": tenant})
        tab = visit(cluster.url).open("tasks")
        tab.get_by_text("More", exact=True).click()
        held = []  # The user is quicker than the node, so the page is not drawn in between.
        tab.route("**/tasks?type=answer&limit=*", lambda route: held.append(route))  # noqa: PLW0108

        tab.get_by_label("Type").fill("answer")
        tab.get_by_label("Meta").fill("tenant=other")
        tab.get_by_label("Meta").press("Enter")

        expect(tab.locator("tbody tr")).to_have_count(1)
        assert tab.url.endswith("#/tasks?type=answer&meta.tenant=other")
        tab.get_by_role("link", name="Remove all filters").click()
        expect(tab.locator("tbody tr")).to_have_count(4)


def test_the_log_says_what_each_entry_changed(visit: OpenTab) -> None:
    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        opened = visit(cluster.url)
        tab = opened.open("log")
        rows = tab.locator("tbody tr")
        expect(rows.filter(has_text="became leader in term 1")).to_have_count(1)

        cluster.serve(answer)
        done = client.submit("answer", "yes")
        done.result(timeout=60)

        expect(rows.filter(has_text="was completed by")).to_have_count(1)
        tab = opened.open(f"tasks/{done.id}")
        index = client.task_events(done.id)[0]["index"]
        tab.get_by_text("Log entries").click()
        tab.get_by_role("link", name=str(index), exact=True).first.click()
        expect(tab.locator("tr.chosen")).to_contain_text("was submitted")
        expect(tab.locator(".entry pre")).to_contain_text(done.id)
        tab.get_by_label("Go to entry").fill("999999")
        tab.keyboard.press("Enter")
        expect(tab.locator(".empty")).to_contain_text("Entry 999,999 is not yet in the log")
        assert opened.errors == []


@pytest.fixture
def cluster_of_three(tmp_path: Path) -> Iterator[tuple[LocalCluster, Portal]]:
    """Three nodes, and the event loop that controls them."""
    portal = Portal("cluster")
    cluster = LocalCluster(
        LocalSettings(data=tmp_path, workers=1, http_port=next_base(), raft_port=next_base())
    )
    try:
        portal.run(cluster.start())
        portal.run(cluster.wait_ready())
        yield cluster, portal
    finally:
        portal.run(cluster.stop())
        portal.close(_nothing())


async def others_know_the_leader(cluster: LocalCluster) -> None:
    """Wait until the other nodes have seen the leader. Only then do they report its death."""

    async def have_begun() -> bool:
        async with aiohttp.ClientSession() as http:
            for url in cluster.urls[1:]:
                async with http.get(f"{url}/cluster/history") as answer:
                    history = await answer.json()
                # A node whose gateway opened after the first election has no mark of it.
                kinds = {mark["kind"] for mark in history["marks"]}
                if "leader_changed" not in kinds and not history["steps"]["submitted"]:
                    return False
        return True

    await wait_until(have_begun, what="the histories to begin")


async def _nothing() -> None:
    """Do nothing, because there is nothing to clean up."""


def test_the_page_continues_on_another_node(
    visit: OpenTab, cluster_of_three: tuple[LocalCluster, Portal]
) -> None:
    cluster, portal = cluster_of_three
    with BlockingClient(cluster.urls[0]) as client:
        client.submit("noop")  # Without tasks, the overview has no charts.
    tab = visit(cluster.urls[0]).open("tasks?status=completed")
    expect(tab.locator(".connection")).to_have_text("node1")
    portal.run(others_know_the_leader(cluster))

    portal.run(cluster.kill("node1"))

    others = "|".join(re.escape(url) for url in cluster.urls[1:])
    tab.wait_for_url(re.compile(rf"^({others})/#/tasks\?status=completed$"))
    expect(tab.get_by_role("status")).to_contain_text("node1 stopped answering")
    node = tab.url.partition("#")[0]
    tab.goto(f"{node}#/")
    expect(
        tab.get_by_role("img", name=re.compile("node1 stopped answering")).first
    ).to_be_attached()
    tab.goto(f"{node}#/cluster")
    expect(tab.get_by_role("region", name="node1")).to_contain_text("it does not answer")
    expect(tab.get_by_role("region", name="node2")).to_contain_text("No. node1 is not up to date")


def test_bars_show_how_a_restarted_node_catches_up(
    visit: OpenTab, cluster_of_three: tuple[LocalCluster, Portal]
) -> None:
    cluster, portal = cluster_of_three
    logs = visit(cluster.urls[0]).open("cluster").get_by_role("region", name="Logs")
    expect(logs).to_contain_text("All 3 nodes had the same state")

    portal.run(cluster.kill("node3"))
    with BlockingClient(cluster.urls[0]) as client:
        for number in range(50):
            client.submit("noop", number)

    expect(logs.locator(".silent")).to_have_text(re.compile(r"^node3.* behind$"))
    portal.run(cluster.start_node("node3"))
    expect(logs.locator(".silent")).to_have_count(0)
    expect(logs).not_to_contain_text("behind")


def test_a_report_is_listed_as_text_and_runs_no_script(visit: OpenTab, tmp_path: Path) -> None:
    report = page_of(hostile_record())
    script = "<script>document.title = 'hit'</script>"
    (tmp_path / "a report's.html").write_text(report.replace("</body>", f"{script}</body>"))
    settings = LocalSettings(
        data=tmp_path / "data",
        reports=tmp_path,
        nodes=1,
        workers=0,
        http_port=next_base(),
        raft_port=next_base(),
    )
    portal, cluster = Portal("cluster"), LocalCluster(settings)
    try:
        portal.run(cluster.start())
        portal.run(cluster.wait_ready())
        opened = visit(cluster.urls[0], viewport={"width": 360, "height": 900})
        tab = opened.open("chaos")
        assert tab.evaluate("document.documentElement.scrollWidth") <= 360
        assert tab.locator("#main img, #main script").count() == 0

        with tab.expect_popup() as popup:
            tab.get_by_role("link", name="alert(1)").click()

        expect(popup.value.locator("h1")).to_contain_text("alert(1)")
        assert "hit" not in popup.value.title()
        assert popup.value.evaluate("origin") == "null"
        assert opened.errors == []
    finally:
        portal.run(cluster.stop())
        portal.close(_nothing())
