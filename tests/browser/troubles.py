"""Troubles with work that the overview, `quorate doctor` and a metric report.

Each trouble is a generator in a queue of its own. It yields once before eleven minutes are skipped,
and then the problems that it has caused. When it goes on, it ends the trouble.
"""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.request import urlopen

from prometheus_client.parser import text_string_to_metric_families

from quorate import Submission
from tests.browser.visits import HOSTILE
from tests.waiting import until

LONG = {"initial": 86_400, "max": 86_400, "jitter": 0}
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


@contextmanager
def causing(troubles, cluster, client):
    """Yield the problems once the metric counts them, and wait until it has dropped them."""
    running = [each(client) for each in troubles]
    for each in running:
        next(each)
    cluster.advance(660)
    problems = [problem for each in running for problem in next(each)]
    kinds = Counter(kind for kind, _, _ in problems)
    try:
        until(lambda: kinds_in_metric(cluster.url) == kinds, timeout_seconds=90)
        yield problems
    finally:
        for each in running:
            next(each, None)
    cluster.advance(3_660)
    until(lambda: not kinds_in_metric(cluster.url))


def kinds_in_metric(url):
    counts = Counter()
    for family in text_string_to_metric_families(metrics_of(url)):
        for sample in family.samples if family.name == "quorate_work_problems" else ():
            counts[sample.labels["kind"]] += int(sample.value)
    return +counts


def metrics_of(url):
    with urlopen(f"{url}/metrics") as answer:  # noqa: S310 - The URL of our node.
        return answer.read().decode()
