"""What Celery and Dramatiq share: one Redis as the broker and for the results."""

from __future__ import annotations

import os

from comparison.queues import BaseQueue
from redis import Redis

URL = os.environ["SERVER_URL"]


class RedisQueue(BaseQueue):
    framework: str  # With its version.

    def connect(self) -> str:
        self._redis = Redis.from_url(URL)
        return f"{self.framework} on Redis {self._redis.info()['redis_version']}"

    def close(self) -> None:
        self._redis.close()

    def purge(self) -> None:
        self._redis.flushall()
