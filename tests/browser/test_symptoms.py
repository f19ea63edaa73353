"""The overview, `quorate doctor` and the alerts agree about work that was not done.

Each case causes one trouble on a node, yields, and then ends the trouble.
"""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.request import urlopen

import pytest
from playwright.sync_api import expect

from quorate import Submission, task
from tests.browser.visits import take_picture
from tests.deploy.recordings import check_firing
from tests.worker.steps.test_mending import Billing

OVER_AN_HOUR = 3_660


@task("invoice")
async def invoice(context):
    await context.signal("go")


def tasks_expire_behind_their_limit(cluster, client):
    client.set_limit("bank", rate="1/day")
    for _ in range(3):
        client.submit("invoice", limits={"bank": 1}, ttl=600, retention=1)
    cluster.advance(660)
    yield
    cluster.advance(OVER_AN_HOUR)


def a_waiting_run_makes_its_schedule_skip(cluster, client):
    client.set_schedule("daily", Submission("invoice"), every=600, overlap="skip")
    cluster.advance(1_800)
    yield
    client.pause_schedule("daily")
    cluster.advance(OVER_AN_HOUR)


def children_fail_while_their_parent_waits(cluster, client):
    billing = Billing(cluster, client)
    billing.begin("ann", "bob", "slow")
    cluster.advance(OVER_AN_HOUR)
    yield
    for customer in ("ann", "bob"):
        client.resume(billing.ids[customer])
    assert billing.statuses() == "ann:completed bob:completed run:blocked slow:blocked"


def a_handler_blocks_its_slot(_cluster, client):
    worker_id = client.register(name="stuck", slots=4)["worker_id"]
    is_over = threading.Event()

    def keep_session():  # On a busy host, the browser and `doctor` take longer than a lease.
        while not is_over.wait(1):
            client.heartbeat(worker_id, [], blocked_slots=1)

    client.heartbeat(worker_id, [], blocked_slots=1)
    with ThreadPoolExecutor(1) as thread:
        beating = thread.submit(keep_session)
        try:
            yield
        finally:
            is_over.set()
    beating.result()
    client.heartbeat(worker_id, [], blocked_slots=0)


CASES = [
    (tasks_expire_behind_their_limit, "notice", "2 tasks expired", "invoice", "TasksExpire"),
    (a_waiting_run_makes_its_schedule_skip, "notice", "skipped", "daily", "ScheduleWithoutTask"),
    (children_fail_while_their_parent_waits, "warning", "2 children", "bill", "ChildrenFailed"),
    (a_handler_blocks_its_slot, "warning", "slot is blocked", "stuck", "SlotsBlocked"),
]


@pytest.fixture
def ask(visit, quorate_cluster, command_line):
    """Returns the overview's sentences, the doctor's findings about work, and the metrics."""

    def ask_all():
        url = quorate_cluster.url
        done = command_line.run("doctor", "--url", url, "--json", "--timeout", "60")
        assert done.stdout, done.stderr
        findings = [
            each
            for each in map(json.loads, done.stdout.splitlines())
            if each["check"] in ("tasks", "workers") and each["level"] != "ok"
        ]
        return visit(url).open("").locator(".problems"), findings, metrics_of(url)

    return ask_all


def metrics_of(url):
    with urlopen(f"{url}/metrics") as answer:  # noqa: S310 - The URL of our node.
        return answer.read().decode()


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0].__name__)
def test_all_three_report_a_trouble_until_it_is_over(ask, quorate_cluster, client, tmp_path, case):
    cause, level, words, name, alert = case
    quorate_cluster.serve(invoice)
    before = metrics_of(quorate_cluster.url)

    with contextmanager(cause)(quorate_cluster, client):
        overview, findings, during = ask()
        sentences, warnings = overview.inner_text(), overview.locator(".warn.callout").count()
        take_picture(overview.page, f"symptom-{alert}")
        overview.page.close()

    assert words in sentences
    assert name in sentences
    assert "Nothing is wrong" not in sentences
    assert warnings == (level == "warning")
    said = [(e["level"], words in e["message"], name in e["detail"]) for e in findings]
    assert said == [(level, True, True)]
    overview, findings, after = ask()
    expect(overview).to_contain_text("Nothing is wrong.")
    assert findings == []
    firing = {f"Quorate{alert}": "info" if level == "notice" else level}
    check_firing(tmp_path, [(before, 5, {}), (during, 55, firing), (after, 10, {})])
