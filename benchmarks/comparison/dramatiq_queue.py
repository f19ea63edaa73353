"""Dramatiq on Redis, with its default middleware and threads, and a prefetch for short tasks."""

from __future__ import annotations

import sys
from typing import Any

import dramatiq
from comparison import task_log
from comparison.redis_queues import PREFETCH, URL, RedisQueue
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)


@dramatiq.actor
def note(number: int, data: Any) -> None:
    task_log.run(number, data)


@dramatiq.actor(store_results=True)
def note_with_result(number: int, data: Any) -> Any:
    return task_log.run(number, data)


class Queue(RedisQueue):
    framework = f"Dramatiq {dramatiq.__version__}"

    async def open(self) -> str:
        self.worker_environment["dramatiq_queue_prefetch"] = PREFETCH
        return await super().open()

    def send(self, number: int) -> None:
        actor = note_with_result if self.is_realistic else note
        actor.send_with_options(args=(number, self.data), **self.headers(number) or {})

    def worker_command(self, _number: int, _workload: str) -> list[object]:
        return [sys.executable, "-m", "dramatiq", __name__, "--processes", 1]
