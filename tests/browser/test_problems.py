"""The overview, `quorate doctor` and the metric name the same problems, and drop them afterwards.

Each trouble is a generator in a queue of its own. It yields once before eleven minutes are skipped,
and then the problems that it has caused. When it goes on, it ends the trouble.
"""

import asyncio
import json
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from prometheus_client.parser import text_string_to_metric_families

from quorate import Context, Submission, task
from tests.browser.test_symptoms import metrics_of
from tests.browser.visits import HOSTILE, take_picture
from tests.deploy.recordings import check_firing
from tests.waiting import until

LONG = {"initial": 86_400, "max": 86_400, "jitter": 0}
LEVELS = {"bad": "error", "warn": "warning", "accent": "notice"}
OUTAGE = "HTTPError: 503 Service Unavailable for order {}"


def run(client, queue, ends):
    """Let a worker take a task of *queue* for each error in *ends*. None completes the task."""
    worker_id = client.register(queues=[queue], slots=len(ends))["worker_id"]
    for lease, error in zip(client.lease(worker_id, slots=len(ends)), ends, strict=True):
        (client.fail if error else client.complete)(lease["id"], lease["lease_token"], error)
    client.leave(worker_id)


@contextmanager
def session(client, blocked_slots=0, **options):
    """A worker that takes no task."""
    worker_id, is_over = client.register(**options)["worker_id"], threading.Event()

    def keep():
        while not is_over.wait(1):
            client.heartbeat(worker_id, [], blocked_slots=blocked_slots)

    client.heartbeat(worker_id, [], blocked_slots=blocked_slots)
    with ThreadPoolExecutor(1) as thread:
        kept = thread.submit(keep)
        try:
            yield
        finally:
            is_over.set()
    kept.result()
    client.leave(worker_id)


def clear(client, queue):
    operation = client.delete_tasks(queue=queue)
    until(lambda: client.operation(operation)["finished"])


def most_tasks_retry(client):
    for _ in range(20):
        client.submit("charge", queue="retry", backoff=LONG)
    run(client, "retry", [OUTAGE.format(number) for number in range(18)] + [None] * 2)
    yield
    yield [("failing_tasks", "charge", "18 tasks are retrying")]
    clear(client, "retry")


def two_types_fail_permanently(client):
    yield
    for name in ("resize", "upload"):
        client.submit(name, queue="dead", max_attempts=1)
    run(client, "dead", [f"ValueError: {HOSTILE}", "OSError: disk full"])
    yield [("failing_tasks", name, "1 task has failed") for name in ("resize", "upload")]
    clear(client, "dead")


def two_types_have_no_worker(client):
    yield
    with session(client, queues=["unserved"], types=["other"]):
        for name in ("draw", "paint"):
            client.submit(name, queue="unserved")
        yield [("no_worker", name, "1 task has no worker") for name in ("draw", "paint")]
    clear(client, "unserved")


def a_tenant_floods_a_queue(client):
    yield
    with session(client, queues=["flood"]):
        for count in (1_000, 1_000, 998):
            client.submit_many([Submission("sync", queue="flood", tenant="big")] * count)
        client.submit_many([Submission("sync", queue="flood", tenant=f"t{n}") for n in range(120)])
        yield [("backlog", "sync", "3,118 tasks wait for a free slot")]
    clear(client, "flood")


def a_failed_task_holds_a_key(client):
    for _ in range(3):
        client.submit("book", queue="keys", key="k", key_on_failure="hold", max_attempts=1)
    run(client, "keys", ["KeyError: 'account'"])
    yield
    yield [
        ("held_key", "KeyError: 'account'", "2 tasks wait for keys"),
        ("failing_tasks", "book", "has failed"),
    ]
    clear(client, "keys")


def a_limit_is_too_small(client):
    client.set_limit("gpu", concurrency=2)
    client.submit("train", queue="small", limits={"gpu": 2})
    client.set_limit("gpu", concurrency=1)
    yield
    yield [("small_limit", "train", "can never start")]
    clear(client, "small")


def a_limit_is_misspelt(client):
    yield
    client.submit("call", queue="typo", limits={"opnai": 1})
    yield [("unknown_limit", "call", "does not exist")]
    clear(client, "typo")
    client.set_limit("opnai", concurrency=1)


def a_queue_fills(client):
    client.set_queue("short", max_length=5)
    client.submit_many([Submission("later", queue="short", delay=30 * 86_400)] * 5)
    yield
    yield [("full_queue", "short", "5 tasks fill their queue")]
    clear(client, "short")


def a_handler_blocks_its_slot(client):
    yield
    with session(client, blocked_slots=1, name="stuck", queues=["blocked"]):
        yield [("blocked_slots", "stuck", "1 slot is blocked")]


def tasks_expire(client):
    client.submit("invoice", queue="expiry", ttl=600)
    yield
    yield [("expired_tasks", "invoice", "1 task expired")]


def a_schedule_skips(client):
    client.pause_queue("skips")
    client.set_schedule("daily", Submission("report", queue="skips"), every=300, overlap="skip")
    yield
    yield [("skipped_occurrences", "report", "skipped")]
    client.pause_schedule("daily")


def a_task_kills_its_workers(client):
    yield
    handle = client.submit("segfault", queue="crash")
    for name in ("victim1", "victim2"):
        client.lease(client.register(name=name, queues=["crash"])["worker_id"], wait=20)
        until(lambda: client.task(handle.id)["status"] == "pending")
    yield [("crashing_tasks", "segfault", "kill its workers"), ("no_worker", "segfault", "")]
    clear(client, "crash")


SLOW = [a_tenant_floods_a_queue, a_task_kills_its_workers]  # They need real time.
QUICK = [
    most_tasks_retry, two_types_fail_permanently, two_types_have_no_worker,
    a_failed_task_holds_a_key, a_limit_is_too_small, a_limit_is_misspelt, a_queue_fills,
    a_handler_blocks_its_slot, tasks_expire, a_schedule_skips,
]  # fmt: skip
CASES = [
    pytest.param(QUICK, id="ten"),
    pytest.param(SLOW + QUICK, id="all", marks=pytest.mark.integration),
    *(pytest.param([e], id=e.__name__, marks=pytest.mark.integration) for e in SLOW + QUICK),
]


def kinds_in_metric(url):
    counts = Counter()
    for family in text_string_to_metric_families(metrics_of(url)):
        for sample in family.samples if family.name == "quorate_work_problems" else ():
            counts[sample.labels["kind"]] += int(sample.value)
    return +counts


def findings_of(command_line, url):
    done = command_line.run("doctor", "--url", url, "--json", "--timeout", "60")
    found = map(json.loads, done.stdout.splitlines())
    assert done.stdout, done.stderr
    of_work = [e for e in found if e["check"] in ("tasks", "workers") and e["level"] != "ok"]
    return [f"{each['level']}: {each['message']} {each['detail']}" for each in of_work]


@pytest.mark.parametrize("troubles", CASES)
def test_all_three_name_each_problem(troubles, visit, quorate_cluster, client, command_line):
    url, running = quorate_cluster.url, [each(client) for each in troubles]
    for each in running:
        next(each)
    quorate_cluster.advance(660)
    expected = [problem for each in running for problem in next(each)]
    kinds = Counter(kind for kind, _, _ in expected)
    try:
        until(lambda: kinds_in_metric(url) == kinds, timeout_seconds=90)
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
    finally:
        for each in running:
            next(each, None)
    quorate_cluster.advance(3_660)
    until(lambda: not kinds_in_metric(url))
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


def test_the_alert_fires_while_work_is_failing(quorate_cluster, client, tmp_path):
    before, trouble = metrics_of(quorate_cluster.url), most_tasks_retry(client)
    next(trouble)
    during = metrics_of(quorate_cluster.url)
    list(trouble)

    phases = [(before, 5, {}), (during, 30, {"QuorateWorkIsStuck": "warning"})]
    check_firing(tmp_path, [*phases, (metrics_of(quorate_cluster.url), 2, {})])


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
    class Bank:  # A step shares an object of its own class, but gets a copy of plain data.
        def __init__(self):
            self.is_down, self.reserved = True, Counter()

        def reserve(self, order):
            self.reserved[order] += 1

    bank = Bank()

    def pay(order):
        if bank.is_down:
            raise ConnectionError(f"the bank answered HTTP 503 for order {order}")

    @task("charge", backoff=LONG)
    async def charge(order: int) -> None:
        pay(order)

    @task("checkout", backoff=LONG)
    async def checkout(context: Context, order: int, by_child: bool) -> None:
        await context.step("reserve", bank.reserve, order)
        paying = context.step("pay", charge.using(max_attempts=1) if by_child else pay, order)
        await (asyncio.gather(paying, context.signal("go")) if order == 5 else paying)

    quorate_cluster.serve(charge, checkout)
    handles = [
        *(charge.using(max_attempts=1 + n % 2, tenant="acme").submit(n) for n in range(6)),
        *(checkout.using(max_attempts=1 + n % 2).submit(n, by_child=n == 0) for n in range(6)),
    ]
    until(lambda: client.task(handles[-1].id)["status"] == "retrying")
    handles[-1].signal("go")  # The workflow replays, and is then blocked during its backoff.
    until(lambda: client.task(handles[-1].id)["status"] == "blocked")
    opened = visit(quorate_cluster.url)
    tab = opened.open("")
    card = tab.locator(".problems .callout")
    expect(card).to_contain_text(["6 tasks are retrying, and 6 tasks have failed permanently"])
    expect(card).to_contain_text("acme (6)")
    expect(card.get_by_role("link", name="Workflows")).to_have_count(1)
    take_picture(tab, "incident")

    bank.is_down = False
    card.get_by_role("button", name="Repair").click()
    tab.get_by_label("Spread them over").fill("2s")
    take_picture(tab, "incident-dialog")
    tab.get_by_role("dialog").get_by_role("button", name="Repair").click()

    expect(tab.locator(".problems")).to_contain_text("Nothing is wrong.")
    until(lambda: {client.task(each.id)["status"] for each in handles} == {"completed"})
    assert (bank.reserved, opened.errors) == (Counter(range(6)), [])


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
        ("Maximum rate", "ten/minute", "rate", {"count": 1, "seconds": 1, "burst": 1}),
        ("Maximum rate", "10/minute", "rate", {"count": 10, "seconds": 60, "burst": 1}),
        ("Maximum rate", "10 / 5 Seconds", "rate", {"count": 10, "seconds": 5, "burst": 1}),
    ],
)
def test_a_typo_removes_no_limit(visit, quorate_cluster, client, label, typed, field, stored):
    client.set_queue("default", max_concurrency=5, rate="1/second")
    tab = visit(quorate_cluster.url).open("queues/default")
    tab.get_by_role("button", name="Limit").click()
    tab.get_by_label(label).fill(typed)
    tab.keyboard.press("Enter")

    expect(tab.locator("input:invalid, #notices p")).to_have_count(1)
    assert client.queue("default")["settings"][field] == stored
