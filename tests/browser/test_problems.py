"""The overview, `quorate doctor` and the metric name the same problems, until those end."""

import json
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect

from quorate import Context, Submission, task
from tests.browser.scenes import Incident
from tests.browser.troubles import (
    LONG,
    QUICK,
    SLOW,
    causing,
    kinds_in_metric,
    metrics_of,
    most_tasks_retry,
    run,
    session,
)
from tests.browser.visits import take_picture
from tests.waiting import until

LEVELS = {"bad": "error", "warn": "warning", "accent": "notice"}


def findings_of(command_line, url):
    done = command_line.run("doctor", "--url", url, "--json", "--timeout", "60")
    found = map(json.loads, done.stdout.splitlines())
    assert done.stdout, done.stderr
    of_work = [e for e in found if e["check"] in ("tasks", "workers") and e["level"] != "ok"]
    return [f"{each['level']}: {each['message']} {each['detail']}" for each in of_work]


@pytest.mark.parametrize("troubles", [SLOW + QUICK, [most_tasks_retry]], ids=["all", "one"])
def test_all_three_name_each_problem(troubles, visit, quorate_cluster, client, command_line):
    url = quorate_cluster.url
    with causing(troubles, quorate_cluster, client) as expected:
        opened, findings = visit(url), findings_of(command_line, url)
        tab = opened.open("")
        take_picture(tab, f"problems-{len(troubles)}")
        expect(tab.locator(".problems .callout:visible")).to_have_count(min(3, len(expected)))
        if len(expected) > 3:
            tab.get_by_text(f"Show {len(expected) - 3} more").click()

        assert len(findings) == tab.locator(".problems .callout").count() == len(expected)
        for kind, name, words in expected:
            card = tab.locator(f"[data-kind={kind}]").filter(has_text=name)
            expect(card).to_contain_text(words)
            level = LEVELS[card.get_attribute("class").split()[-1]]
            assert any(
                name in each and words in each and each.startswith(level) for each in findings
            ), (name, findings)
        assert Axe().run(tab).response["violations"] == opened.errors == []

    expect(tab.locator(".problems")).to_contain_text("Nothing is wrong.")
    assert findings_of(command_line, url) == []


def test_a_busy_cluster_with_some_failures_a_rate_and_delays_has_no_problem(client):
    client.set_limit("api", rate="1/hour")
    client.submit_many([Submission("mail", delay=3_600)] * 50)
    client.submit_many([Submission("mail", backoff=LONG)] * 500)
    client.submit_many([Submission("mail", limits={"api": 1})] * 50)
    for _ in range(5):
        run(client, "default", ["TimeoutError: slow"] + [None] * 99)
    run(client, "default", [None])

    with session(client):
        assert client.queue("default")["depth"]["retrying"] == 5
        listed = client.problems()
        assert listed["problems"] == listed["omitted"] == listed["unchecked"] == []


def test_a_misspelt_signal_is_named_and_shown_as_unread(visit, quorate_cluster, command_line):
    @task("order")
    async def order(context: Context) -> None:
        await context.signal("accepted")
        await context.signal("paid")

    quorate_cluster.serve(order)
    handle = order.using(tenant="acme").submit()
    handle.signal("accepted")
    handle.signal("payed")
    quorate_cluster.advance(601)
    opened = visit(quorate_cluster.url)
    tab = opened.open("")
    tab.set_viewport_size({"width": 1_366, "height": 768})

    words = "ot the signal payed, but waits for paid"
    expect(tab.locator(".problems .callout")).to_contain_text([words])
    take_picture(tab, "unread-signal")
    is_cut = "parts => parts.filter(part => part.scrollWidth > part.clientWidth).length"
    assert tab.locator(".tiles :is(b, small)").evaluate_all(is_cut) == 0
    (finding,) = findings_of(command_line, quorate_cluster.url)
    assert f"{words}; tenants: acme (1); since " in finding
    tab = opened.open(f"tasks/{handle.id}")
    rows = tab.locator(".steps tr").filter(has_text="signal:")
    expect(rows).to_contain_text(["completed", "unread"], ignore_case=True)
    take_picture(tab, "unread-signal-task")


def test_a_schedule_past_its_end_is_not_active(quorate_cluster, client):
    end = datetime.now(UTC) + timedelta(minutes=10)
    client.set_schedule("trial", Submission("report"), every=300, ends_at=end)
    assert 'quorate_schedules{status="active"} 1.0' in metrics_of(quorate_cluster.url)
    quorate_cluster.advance(900)

    until(lambda: 'quorate_schedules{status="ended"} 1.0' in metrics_of(quorate_cluster.url))
    assert 'quorate_schedules{status="active"} 0.0' in metrics_of(quorate_cluster.url)


def test_what_the_list_leaves_out_is_counted(visit, quorate_cluster, client):
    client.submit_many([Submission(f"type{number}") for number in range(12)])
    tab = visit(quorate_cluster.url).open("")

    expect(tab.get_by_role("heading", level=1)).to_contain_text("12 ")
    assert kinds_in_metric(quorate_cluster.url) == {"no_worker": 12}
    tab.get_by_text("Show 8 more").click()
    tab.get_by_role("link", name="2 more problems").click()
    expect(tab.locator("[data-kind=no_worker]")).to_have_count(12)


def test_one_card_and_one_dialog_repair_an_incident(visit, quorate_cluster, client):
    incident = Incident(quorate_cluster, client)
    opened = visit(quorate_cluster.url)
    tab = opened.open("")
    card = tab.locator(".problems .callout")
    expect(card).to_contain_text(["6 tasks are retrying, and 6 tasks have failed permanently"])
    expect(card).to_contain_text("acme (6)")
    expect(card.get_by_role("link", name="Workflows")).to_have_count(1)
    take_picture(tab, "incident")

    incident.is_down = False
    card.get_by_role("button", name="Repair").click()
    tab.get_by_label("Spread them over").fill("2s")
    take_picture(tab, "incident-dialog")
    tab.get_by_role("dialog").get_by_role("button", name="Repair").click()

    expect(tab.locator(".problems")).to_contain_text("Nothing is wrong.")
    until(lambda: {client.task(each.id)["status"] for each in incident.handles} == {"completed"})
    assert (incident.reserved, opened.errors) == (Counter(range(6)), [])


def test_a_failing_worker_is_named_and_drained_from_its_card(visit, quorate_cluster, client):
    workers = {name: client.register(name=name)["worker_id"] for name in ("broken", "sound")}

    def is_held_back_after_a_round():
        for name, end in (("sound", client.complete), ("broken", client.fail)):
            client.submit("resize", backoff=LONG)
            (lease,) = client.lease(workers[name])
            end(lease["id"], lease["lease_token"], "OSError: no space left")
        return client.worker(workers["broken"])["held_back"] == ["resize"]

    until(is_held_back_after_a_round)
    opened = visit(quorate_cluster.url)

    expect(opened.open("types/resize").locator(".problems")).to_contain_text("the worker broken")
    tab = opened.open("")
    tab.locator("[data-kind=failing_worker]").get_by_role("button", name="Drain").click()
    tab.get_by_role("dialog").get_by_role("button", name="Drain").click()

    expect(tab.locator("[data-kind=failing_worker]")).to_have_count(0)
    assert client.worker(workers["broken"])["status"] == "draining"


def test_a_workflow_shows_why_its_child_has_not_ended(visit, quorate_cluster, client):
    @task("book", backoff=LONG)
    async def book() -> None:
        raise ConnectionError("the carrier is down")

    @task("ship")
    async def ship(context: Context) -> None:
        await context.step("label", book)

    quorate_cluster.serve(book, ship)
    handle = ship.submit()
    until(lambda: client.queue("default")["depth"]["retrying"])
    tab = visit(quorate_cluster.url).open(f"tasks/{handle.id}")

    expect(tab.locator(".steps")).to_contain_text(
        "retrying after ConnectionError: the carrier is down"
    )
    take_picture(tab, "child-retries")


def test_a_queue_says_why_its_tasks_wait_and_whose_they_are(visit, quorate_cluster, client):
    client.set_limit("bank", rate="1/day")
    client.submit_many([Submission("pay", tenant="big", limits={"bank": 1})] * 300)
    run(client, "default", [None])
    client.submit_many([Submission("typo", tenant=f"t{number}") for number in range(120)])
    with session(client, types=["pay"], slots=200):
        opened = visit(quorate_cluster.url)
        tab = opened.open("queues/default")

        reasons = ["the rate of the limit bank", "no worker serves the type typo"]
        expect(tab.locator(".reasons tbody tr")).to_contain_text(reasons)
        expect(tab.locator(".waiting-tenants tbody tr").first).to_contain_text("big299")
        expect(tab.locator(".why")).not_to_contain_text("could use")
        take_picture(tab, "queue-reasons")
        expect(opened.open("tenants").locator("tbody tr").first).to_contain_text("big299")


@pytest.mark.parametrize(
    ("label", "typed", "field", "stored"),
    [
        ("Maximum running", "1,000", "max_concurrency", 5),
        ("Maximum running", "3", "max_concurrency", 3),
        ("Maximum rate", "ten/minute", "rate", {"count": 1, "seconds": 1, "burst": 1}),
        ("Maximum rate", "10 / 5 Seconds", "rate", {"count": 10, "seconds": 5, "burst": 1}),
    ],
)
def test_a_typo_removes_no_limit(visit, quorate_cluster, client, label, typed, field, stored):
    client.set_queue("default", max_concurrency=5, max_length=50, rate="1/second")
    tab = visit(quorate_cluster.url).open("queues/default")
    tab.get_by_role("button", name="Limit").click()
    tab.get_by_label(label).fill(typed)
    tab.keyboard.press("Enter")

    expect(tab.locator("input:invalid, #notices p")).to_have_count(1)
    settings = client.queue("default")["settings"]
    assert (settings[field], settings["max_length"]) == (stored, 50)
