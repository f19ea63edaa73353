"""Keeps one `Caller` (`failover.py`) for each event loop, because a connection belongs to its loop.

The loops share only which node to ask first, so no call takes a lock.
"""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from contextvars import Context
from functools import partial
from typing import Any

from quorate.client import open_connections
from quorate.client.before_submit import before_submit
from quorate.client.defaults import ClientOptions, ClientSettings, default_settings
from quorate.client.failover import PATIENCE_SECONDS, Caller
from quorate.client.known_cluster import known_cluster
from quorate.client.middleware import Middleware, Outgoing
from quorate.client.rotation import Rotation
from quorate.client.traces import traced, with_traceparent
from quorate.protocol.wire.timestamps import seconds_to_wait
from quorate.runtime import forks

_ByLoop = dict[asyncio.AbstractEventLoop, Caller]


class Callers:
    """The callers for one cluster. Their connections close when this object is collected."""

    def __init__(self, settings: ClientSettings) -> None:
        self._settings = settings
        value = settings.options.get("patience_seconds")
        patience = PATIENCE_SECONDS if value is None else seconds_to_wait("patience_seconds", value)
        self._new_caller = partial(
            Caller,
            settings.urls,
            Rotation(settings.urls),
            patience_seconds=patience,
            credentials=settings.credentials,
        )
        self.middleware: list[Middleware[Outgoing]] = [before_submit, traced]
        if (traceparent := settings.options.get("traceparent")) is not None:
            self.middleware.insert(1, partial(with_traceparent, traceparent))
        # Never read. The reference keeps the cluster's id known while there is no caller.
        self._cluster = known_cluster(settings.urls)
        self._by_loop: _ByLoop = {}
        weakref.finalize(self, _retire, self._by_loop).atexit = False
        _all.add(self)

    def __reduce__(self) -> tuple[Any, ...]:
        return Callers, (self._settings,)

    def current(self) -> Callers:
        """Return this object: unlike with `DefaultCallers`, the cluster never changes."""
        return self

    def of_running_loop(self) -> Caller:
        """Return the caller for the running event loop."""
        forks.notice()
        loop = asyncio.get_running_loop()
        return self._by_loop.get(loop) or self._add(loop)

    def of_loop(self, loop: asyncio.AbstractEventLoop | None) -> Caller | None:
        """Return the caller for *loop*, if it has one. Any thread may ask."""
        return None if loop is None else self._by_loop.get(loop)

    async def close(self) -> None:
        """Close this loop's connections. Other loops close theirs when their calls have ended."""
        forks.notice()
        others = self._by_loop.copy()
        caller = others.pop(asyncio.get_running_loop(), None)
        _retire(others)
        if caller is not None:
            await caller.close()

    def _add(self, loop: asyncio.AbstractEventLoop) -> Caller:
        """Create the caller for *loop*, and forget those of stopped loops without connections."""
        open_connections.abandon_orphans()
        for other in self._by_loop.copy():
            if not other.is_running() and not open_connections.are_on(other):
                self._by_loop.pop(other, None)
        caller = self._by_loop[loop] = self._new_caller()
        return caller


class DefaultCallers:
    """The callers for the process's default cluster, which may change between two calls."""

    def __init__(self, options: ClientOptions) -> None:
        self._options = options
        self._latest: tuple[ClientSettings, Callers] | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        return DefaultCallers, (self._options,)

    def current(self) -> Callers:
        """Return the callers for the cluster that is the default now."""
        settings, latest = default_settings(), self._latest
        if latest is None or latest[0] is not settings:
            latest = self._latest = (settings, Callers(settings.overridden(self._options)))
        return latest[1]

    async def close(self) -> None:
        """Close the connections, as `Callers.close` does."""
        if self._latest is not None:
            await self._latest[1].close()


def _retire(callers: _ByLoop) -> None:
    """Let each loop close its connections. This can be called from any thread."""
    forks.notice()
    for loop, caller in callers.copy().items():
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(caller.retire, context=Context())


_all: weakref.WeakSet[Callers] = weakref.WeakSet()


@forks.in_child
def _forget_in_fork() -> None:
    for callers in _all:
        callers._by_loop.clear()
