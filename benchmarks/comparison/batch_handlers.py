"""One handler that takes 20 ms a call, for Quorate and for celery-batches. It logs each call."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

from celery import Celery
from celery_batches import Batches

from quorate import batch_task, task

SIZE = 100
WAIT_SECONDS = 1.0  # With less, the timer of celery-batches cuts its batches short.
CALL_SECONDS = 0.02
CALLS = "calls.txt"  # In the worker's directory. Each line has a time and a number of items.

app = Celery("batches", broker=os.environ.get("REDIS"), backend=os.environ.get("REDIS"))
app.conf.task_acks_late = True


def work(numbers: list[int]) -> list[int]:
    time.sleep(CALL_SECONDS)
    with Path(CALLS).open("a") as calls:
        calls.write(f"{time.monotonic()} {len(numbers)}\n")
    return numbers


@task("single")
def single(number: int) -> int:
    return work([number])[0]


@batch_task("batched", size=SIZE, wait=WAIT_SECONDS)
def batched(numbers: list[int]) -> list[int]:
    return work(numbers)


@app.task(name="on_celery", base=Batches, flush_every=SIZE, flush_interval=WAIT_SECONDS)
def on_celery(requests: list[Any]) -> None:
    for request, result in zip(requests, work([each.args[0] for each in requests]), strict=True):
        if os.environ["KEEPS_RESULTS"]:
            app.backend.mark_as_done(request.id, result, request=request)
