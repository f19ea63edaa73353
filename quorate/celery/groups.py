"""Speeds up calls on many tasks, which Celery makes one round trip at a time.

Celery has no hook around such a call, so importing this module wraps Celery's functions. With other
brokers and backends, they behave as before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from itertools import islice
from typing import Any

from celery.canvas import group
from celery.result import ResultSet
from celery.worker import control

from quorate.celery.link import Link, retrying
from quorate.celery.patience import call_options
from quorate.celery.values import Value
from quorate.runtime import forks

IN_FLIGHT_MAX = 200
READ_MIN = 32  # `ResultSet.ready` stops at the first unfinished task, so the first read is small.
READ_MAX = 512

Send = Callable[[], Coroutine[Any, Any, object]]  # It must be safe to repeat.


class Pipeline:
    """The writes that one call on many tasks has sent, and the cluster has not yet confirmed."""

    def __init__(self) -> None:
        self.is_open = True  # A copy of the context may outlive the call.
        self.retry_policy: Mapping[str, Any] | None = None
        # Each unconfirmed write, and the future of its first attempt (None once that was awaited).
        # A failed write stays, so that kombu's retry sends it again.
        self._sent: dict[Send, Future[object] | None] = {}

    def add(self, link: Link, send: Send) -> None:
        if len(self._sent) >= IN_FLIGHT_MAX:
            self.flush()
        self._link = link
        self.retry_policy = call_options.get().retry_policy
        self._sent[send] = link.begin(send())

    def flush(self) -> None:
        """Wait for all writes, and repeat those that have failed before. Raises as `Link.run`."""
        if self._sent:
            self._link.run(self._confirm_all)

    async def _confirm_all(self) -> None:
        for error in await asyncio.gather(*map(self._confirm, self._sent), return_exceptions=True):
            if error is not None:
                raise error

    async def _confirm(self, send: Send) -> None:
        first = self._sent.get(send)
        self._sent[send] = None
        await (send() if first is None else asyncio.wrap_future(first))
        self._sent.pop(send, None)


class ReadAhead:
    """The results that a call is going to read from one backend, in this order."""

    def __init__(self, task_ids: Iterable[str]) -> None:
        self._task_ids = iter(task_ids)
        self._count = READ_MIN
        self._read: dict[tuple[str, str], Value | None] = {}  # By the backend's URL and the key.

    def get(self, backend: Any, key: str) -> Value | None:
        """Return the value of *key*, reading ahead in batches.

        A cached value is returned only once, so that polling sees fresh values.
        """
        if (backend.url, key) not in self._read:
            next_keys = map(backend.get_key_for_task, islice(self._task_ids, self._count))
            keys = list(dict.fromkeys([key, *next_keys]))
            self._count = READ_MAX
            for batch_key, value in zip(keys, backend.mget(keys), strict=True):
                self._read[backend.url, batch_key] = value
        return self._read.pop((backend.url, key))


_pipeline: ContextVar[Pipeline | None] = ContextVar("pipeline", default=None)
read_ahead: ContextVar[ReadAhead | None] = ContextVar("read_ahead", default=None)


def open_pipeline() -> Pipeline | None:
    """The pipeline of the present call on many tasks, if there is one."""
    pipeline = _pipeline.get()
    # A write with a timeout of its own (`seconds`) is not pipelined.
    if pipeline and pipeline.is_open and not call_options.get().seconds and forks.allows_threads():
        return pipeline
    return None


def send_soon(link: Link, send: Send) -> None:
    """Run *send*. In a call on many tasks, only the end of the call waits for it."""
    if pipeline := open_pipeline():
        pipeline.add(link, send)
    else:
        link.run(send)


def leaves_of(results: Iterable[Any]) -> Iterator[Any]:
    for result in results:
        yield from leaves_of(result) if isinstance(result, ResultSet) else [result]


@contextmanager
def _pipelined() -> Iterator[None]:
    token = _pipeline.set(pipeline := Pipeline())
    try:
        yield
    finally:
        pipeline.is_open = False
        _pipeline.reset(token)
    retrying(pipeline.flush, pipeline.retry_policy)


def _reading_ahead(function: Any, ids_of: Callable[..., Iterable[str]]) -> Any:
    @wraps(function)
    def call(*args: Any, **options: Any) -> Any:
        token = read_ahead.set(read_ahead.get() or ReadAhead(ids_of(*args)))  # Groups may nest.
        try:
            return function(*args, **options)
        finally:
            read_ahead.reset(token)

    return call


def _uncached_ids(results: Any, *_: object) -> Iterator[str]:
    return (result.id for result in leaves_of(results) if not result._cache)


group.apply_async = _pipelined()(group.apply_async)
ResultSet.forget = _pipelined()(ResultSet.forget)
for _name in ("completed_count", "failed", "maybe_throw", "ready", "successful", "waiting"):
    setattr(ResultSet, _name, _reading_ahead(getattr(ResultSet, _name), _uncached_ids))
# Each worker stores a result for each revoked id, and does nothing else meanwhile.
control._revoke = _pipelined()(_reading_ahead(control._revoke, lambda _state, ids, *_: ids))
