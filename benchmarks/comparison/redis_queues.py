"""What Celery and Dramatiq share: one Redis as the broker and for the results."""

from __future__ import annotations

import os

from comparison.queues import BlockingQueue
from redis import Redis

URL = os.environ["SERVER_URL"]
PREFETCH = 128  # Of one worker.


class RedisQueue(BlockingQueue):
    framework: str  # With its version.

    async def open(self) -> str:
        self._redis = Redis.from_url(URL)
        return f"{self.framework} on Redis {self._redis.info()['redis_version']}"

    async def close(self) -> None:
        self._redis.close()

    async def purge(self) -> None:
        self._redis.flushall()
