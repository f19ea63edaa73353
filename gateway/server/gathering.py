"""Decides which submissions of different connections are committed together, and when.

Requests with the same access token join a group. This module does not inspect them: the HTTP code
and the WebSocket code each supply a function that commits a group and responds to its requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from contextvars import Context
from typing import Generic, TypeVar

from msgspec import Struct

from quorate.gateway.server.admission import STARTS_MAX

GROUP_BYTES_MAX = 128 << 10  # A larger group accepts no further request.
# A log entry costs the nodes as much as twenty submissions. So a group waits up to this long for
# more requests: while other groups are being committed, or if many callers just got a response.
GROWING_SECONDS = 0.005
CALLERS_MANY = 8  # After a group of this size, its callers are expected to send more requests.

T = TypeVar("T")


class Group(Struct, Generic[T], eq=False):
    """The requests with one token that are committed together."""

    token: Hashable
    respond: Callable[[Group[T]], Awaitable[None]]  # It must first `close` the group.
    started: float
    requests: list[T]
    size: int = 0
    timer: asyncio.TimerHandle | None = None
    has_task: bool = False


class Gathering(Generic[T]):
    """The groups of one node, for one protocol."""

    def __init__(self) -> None:
        self.running: dict[Group[T], asyncio.Task[None]] = {}
        self._loop = asyncio.get_running_loop()
        self._growing: dict[Hashable, Group[T]] = {}  # By token.
        self._closed: set[Group[T]] = set()  # The groups that are being committed.
        self._expected = 0  # How many more requests the callers of the last group may send.
        self._expected_until = 0.0

    def add(
        self, request: T, token: Hashable, size: int, respond: Callable[[Group[T]], Awaitable[None]]
    ) -> Group[T]:
        """Add a request of *size* bytes to the group of *token*. A lone caller never waits."""
        group = self._growing.get(token)
        if group is None:
            group = self._growing[token] = Group(token, respond, self._loop.time(), requests=[])
            if group.started > self._expected_until:
                self._expected = 0
        group.requests.append(request)
        group.size += size
        self._expected -= 1
        # A full group starts at once, and so does one with nothing to wait for. Others get a timer.
        if len(group.requests) >= STARTS_MAX or group.size > GROUP_BYTES_MAX:
            self.start(self._growing.pop(token))
        elif self._expected <= 0 and not self._closed:
            self.start(group)
        elif group.timer is None and not group.has_task:
            group.timer = self._loop.call_later(GROWING_SECONDS, self.start, group)
        return group

    def start(self, group: Group[T]) -> None:
        """End the wait of *group*. Requests still join it until it is closed."""
        if not group.has_task:
            group.has_task = True
            # The task serves many requests, so it must not inherit the context of one.
            self.running[group] = asyncio.Task(
                self._run(group), loop=self._loop, name="group", context=Context()
            )
        if group.timer is not None:
            group.timer.cancel()
            group.timer = None

    def close(self, group: Group[T]) -> None:
        """Let no further request join *group*."""
        if self._growing.get(group.token) is group:
            del self._growing[group.token]
        self._closed.add(group)

    async def wait_idle(self) -> None:
        """Wait until all requests are answered."""
        self._start_all()
        await asyncio.gather(*self.running.values())

    async def abandon(self) -> None:
        """Stop waiting for commits, because all callers have gone."""
        self._start_all()
        for task in self.running.values():
            task.cancel()
        await asyncio.gather(*self.running.values(), return_exceptions=True)

    def _start_all(self) -> None:
        for group in self._growing.values():
            self.start(group)

    async def _run(self, group: Group[T]) -> None:
        try:
            await group.respond(group)
        finally:
            del self.running[group]
            self._closed.discard(group)
        self._expected = len(group.requests) if len(group.requests) >= CALLERS_MANY else 0
        self._expected_until = self._loop.time() + GROWING_SECONDS
        if self._growing and not self._expected and not self._closed:
            self._start_all()
