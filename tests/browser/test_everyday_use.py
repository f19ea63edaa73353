"""What developers ask of the dashboard every day."""

import asyncio
import time

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from quorate import Context, GiveUp, task
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.gateway.statistics.versions import DIFFERENCE_MS_MIN
from quorate.protocol.wire.ids import new_id
from tests.browser.scenes import parent_of_a_compensated_child
from tests.browser.visits import HOSTILE, take_picture
from tests.worker.test_doubts import DOUBT, WRAPPED, failing


@pytest.fixture
def opened(visit, quorate_cluster):
    opened = visit(quorate_cluster.url)
    yield opened
    assert opened.errors == []
    opened.tab.close()


def test_which_type_got_worse_after_a_deployment(opened, client):
    for version, end in (("v1", client.complete), ("v2", client.fail)):
        for _ in range(20):
            client.submit("resize", max_attempts=1)
        worker_id = client.register(code_version=version, slots=20)["worker_id"]
        for lease in client.lease(worker_id, slots=20):
            end(lease["id"], lease["lease_token"], "text")
    tab = opened.open("types")

    expect(tab.get_by_role("row", name="resize")).to_contain_text("fails more in v2")
    tab.keyboard.press("j")
    tab.keyboard.press("Enter")
    expect(tab.locator(".versions tbody a")).to_have_text(["v2", "v1"])
    tab.get_by_role("group", name="Run time").press("ArrowLeft")
    expect(tab.locator(".tip")).to_contain_text("95th percentile")
    assert Axe().run(tab).response["violations"] == []


def test_how_many_slots_a_queue_could_use(opened, client):
    for key in "aaabb":
        client.submit("export", queue="exports", key=key)

    tab = opened.open("queues/exports")
    expect(tab.locator(".why")).to_contain_text("The queue could use 2 slots now.")
    take_picture(tab, "wanted-slots")

    client.set_limit("api", concurrency=2)
    client.submit("export", queue="limited", limits={"api": 2})
    client.set_limit("api", concurrency=1)
    opened.open("queues/limited")
    expect(tab.locator(".why")).to_contain_text("More workers would not help now.")


def test_a_worker_says_whether_its_queues_take_turns(opened, client):
    for takes_turns in (True, False):
        worker = client.register(name=f"is-{takes_turns}", round_robin=takes_turns)

        tab = opened.open(f"workers/{worker['worker_id']}")

        expect(tab.get_by_role("heading", level=1)).to_contain_text(f"is-{takes_turns}")
        expect(tab.get_by_text("Round robin")).to_have_count(int(takes_turns))


def test_a_paused_queue_is_healthy_and_explains_a_customers_task(opened, quorate_cluster, client):
    client.pause_queue("exports")
    client.submit("export", queue="exports", tenant="acme")
    quorate_cluster.serve(task("other")(lambda: None))
    tab = opened.open("")

    expect(tab.get_by_role("heading", level=1)).to_contain_text("Healthy")
    expect(tab.locator(".problems")).to_have_text(
        "Nothing is wrong. Someone paused the queue exports, so its tasks wait on purpose."
    )
    tenant = opened.open("tenants").get_by_role("row", name="acme")
    expect(tenant.locator("[data-label='Waiting now']")).to_contain_text("1")
    tab.keyboard.type("/acme\n")
    expect(tab.locator(".tasks .reason")).to_have_text("the queue exports is paused")


def test_a_workflow_that_fails_with_its_child_is_one_failure(opened, quorate_cluster, client):
    @task("charge")
    async def charge() -> None:
        raise GiveUp("declined")

    @task("order", max_attempts=1)
    async def order(context: Context) -> None:
        await context.step("charge", charge)

    quorate_cluster.serve(order, charge)
    client.task(client.submit(order).id, wait=60)
    tab = opened.open("")

    expect(tab.locator(".problems")).to_contain_text("1 task has failed permanently")
    expect(tab.locator(".tiles li", has_text="Failed permanently").locator("b")).to_have_text("1")


def test_a_slower_type_is_no_problem_but_is_mentioned(opened, quorate_cluster, client):
    for _ in range(20):
        client.submit("resize")
    old, new = (client.register(code_version=each, slots=20)["worker_id"] for each in ("v1", "v2"))
    slow = client.lease(new, slots=20)  # These last longer than all other runs together.
    # A verdict also needs a difference in milliseconds, so a fast host makes more runs.
    runs, until = 0, time.monotonic() + 3 * DIFFERENCE_MS_MIN / 1000
    while runs < 40 or time.monotonic() < until:
        client.submit("resize")
        (lease,) = client.lease(old, slots=1)
        client.complete(lease["id"], lease["lease_token"], None)
        runs += 1
    for lease in slow:
        client.complete(lease["id"], lease["lease_token"], None)
    for worker_id in (old, new):
        client.leave(worker_id)
    quorate_cluster.serve(task("other")(lambda: None))

    expect(opened.open("").locator(".problems")).to_have_text(
        "Work is getting done. resize is slower since the last deployment."
    )


def test_a_workflow_is_resumed_from_the_step_that_failed(opened, quorate_cluster, client):
    calls = []

    def call(name):
        calls.append(name)
        if len(calls) == 2:
            raise GiveUp("declined")

    @task("order")
    async def order(context: Context) -> None:
        for name in ("reserve", "charge"):
            await context.step(name, call, name)

    quorate_cluster.serve(order)
    client.submit(order)
    tab = opened.open("failures")
    tab.get_by_role("link", name="declined").click()

    expect(tab.locator(".callout")).to_contain_text("It failed at the step charge#1: declined")
    expect(tab.locator(".graph")).to_have_count(0)  # Its steps are one row.
    expect(tab.locator(".facts").last).to_contain_text("this error is not retried")
    expect(tab.get_by_role("button", name="Resume")).to_have_count(1)
    take_picture(tab, "failed-workflow")
    tab.get_by_role("button", name="Resume").click()
    tab.get_by_role("dialog").get_by_role("button", name="Resume").click()

    expect(tab.get_by_role("heading", level=1)).to_contain_text("completed")
    expect(tab.locator(".events")).to_contain_text("reopened on request")
    assert calls == ["reserve", "charge", "charge"]


def test_a_child_that_has_compensated_is_started_over(opened, quorate_cluster, client):
    handle = parent_of_a_compensated_child(quorate_cluster, client)
    tab = opened.open(f"tasks/{handle.id}")

    tab.get_by_role("button", name="Resume the child pay#1").click()
    take_picture(tab, "resume-stopped")
    tab.get_by_role("button", name="Start over").click()
    tab.get_by_role("radio", name="charge#1").check()
    tab.get_by_role("button", name="Continue").click()
    tab.get_by_role("button", name="Start over the task").click()

    expect(tab.get_by_role("heading", level=1)).to_contain_text("completed")


def test_a_failed_step_is_named_despite_quotes_and_leads_its_group(opened, quorate_cluster, client):
    name = """the "shop's" page"""

    def render(number):
        if number == 4:
            raise GiveUp("no font")

    @task("book")
    async def book(context: Context) -> None:
        for number in range(5):
            await context.step(name, render, number)

    quorate_cluster.serve(book)
    tab = opened.open(f"tasks/{client.submit(book).id}")

    expect(tab.locator(".callout b")).to_have_text(f"{name}#5")
    tab.locator(".toggle").click()
    expect(tab.locator(".toggle").nth(1)).to_have_text(f"{name}#5")


def test_a_workers_long_name_keeps_its_end(opened, client):
    client.register(name="newsletter-worker-for-large-images-7d9f8b6c5-x2k4q")

    expect(opened.open("workers").locator(".workers a")).to_have_text(
        "newsletter-worke…f8b6c5-x2k4q"
    )


def test_only_the_selected_tasks_are_changed(opened, client):
    kept, *_ = (client.submit("mail", number).id for number in range(3))
    tab = opened.open("tasks")

    for action, shown in (("Cancel 2", "cancelled 2"), ("Delete 2", "all 1")):
        tab.locator("#main").focus()
        tab.keyboard.type("jxjx")
        tab.get_by_role("button", name=action).click()
        tab.get_by_role("button", name=f"{action} tasks").click()
        expect(tab.locator(".tabs")).to_contain_text(shown)
        expect(tab.locator(".selection")).to_have_count(0)

    assert [(each["id"], each["status"]) for each in client.tasks()] == [(kept, "pending")]


def test_a_task_shows_its_progress_and_runs_again_with_other_data(opened, client):
    first = client.submit("import", 9007199254740993, tenant="acme", max_attempts=7).id
    (lease,) = client.lease(client.register()["worker_id"])
    client.progress(first, lease["lease_token"], {"done": 1, "total": 4})
    tab = opened.open(f"tasks/{first}")
    expect(tab.get_by_role("progressbar")).to_have_attribute("value", "0.25")

    tab.get_by_role("button", name="Run again with other data").click()
    expect(tab.get_by_label("Data, as JSON")).to_have_value("9007199254740993")
    tab.get_by_label("Data, as JSON").fill("9007199254740995")
    tab.get_by_role("button", name="Submit").click()

    expect(tab.get_by_role("status")).to_contain_text("The new task was submitted.")
    (copy,) = (each for each in client.tasks(tenant="acme") if each["id"] != first)
    assert (copy["type"], copy["data"], copy["max_attempts"]) == ("import", 9007199254740995, 7)


def test_messages_of_topics_appear_as_text(opened, client):
    tab = opened.open("topics")

    client.publish("news", HOSTILE)

    expect(tab.get_by_role("row", name="news")).to_contain_text(HOSTILE[:-1])


def test_an_operator_holds_the_cluster_refuses_a_type_and_stops_a_purge(
    opened, quorate_cluster, client
):
    client.submit("export", queue="exports")
    tab = opened.open("maintenance")

    async def hold_a_purge():  # Only one that shares its entry with the mode is sure to be held.
        commands = PurgeQueue(new_id(), "exports"), BeginMaintenance(HOSTILE)
        await asyncio.gather(*map(quorate_cluster._replica.propose, commands))

    quorate_cluster._node_portal.run(hold_a_purge())

    expect(tab.locator("#banners")).to_contain_text("The cluster is in maintenance mode")
    expect(tab.locator(".callout")).to_contain_text(HOSTILE[:-1])
    tab.get_by_role("button", name="Refuse a type").click()
    tab.get_by_role("dialog").get_by_label("Type", exact=True).fill(HOSTILE)
    tab.get_by_role("dialog").get_by_role("button", name="Refuse").click()
    expect(tab.get_by_role("table", name="Refused types")).to_contain_text(HOSTILE[:-1])
    expect(tab.get_by_role("table", name="Bulk operations")).to_contain_text("held")
    take_picture(tab, "maintenance")
    assert Axe().run(tab).response["violations"] == []
    for button, verb in (("Stop", "Stop"), ("Accept", "Accept"), ("End maintenance", "End")):
        tab.get_by_role("button", name=button).click()
        tab.get_by_role("dialog").get_by_role("button", name=verb).click()

    expect(tab.locator("#banners")).to_be_empty()
    assert client.maintenance() == {"mode": None, "refused_types": []}
    assert [each["status"] for each in client.tasks()] == ["pending"]


def test_a_task_with_ambiguous_data_shows_why(opened, client, quorate_cluster):
    quorate_cluster.serve(failing)
    ended = client.submit("hook", WRAPPED).ended(timeout=60)

    tab = opened.open(f"tasks/{ended['id']}")

    expect(tab.locator("#main")).to_contain_text("KeyError")
    expect(tab.locator("#main")).to_contain_text(f"Warning: {DOUBT}")
    take_picture(tab, "ambiguous-data")
