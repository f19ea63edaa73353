"""Speeds up large groups, whose members Celery submits and reads one round trip at a time.

Celery has no hook around a whole group, so two of its public methods are wrapped. With other
brokers and backends, they behave as before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import nullcontext
from contextvars import ContextVar
from functools import wraps
from typing import Any

from celery.canvas import group
from celery.result import ResultSet

from quorate.celery.link import Link

IN_FLIGHT_MAX = 200

Send = Callable[[], Coroutine[Any, Any, None]]  # It must be safe to repeat.


class Pipeline:
    """The submissions of a group that are not confirmed yet."""

    def __init__(self) -> None:
        self.is_open = True  # A copy of the context may outlive the group.
        self._sent: dict[asyncio.Task[None], tuple[Link, Send]] = {}

    def add(self, link: Link, send: Send) -> None:
        if len(self._sent) >= IN_FLIGHT_MAX:
            self.flush()
        self._sent[link.run(_start, send)] = link, send

    def flush(self) -> None:
        """Wait for all submissions, and repeat the failed ones. Raises as `Link.run`."""
        if not self._sent:
            return
        link, _ = next(iter(self._sent.values()))
        link.run(asyncio.wait, list(self._sent))
        # They stay until they succeed, because kombu may catch the error and go on.
        self._sent = {task: each for task, each in self._sent.items() if task.exception()}
        for link, send in self._sent.values():
            link.run(send)
        self._sent.clear()


_pipeline: ContextVar[Pipeline | None] = ContextVar("pipeline", default=None)


def send_soon(link: Link, send: Send) -> None:
    """Run *send*. While a group is submitted, only the end of the group waits for it."""
    if (pipeline := _pipeline.get()) and pipeline.is_open:
        pipeline.add(link, send)
    else:
        link.run(send)


async def _start(send: Send) -> asyncio.Task[None]:
    return asyncio.create_task(send())


def _pipelined(apply_async: Any) -> Any:
    @wraps(apply_async)
    def apply(*args: Any, **options: Any) -> Any:
        token = _pipeline.set(pipeline := Pipeline())
        try:
            result = apply_async(*args, **options)
        finally:
            pipeline.is_open = False
            _pipeline.reset(token)
        pipeline.flush()
        return result

    return apply


def _reading_together(maybe_throw: Any) -> Any:
    @wraps(maybe_throw)
    def look(results: Any, *args: Any, **options: Any) -> Any:
        with getattr(results.backend, "read_together", nullcontext)(results):
            return maybe_throw(results, *args, **options)

    return look


group.apply_async = _pipelined(group.apply_async)
ResultSet.maybe_throw = _reading_together(ResultSet.maybe_throw)  # The `get` of a chord polls it.
