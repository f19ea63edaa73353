"""The times of debounced submissions, converted from this host's clock to the cluster's.

Before a submission is first sent, the client asks the cluster for its time. The submission gets a
time between its call and that answer. So it is newer than all that were acknowledged before the
call. All attempts have the same time, so one that is delayed anywhere replaces no newer data.

A time that the caller or another process has chosen is sent as it is. So a new submission already
has this process's best estimate, in case another process relays it from an outbox.
"""

from __future__ import annotations

import threading
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any

from quorate.base.system.clocks import uptime_seconds
from quorate.protocol.wire.ids import Sequence, wall_us
from quorate.protocol.wire.timestamps import format_us
from quorate.runtime import forks

FIELD = "debounce_at"
REMEMBERED_MAX = 50_000  # How many times of this process can still be converted.
DRIFT = 0.000_1  # The fraction by which two monotonic clocks may differ in speed.
PRECISE_US = 50_000  # If the cluster's time is known less exactly, the client asks once more.
SET_BACK_US = 1_000_000  # A cluster's clock that is further behind the last time was set back.

Body = Mapping[str, Any]
ReadTime = Callable[[], Awaitable[int]]  # In Unix microseconds.


@dataclass(slots=True)
class Change:
    """When a submission was made."""

    uptime_us: int
    cluster_us: int | None = None  # Set once.


def new_time() -> str:
    """An estimate of the cluster's time, for a new submission. `converted` recognizes it."""
    forks.notice()
    with _clock.lock:
        change = Change(_uptime_us())
        text = format_us(_clock.estimate_us(change))
        changes[text] = change
        _clock.unconverted.append(change)
        if len(changes) > REMEMBERED_MAX:
            changes.popitem(last=False)
    return text


async def converted(name: str, body: Body, read_time: ReadTime) -> Body:
    """The *body* of the call `submit` or `submit_batch`, with the cluster's times for our own."""
    tasks = [body] if name == "submit" else body.get("tasks")
    if not isinstance(tasks, list):
        return body
    found = [_change_of(task) for task in tasks]
    if any(change and change.cluster_us is None for change in found):
        await _clock.convert(read_time)
    tasks = [_with_time(task, change) for task, change in zip(tasks, found, strict=True)]
    return tasks[0] if name == "submit" else {**body, "tasks": tasks}


def forget_offset() -> None:
    """For tests, whose clusters have clocks of their own."""
    with _clock.lock:
        _clock.offset_us = None


def _change_of(task: object) -> Change | None:
    text = task.get(FIELD) if isinstance(task, dict) else None
    return changes.get(text) if isinstance(text, str) else None


def _with_time(task: Body, change: Change | None) -> Body:
    if change is None or change.cluster_us is None:
        return task
    return {**task, FIELD: format_us(change.cluster_us)}


def _uptime_us() -> int:
    return round(uptime_seconds() * 1e6)


class _ClusterClock:
    """What this process knows of the cluster's clock."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.unconverted: deque[Change] = deque(maxlen=REMEMBERED_MAX)  # The oldest first.
        self.offset_us: int | None = None  # An upper bound of the cluster's time minus uptime.
        self._read_us = 0  # The uptime at the last reading.
        self._last_us = 0  # The newest converted time.
        self.estimates = Sequence()

    def estimate_us(self, change: Change) -> int:
        """A time that differs from earlier ones. Before any reading, it is this host's."""
        if self.offset_us is None:
            return self.estimates.next_moment(wall_us())
        return self.estimates.next_moment(change.uptime_us + self.offset_us)

    async def convert(self, read_time: ReadTime) -> None:
        """Convert all times so far, in their order, so that concurrent calls keep that order."""
        began_us = _uptime_us()
        if not await self._measure(read_time):  # It may have had to connect, or wait for a leader.
            await self._measure(read_time)
        with self.lock:
            assert self.offset_us is not None
            if self._last_us > _uptime_us() + self.offset_us + SET_BACK_US:
                self._last_us = 0
            while self.unconverted and self.unconverted[0].uptime_us <= began_us:
                change = self.unconverted.popleft()
                self._last_us = max(change.uptime_us + self.offset_us, self._last_us + 1)
                change.cluster_us = self._last_us

    async def _measure(self, read_time: ReadTime) -> bool:
        """Update the offset. Return False if another reading may improve it much."""
        asked_us = _uptime_us()
        cluster_us = await read_time()
        with self.lock:
            now_us, known_us = _uptime_us(), self.offset_us
            lowest_us, highest_us = cluster_us - now_us, cluster_us - asked_us
            if known_us is not None:
                known_us += round((now_us - self._read_us) * DRIFT)
            self._read_us = now_us
            if known_us is None or known_us < lowest_us:
                self.offset_us = highest_us
                return False
            self.offset_us = min(known_us, highest_us)
            return self.offset_us - lowest_us <= PRECISE_US


@forks.in_child
def _renew_locks() -> None:
    _clock.lock, _clock.estimates = threading.Lock(), Sequence()


changes: OrderedDict[str, Change] = OrderedDict()  # By the results of `new_time`, the oldest first.
_clock = _ClusterClock()
