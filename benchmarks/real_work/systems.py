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
from comparison.queues import PREFETCH
from comparison.task_log import TEXT
from dramatiq.brokers.redis import RedisBroker

from quorate import BlockingClient, Submission
from quorate.base.compiled import INTERPRETED

CONCURRENCY = 4
BATCH = 500
TIMEOUT_SECONDS = 30


class Backlog(NamedTuple):
    """The servers that have a backlog, and how to start its worker."""

    nodes: list[servers.Node]
    command: list[object]  # What follows `python -m`.
    environment: dict[str, str]
    python: str = sys.executable


def on_quorate(
    processes: Processes, workload: str, tasks: int, python: str = sys.executable
) -> Backlog:
    environment = {INTERPRETED: "1"}  # As `pip install .` gives it.
    nodes = servers.start_quorate(processes, [python, "-m", "quorate"], environment)
    environment["QUORATE_URL"] = ",".join(f"http://{HOST}:{node.port}" for node in nodes)
    if workload.startswith("django"):
        command = ["django", "quorate_worker"]
        timeout = TIMEOUT_SECONDS if workload == "django_timeout" else None
        data = {"args": [TEXT], "kwargs": {}}
        meta = {"django_parameters": "item"}  # As `enqueue` sends it.
        task = Submission("real_work.shop.tasks.run", data, timeout=timeout, meta=meta)
    else:
        command, task = ["quorate", "worker", "real_work.on_quorate"], Submission("run", TEXT)
    with BlockingClient(environment["QUORATE_URL"]) as client:
        for first in range(0, tasks, BATCH):
            client.submit_many([task] * min(BATCH, tasks - first))
    return Backlog(nodes, [*command, "--slots", CONCURRENCY], environment, python)


def on_dramatiq(processes: Processes, _workload: str, tasks: int, *, stores: bool) -> Backlog:
    nodes, environment = _start_redis(processes, stores=stores)
    broker = RedisBroker(url=environment["REDIS_URL"])
    with broker.client:
        for _ in range(tasks):
            broker.enqueue(dramatiq.Message("default", "run", (TEXT,), {}, {}))
    command = ["dramatiq", "real_work.on_dramatiq", "--processes", 1, "--threads", CONCURRENCY]
    return Backlog(nodes, command, environment | {"dramatiq_queue_prefetch": str(PREFETCH)})


def on_celery(processes: Processes, _workload: str, tasks: int, *, stores: bool) -> Backlog:
    nodes, environment = _start_redis(processes, stores=stores)
    with (
        celery.Celery(broker=environment["REDIS_URL"]) as app,
        app.connection_for_write() as connection,
    ):
        producer = app.amqp.Producer(connection)
        for _ in range(tasks):
            app.send_task("run", (TEXT,), producer=producer)
    command = ["celery", "-A", "real_work.on_celery", "worker", "--concurrency", CONCURRENCY]
    command += ["--prefetch-multiplier", PREFETCH // CONCURRENCY]
    command += ["--without-mingle"]  # It would only delay the start by a second.
    return Backlog(nodes, command, environment)


def in_loop(_processes: Processes, _workload: str, _tasks: int) -> Backlog:
    return Backlog([], ["real_work.work", TEXT], {})


SYSTEMS: dict[str, Callable[[Processes, str, int], Backlog]] = {
    "dramatiq": partial(on_dramatiq, stores=True),
    "quorate": on_quorate,
    "celery": partial(on_celery, stores=True),
    "dramatiq-without-results": partial(on_dramatiq, stores=False),
    "celery-without-results": partial(on_celery, stores=False),
    "loop": in_loop,
}


def _start_redis(
    processes: Processes, *, stores: bool
) -> tuple[list[servers.Node], dict[str, str]]:
    """Also returns the environment of a worker, which *stores* its results or does not."""
    nodes = servers.start_redis(processes, syncs="everysec")
    url = f"redis://{HOST}:{nodes[0].port}"
    return nodes, {"REDIS_URL": url, "STORES_RESULTS": "1" if stores else ""}
