"""For each system, a function that starts new servers and fills them with a backlog."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import celery
import dramatiq
from comparison import servers
from comparison.processes import HOST, Processes
from comparison.task_log import TEXT
from dramatiq.brokers.redis import RedisBroker

from quorate import BlockingClient, Submission
from quorate.cluster.compiled import INTERPRETED

CONCURRENCY = 4
BATCH = 500


class Backlog(NamedTuple):
    """The servers that have a backlog, and how to start its worker."""

    nodes: list[servers.Node]
    command: list[object]  # What follows `python -m`.
    environment: dict[str, str]


def on_quorate(processes: Processes, workload: str, tasks: int) -> Backlog:
    environment = {INTERPRETED: "1"}  # As `pip install .` gives it.
    nodes = servers.start_quorate(processes, [sys.executable, "-m", "quorate"], environment)
    environment["QUORATE_URL"] = ",".join(f"http://{HOST}:{node.port}" for node in nodes)
    if workload.startswith("django"):
        command = ["django", "quorate_worker"]
        task = Submission("real_work.shop.tasks.run", {"args": [TEXT], "kwargs": {}})
    else:
        command, task = ["quorate", "worker", "real_work.on_quorate"], Submission("run", TEXT)
    with BlockingClient(environment["QUORATE_URL"]) as client:
        for first in range(0, tasks, BATCH):
            client.submit_many([task] * min(BATCH, tasks - first))
    return Backlog(nodes, [*command, "--slots", CONCURRENCY], environment)


def on_dramatiq(processes: Processes, _workload: str, tasks: int, *, stores: bool) -> Backlog:
    nodes, url = _start_redis(processes)
    broker = RedisBroker(url=url)
    with broker.client:
        for _ in range(tasks):
            broker.enqueue(dramatiq.Message("default", "run", (TEXT,), {}, {}))
    command = ["dramatiq", "real_work.on_dramatiq", "--processes", 1, "--threads", CONCURRENCY]
    return Backlog(nodes, command, {"REDIS_URL": url, "STORES_RESULTS": "1" if stores else ""})


def on_celery(processes: Processes, _workload: str, tasks: int) -> Backlog:
    nodes, url = _start_redis(processes)
    with celery.Celery(broker=url) as app, app.connection_for_write() as connection:
        producer = app.amqp.Producer(connection)
        for _ in range(tasks):
            app.send_task("run", (TEXT,), producer=producer)
    command = ["celery", "-A", "real_work.on_celery", "worker", "--concurrency", CONCURRENCY]
    return Backlog(nodes, command, {"REDIS_URL": url})


def in_loop(_processes: Processes, _workload: str, _tasks: int) -> Backlog:
    return Backlog([], ["real_work.work", TEXT], {})


SYSTEMS: dict[str, Callable[[Processes, str, int], Backlog]] = {
    "dramatiq": partial(on_dramatiq, stores=True),
    "quorate": on_quorate,
    "celery": on_celery,
    "dramatiq-without-results": partial(on_dramatiq, stores=False),
    "loop": in_loop,
}


def _start_redis(processes: Processes) -> tuple[list[servers.Node], str]:
    nodes = servers.start_redis(processes, syncs="everysec")
    return nodes, f"redis://{HOST}:{nodes[0].port}"
