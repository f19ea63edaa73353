"""The Celery application of `celery_brokers.py`. As a program, it measures one round."""

from __future__ import annotations

import json
import multiprocessing
import os
import sys
import time
from typing import Any

from celery import Celery
from celery.result import ResultSet

BATCH = 250  # A producer submits this many tasks, one at a time, and then gets their results.
WAIT_SECONDS = 120

app = Celery("benchmark")
app.conf.update(json.loads(os.environ["CELERY_SETTINGS"]))


@app.task(name="add")
def add(a: int, b: int) -> int:
    return a + b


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


def main(producers: int, tasks: int) -> None:
    context = multiprocessing.get_context("fork")
    spans = context.Queue()
    given = (tasks // producers, context.Barrier(producers), spans)
    for _ in range(producers):
        context.Process(target=produce, args=given, daemon=True).start()
    starts, ends, cpus = zip(
        *[spans.get(timeout=WAIT_SECONDS) for _ in range(producers)], strict=True
    )
    print(json.dumps({"seconds": max(ends) - min(starts), "cpu_seconds": sum(cpus)}))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
