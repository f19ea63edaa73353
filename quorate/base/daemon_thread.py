"""A thread for blocking calls that may hang, such as those to another host.

Unlike the threads of `ThreadPoolExecutor`, it does not keep the process from ending.
"""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, Self, TypeVar

T = TypeVar("T")


class DaemonThread:
    """Makes calls one after the other. After the `with` block, it finishes the queued calls."""

    def __init__(self, name: str) -> None:
        self._calls: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None]
        self._calls = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._serve, name=name, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._calls.put(None)  # Ends the thread.

    def call(self, function: Callable[..., T], *arguments: object) -> asyncio.Future[T]:
        """Call *function* after all earlier calls have ended, even those that were cancelled."""
        outcome: Future[T] = Future()
        outcome.set_running_or_notify_cancel()  # Now it cannot be cancelled, and takes a result.
        self._calls.put((outcome, partial(function, *arguments)))
        return asyncio.wrap_future(outcome)

    def _serve(self) -> None:
        for outcome, function in iter(self._calls.get, None):
            try:
                outcome.set_result(function())
            except BaseException as error:  # noqa: BLE001 - The caller gets it.
                outcome.set_exception(error)
