"""Celery on Redis, with late acknowledgements and the large prefetch that suits short tasks."""

from __future__ import annotations

import sys
from typing import Any

import celery
from comparison import task_log
from comparison.queues import CALLERS
from comparison.redis_queues import PREFETCH, URL, RedisQueue

PROCESSES = 2

app = celery.Celery("benchmark", broker=URL, backend=URL)
app.conf.update(
    task_acks_late=True, worker_prefetch_multiplier=PREFETCH // PROCESSES, broker_pool_limit=CALLERS
)


@app.task
def note(number: int, data: Any) -> Any:
    return task_log.run(number, data)


class Queue(RedisQueue):
    framework = f"Celery {celery.__version__}"

    def send(self, number: int) -> None:
        note.apply_async(
            (number, self.data), headers=self.headers(number), ignore_result=not self.is_realistic
        )

    def worker_command(self, number: int, _workload: str) -> list[object]:
        return [
            *(sys.executable, "-m", "celery", "-A", __name__, "worker", "-n", f"worker{number}"),
            *("--concurrency", PROCESSES, "--without-mingle", "--without-gossip"),
        ]
