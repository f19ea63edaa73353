"""The Celery application of the benchmarks. As a program, it measures one round."""

from __future__ import annotations

import json
import multiprocessing
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from celery import Celery, chord, uuid
from celery.result import ResultSet

BATCH = 250  # A producer submits this many tasks, one at a time, and then gets their results.
WAIT_SECONDS = 120

app = Celery("benchmark")
app.conf.update(json.loads(os.environ["CELERY_SETTINGS"]))


@app.task(name="add")
def add(a: int, b: int) -> int:
    return a + b


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


def produce(count: int, together: Any, spans: Any) -> None:
    add.delay(0, 0).get(timeout=WAIT_SECONDS)
    together.wait(WAIT_SECONDS)
    start, cpu = time.monotonic(), time.process_time()
    for first in range(0, count, BATCH):
        numbers = list(range(first, min(first + BATCH, count)))
        results = ResultSet([add.delay(number, 0) for number in numbers])
        # With Redis, Celery always sleeps for one interval, which is half a second by default.
        assert results.get(timeout=WAIT_SECONDS, interval=0.001) == numbers
    spans.put((start, time.monotonic(), time.process_time() - cpu))


def rate(producers: int, tasks: int) -> dict[str, float]:
    context = multiprocessing.get_context("fork")
    spans = context.Queue()
    given = (tasks // producers, context.Barrier(producers), spans)
    for _ in range(producers):
        context.Process(target=produce, args=given, daemon=True).start()
    starts, ends, cpus = zip(
        *[spans.get(timeout=WAIT_SECONDS) for _ in range(producers)], strict=True
    )
    return {"seconds": max(ends) - min(starts), "cpu_seconds": sum(cpus)}


def first_publish() -> float:
    start = time.process_time()
    add.delay(0, 0)
    return time.process_time() - start


def calls() -> dict[str, float]:
    """The milliseconds of each call."""
    _ = app.backend  # Airflow's scheduler does this before it forks, but does not publish.
    with multiprocessing.get_context("fork").Pool(1) as pool:
        seconds = {"first_publish_cpu": pool.apply(first_publish)}

    @contextmanager
    def timed(name: str) -> Iterator[None]:
        start = time.monotonic()
        yield
        seconds[name] = time.monotonic() - start

    add.delay(0, 0).get(timeout=WAIT_SECONDS)
    with timed("chord"):
        body = chord([add.s(1, 0) for _ in range(500)], total.s()).delay()
        assert body.get(timeout=WAIT_SECONDS, interval=0.001) == 500
    with timed("completed_count"):  # With Redis, making the set already gets the results.
        unread = ResultSet([app.AsyncResult(each.id) for each in body.parent.results[:300]])
        assert unread.completed_count() == 300
    assert app.control.ping(limit=1, timeout=WAIT_SECONDS)
    task_ids = [uuid() for _ in range(3_000)]
    with timed("revoke_until_stored"):  # The worker stores a result for each id.
        with timed("revoke"):
            app.control.revoke(task_ids)
        assert app.control.ping(limit=1, timeout=WAIT_SECONDS)
    return {name: round(each * 1_000, 1) for name, each in seconds.items()}


if __name__ == "__main__":
    measure = {"rate": rate, "calls": calls}[sys.argv[1]]
    print(json.dumps(measure(*map(int, sys.argv[2:]))))
