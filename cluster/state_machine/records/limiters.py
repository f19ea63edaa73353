"""Limiters, which enforce concurrency and rate limits by holding back pending tasks.

A limiter is a counting semaphore combined with a rate limit. Each running task uses some of the
limiter's *units*. The limiter is *open* for a task if enough units are free, the
rate limit allows another task to start, and the limiter is not paused.

A `Waiter` is a group of pending tasks that need the same limiters. While one of these limiters is
closed, the scheduler skips the whole group.

A limiter keeps the waiters that it blocks in *lines*: one for each queue that is shared fairly,
and one for all other queues. See `flow_control/lines.py`.

A *function*, which is a step of a workflow, can have limits too. Waiting functions are not waiters.
They form a separate line, where each gets a *turn*: a time to ask again
(`workflows/steps/step_limits.py`).
"""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.queues import Queue

# Rate limits measure time in steps much shorter than 1 ms, so that intervals can be integers.
_STEPS_PER_MS = 1 << 20
_STEPS_MAX: Final = (1 << 64) - 1  # The most that a snapshot can hold, about 550 years.
# Rebuilding the line of functions costs a replay for each. So 1/_GAP_PARTS of it may stay unused.
_GAP_PARTS: Final = 4
# The delay between a function's admission and its call varies. So for functions, a rate's period is
# longer by this margin, but by a tenth at most. A late call then does not count in the next period.
_MARGIN_MS: Final = 500

# Identifies a limiter by scope ("limit", "queue", "tenant" or "missing"), name and tenant. The
# tenant is "" if all tenants share the limiter. Limiters whose timers are due at the same time are
# sorted by this key.
LimiterKey = tuple[str, str, str]

by_line_key: Final = attrgetter("line_key")


class Waiter:
    """A group of pending tasks that are subject to the same limits and need equally many units."""

    __slots__ = ("closed_limiters", "limiters", "line_key", "line_queue")

    def __init__(self) -> None:
        # Pairs of a limiter and the number of its units that one task needs.
        self.limiters: tuple[tuple[Limiter, int], ...] = ()
        self.closed_limiters = 0
        self.line_key: int | None = None  # The sort key of the next task, if that orders its line.
        self.line_queue: Queue | None = None  # Its queue, if that has a line of its own.

    def refresh(self) -> None:
        """Show the tasks to the scheduler if all limiters are open; otherwise hide them."""

    def next_line_key(self) -> int | None:
        """The sort key of the next task; None if more than that decides when it starts."""
        return None

    def next_line_queue(self) -> Queue | None:
        """The queue, if its turn or that of a tenant decides when the next task starts."""
        return None

    def keep_in_line(self) -> None:
        """Update the place in the lines, after the next task or `closed_limiters` has changed."""
        line_key = self.next_line_key() if self.closed_limiters else None
        queue = self.next_line_queue() if self.closed_limiters else None
        if line_key is None and queue is not None and queue.tenants is None:
            queue = None  # Neither sort keys nor tenants put it in order.
        if line_key != self.line_key or queue is not self.line_queue:
            self.line_up(line_key, queue)

    def attach(self, limiters: tuple[tuple[Limiter, int], ...], now_ms: int) -> None:
        """Replace the limiters that the tasks wait for. Call `refresh` afterwards."""
        for limiter, _ in self.limiters:
            limiter.remove(self)
        self.limiters = limiters
        self.closed_limiters = 0
        for limiter, units in limiters:
            is_closed = not limiter.admits(units, now_ms)
            limiter.add(self, units, is_closed=is_closed)
            self.closed_limiters += is_closed

    def line_up(self, line_key: int | None, queue: Queue | None) -> None:
        """Move to another place in the lines of the limiters, or leave them with None."""
        for limiter, _ in self.limiters:
            limiter.unlist(self)
        self.line_key, self.line_queue = line_key, queue
        for limiter, _ in self.limiters:
            limiter.enlist(self)


class Limiter:
    """Enforces one limit, for all tenants together or for one tenant."""

    __slots__ = (
        "_function_interval",
        "_interval",
        "_slack",
        "blocked_waiters",
        "concurrency",
        "free_from",
        "key",
        "largest",
        "last_sort_key",
        "line_gaps",
        "line_until",
        "paused_until_ms",
        "rate",
        "siblings",
        "sorted_lines",
        "tenant",
        "tenant_lines",
        "timer",
        "unsorted",
        "used",
        "waiters",
    )

    def __init__(
        self,
        key: LimiterKey,
        concurrency: int | None,
        rate: Rate | None,
        siblings: dict[str | None, Limiter] | None = None,
        tenant: str | None = None,
    ) -> None:
        self.key = key
        # For a per-tenant limit, `siblings` maps each tenant to its limiter, and `tenant` is the
        # tenant that this limiter belongs to.
        self.siblings = siblings
        self.tenant = tenant
        self.used = 0  # The units that running tasks use.
        # The theoretical arrival time of the generic cell rate algorithm (GCRA), in steps.
        self.free_from = 0
        self.line_until = 0  # When the functions that wait have had their turns, in steps.
        self.line_gaps = 0  # How much of that time belongs to functions that no longer wait.
        # For each waiter: how many units one task needs, and whether the limiter is closed for it.
        self.waiters: dict[Waiter, tuple[int, bool]] = {}
        # The blocked waiters that need one unit and have a `line_key` or a `line_queue`.
        self.sorted_lines: dict[Queue | None, Ordered[Waiter]] = {}
        self.tenant_lines: dict[Queue, dict[Waiter, None]] = {}
        self.unsorted: dict[Waiter, None] = {}  # All other waiters.
        self.blocked_waiters = 0  # The number of waiters for which this limiter is closed.
        # The most units that a waiting task has ever needed. It differs between nodes.
        self.largest = 1
        # The sort key of the task that started last: see `savings.py`.
        self.last_sort_key: int | None = None
        self.paused_until_ms: int | None = None  # Wall time. `pauses.py` sets and clears it.
        self.timer: tuple[int, LimiterKey] | None = None  # When the rate lets the limiter reopen.
        # In steps: the time that one unit of a task or a function takes, and the room for a burst.
        self._interval = self._function_interval = self._slack = 0
        self.set(concurrency, rate)

    @property
    def is_kept(self) -> bool:
        """Whether this limiter is stored rather than temporary.

        A tenant's limiter is stored only while it has running tasks, waiting tasks or a timer.
        """
        return self.siblings is None or self.siblings.get(self.tenant) is self

    def set(self, concurrency: int | None, rate: Rate | None) -> None:
        """Set the limits. Call `update` afterwards."""
        self.concurrency = concurrency
        self.rate = rate
        # If *rate* is None, keep the old interval. When a new limiter replaces this one, its
        # `remember` method reads that interval.
        if rate is not None:
            # Round up, so that the rate is never exceeded.
            self._interval = -(-rate.period_ms * _STEPS_PER_MS // rate.count)
            self._slack = self._interval * (rate.burst - 1)
            longer_ms = rate.period_ms + min(_MARGIN_MS, rate.period_ms // 10)
            self._function_interval = -(-longer_ms * _STEPS_PER_MS // rate.count)

    def remember(self, former: Limiter, now_ms: int) -> None:
        """Copy the rate state from the limiter *former*, scaled to this limiter's rate."""
        now = now_ms * _STEPS_PER_MS
        if self.rate is not None and former.free_from > now:
            backlog = (former.free_from - now) * self._interval
            self.free_from = min(now - -backlog // former._interval, _STEPS_MAX)  # Rounded up.

    def admits(self, units: int, now_ms: int) -> bool:
        """Whether a task that needs *units* units may start now."""
        if self.paused_until_ms is not None:
            return False
        return self.has_capacity(units) and (self.rate is None or self.opens_ms() <= now_ms)

    def admits_early(self, units: int, now_ms: int, early_ms: int) -> bool:
        """Like `admits`, but borrow the starts of the next *early_ms*, up to one period's worth."""
        if self.rate is not None:
            backlog = self.free_from - now_ms * _STEPS_PER_MS
            if backlog <= (self.rate.count - units) * self._interval:
                return self.admits(units, now_ms + early_ms)
        return self.admits(units, now_ms)

    def admitted(self, count: int, units: int, taken: int, now_ms: int) -> int:
        """How many of *count* tasks of *units* units could start, if *taken* more were in use."""
        if self.paused_until_ms is not None:
            return 0
        if self.concurrency is not None:
            count = min(count, (self.concurrency - self.used - taken) // units)
        if self.rate is not None:
            backlog = max(0, self.free_from - now_ms * _STEPS_PER_MS) + taken * self._interval
            count = min(count, (self._slack - backlog) // (units * self._interval) + 1)
        return max(0, count)

    def has_capacity(self, units: int) -> bool:
        """Whether at least *units* units of the concurrency limit are free."""
        return self.concurrency is None or self.used + units <= self.concurrency

    def opens_ms(self) -> int:
        """The earliest cluster time at which the rate limit lets another task start."""
        return 0 if self.rate is None else -(-(self.free_from - self._slack) // _STEPS_PER_MS)

    def reopens_ms(self, units: int, now_ms: int) -> int:
        """What `opens_ms` would return if a task that needs *units* units started now."""
        free_from = max(self.free_from, now_ms * _STEPS_PER_MS) + units * self._interval
        return 0 if self.rate is None else -(-(free_from - self._slack) // _STEPS_PER_MS)

    def idle_from_ms(self) -> int:
        """The cluster time at which earlier task starts stop counting against the rate limit."""
        return 0 if self.rate is None else -(-self.free_from // _STEPS_PER_MS)

    def take(self, units: int, now_ms: int) -> bool:
        """Count a task that starts. Call `update` afterwards if this returns True."""
        self.used += units
        if self.rate is not None:
            self._spend(units * self._interval, now_ms)
            return True
        # It may have to close for a waiter. Without waiters, the caller must still `settle` it,
        # which stores a tenant's limiter. `give` does the same, so that it is discarded again.
        return not self.waiters or not self.has_capacity(self.largest)

    def charge(self, units: int, start_ms: int) -> None:
        """Count a function's start against the rate, if there is one. Call `update` afterwards."""
        if self.rate is not None:
            self._spend(units * self._function_interval, start_ms)

    def _spend(self, steps: int, start_ms: int) -> None:
        free_from = max(self.free_from, start_ms * _STEPS_PER_MS) + steps
        self.free_from = free_from if free_from < _STEPS_MAX else _STEPS_MAX  # noqa: FURB136

    def duration_ms(self, units: int) -> int:
        """How long the rate needs to recover from the start of a function with *units* units."""
        return 0 if self.rate is None else units * self._function_interval // _STEPS_PER_MS

    def line_ms(self) -> int:
        """The cluster time until which functions have turns: see `step_limits.py`."""
        return -(-self.line_until // _STEPS_PER_MS)

    def line_up(self, units: int, earliest_ms: int) -> int:
        """Give a function the next turn, and return its time."""
        turn_ms = max(earliest_ms, self.line_ms())
        if self.rate is not None:
            if self.line_until <= earliest_ms * _STEPS_PER_MS:
                self.line_until, self.line_gaps = earliest_ms * _STEPS_PER_MS, 0
            self.line_until = min(self.line_until + units * self._function_interval, _STEPS_MAX)
        return turn_ms

    def leave_line(self, units: int, now_ms: int) -> None:
        """Count a function's turn that will not be used. A line with too many gaps is reset."""
        self.line_gaps += units * self._function_interval
        if self.line_gaps * _GAP_PARTS >= self.line_until - now_ms * _STEPS_PER_MS:
            self.line_until = 0

    def give(self, units: int) -> bool:
        """Count a task whose lease has ended. Call `update` afterwards if this returns True."""
        self.used -= units
        return self.blocked_waiters > 0 or not self.waiters

    def add(self, waiter: Waiter, units: int, *, is_closed: bool) -> None:
        """Add a waiter whose tasks need *units* units each."""
        self.waiters[waiter] = (units, is_closed)
        self.largest = max(self.largest, units)
        self.blocked_waiters += is_closed
        self.enlist(waiter)

    def remove(self, waiter: Waiter) -> None:
        """Remove a waiter."""
        self.unlist(waiter)
        self.blocked_waiters -= self.waiters.pop(waiter)[1]

    def enlist(self, waiter: Waiter) -> None:
        """Put a waiter into a line, or into `unsorted`."""
        units, is_closed = self.waiters[waiter]
        is_in_line = is_closed and units == 1
        if is_in_line and waiter.line_key is not None:
            line = self.sorted_lines.get(waiter.line_queue)
            if line is None:
                line = self.sorted_lines[waiter.line_queue] = Ordered(by_line_key)
            line.add(waiter)
        elif is_in_line and waiter.line_queue is not None:
            self.tenant_lines.setdefault(waiter.line_queue, {})[waiter] = None
        else:
            self.unsorted[waiter] = None

    def unlist(self, waiter: Waiter) -> None:
        """Undo `enlist`."""
        queue = waiter.line_queue
        if waiter in self.unsorted:
            del self.unsorted[waiter]
        elif queue is None or waiter.line_key is not None:
            self.sorted_lines[queue].remove(waiter)
            if self.sorted_lines[queue].first is None:
                del self.sorted_lines[queue]
        elif len(self.tenant_lines[queue]) == 1:
            del self.tenant_lines[queue]
        else:
            del self.tenant_lines[queue][waiter]

    def update(self, waiters: Iterable[Waiter], now_ms: int) -> list[Waiter]:
        """Open or close the limiter for each of *waiters*. Return those that may start now."""
        opened: list[Waiter] = []
        for waiter in list(waiters):
            units, was_closed = self.waiters[waiter]
            is_closed = not self.admits(units, now_ms)
            if is_closed is was_closed:
                continue
            self.waiters[waiter] = (units, is_closed)
            change = -1 if was_closed else 1
            self.blocked_waiters += change
            waiter.closed_limiters += change
            if waiter.closed_limiters == 0:
                opened.append(waiter)
            if waiter.closed_limiters == (0 if was_closed else 1):  # Just unblocked, or blocked.
                waiter.refresh()
            else:  # Another limiter blocks it. Only its place in this limiter's lines changes.
                waiter.line_up(waiter.line_key, waiter.line_queue)
        return opened
