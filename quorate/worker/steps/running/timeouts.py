"""Turns asyncio's timeouts around steps into sleeps, so that they last, and replay in order.

A replay has other timing. If the clock decided, one run could take the path for `TimeoutError`, and
the next get the step's result. So a timeout around a step fires only when a saved sleep has ended,
whose position decides alike in each run. Most timeouts never fire, so that sleep is saved late:

    name_new    The timer gets a sleep, which has a name but is not saved.
    defers      The timer's time has come, and it is held back.
    save_due    The sleep of such a timer is saved, with no time left.
    save_all    The run is about to be suspended. The sleep is saved with the time that is left.
    end         It is the turn of the sleep's end, and the timer fires.
    forget      The timer has gone, at any of these stages. A saved sleep is cancelled.

`asyncio.sleep` gets no saved sleep, and neither do timeouts beyond the limits below. Both warn.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from typing import cast

from quorate.base.values.step_values import STEPS_MAX, TIMER_PREFIX
from quorate.worker.retry import SECONDS_MAX
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.core.wait_order import Order
from quorate.worker.steps.interpreter.activity import Activity, Task, Timer
from quorate.worker.steps.kinds import Note, Single, Until, Wait
from quorate.worker.steps.running.waiters import Waiter

FIRED_MAX = 1_000  # A loop that polls with a timeout must not use up the task's steps.
_STEPS_MAX = STEPS_MAX // 2  # Neither must a timeout around each step.
_ANCHOR_CHARACTERS_MAX = 200

_TIMER_WARNING = (
    "a branch is in asyncio.sleep, or in a timeout without a step, while another waits for a step."
    " A replay may order them differently, and that time does not pass while the task is blocked:"
    " use context.sleep"
)
_FULL_WARNING = (
    f"after {FIRED_MAX:,} asyncio timeouts or {_STEPS_MAX:,} steps, further timeouts do not fire"
    " while the task is blocked: use context.first with context.sleep, or context.restart"
)


class Timeout(Wait):
    """The wait of a timer for its sleep."""

    def __init__(self, step: Single, timer: Timer) -> None:
        super().__init__(step)
        self.sleep = step
        self.timer = timer


class Timeouts:
    """The timers of one run."""

    def __init__(self, replay: Replay, activity: Activity, order: Order) -> None:
        self._replay = replay
        self.activity = activity
        self._order = order
        self._by_timer: dict[Timer, Timeout] = {}  # The timers that have a sleep.
        self._due: dict[Timer, None] = {}  # Those that are held back, with or without a sleep.
        self._saved: dict[Timeout, None] = {}  # The sleeps that are saved or queued, in order.
        self._uses: Counter[str] = Counter()  # How many sleeps are named after each anchor.
        self._fired = 0

    @property
    def needs_cluster(self) -> bool:
        """Whether the end of a sleep must reach this run, which cannot be suspended for it."""
        return bool(self._due or (self._saved and self._replay.running)) and self._may_save()

    def name_new(self) -> None:
        """Give each new timeout a sleep. Its name must not depend on the order of the branches.

        So the sleep is named after an *anchor*: the first new wait of the timer's asyncio task and
        its descendants, or else the step whose outcome the handler got last.
        """
        new = self.activity.new_timeouts
        if not new or self._fired >= FIRED_MAX:
            return
        self.activity.new_timeouts = {}
        anchors = self._anchors(self._order.fresh)
        for timer in new:
            self._add_sleep(timer, anchors.get(timer.task, self._replay.latest))

    def defers(self, timer: Timer) -> bool:
        """Hold back a due timer if it must wait for its saved sleep. Returns whether it is held."""
        replay = self._replay
        if timer in self._by_timer:
            if not replay.waits and replay.phases.cancellation == "cancelling":
                return False
        elif not replay.waits:  # It races against no step.
            return False
        elif timer.is_sleep or self._fired >= FIRED_MAX:  # It will get no sleep.
            replay.backlog.warn(_TIMER_WARNING if timer.is_sleep else _FULL_WARNING)
            return False
        self._due[timer] = None
        return True

    def save_due(self) -> None:
        """Queue the sleeps of the timers whose time has come."""
        if not self._may_save():
            return
        for timer in list(self._due):
            if (timeout := self._by_timer.get(timer)) is not None:
                self._save(timeout, 0)

    def save_all(self, now: float) -> Until:
        """Queue the sleeps of the timeouts around steps. Returns those that must wake the task."""
        replay = self._replay
        is_working = replay.phases.lease == "working"
        if not (self.activity.timers and is_working and self._order.may_time_out):
            return []
        waiting = self._anchors(replay.waits)
        for timer in self.activity.timers:
            timeout = self._by_timer.get(timer)
            if timer.is_sleep or timer.task not in waiting:
                replay.backlog.warn(_TIMER_WARNING)
            elif timeout and len(replay.saved) + len(replay.backlog.steps) < _STEPS_MAX:
                self._save(timeout, min(max(timer.when - now, 0), SECONDS_MAX))
            elif timeout not in self._saved:
                replay.backlog.warn(_FULL_WARNING)
        return [[saved.sleep.name] for saved in self._saved]

    def end(self, timeout: Timeout) -> None:
        """Fire a timer whose sleep has ended. If the sleep was cancelled, it gets a new one."""
        self.forget(timeout.timer)
        if timeout.sleep.error is None:
            self._fired += 1
            self._replay.has_shown_failure = True  # Further steps may react to the `TimeoutError`.
            self._replay.record.failures += 1
            timeout.timer.fire()
        else:
            self.activity.new_timeouts[timeout.timer] = None

    def forget(self, timer: Timer) -> None:
        """Cancel the sleep of *timer*, if it has one."""
        self._due.pop(timer, None)
        if (timeout := self._by_timer.pop(timer, None)) is not None:
            del self._order.timeouts[timeout]
            if timeout in self._saved:
                del self._saved[timeout]
                self._replay.cancel(timeout.sleep)

    def _add_sleep(self, timer: Timer, anchor: str) -> None:
        anchor = anchor.removeprefix(TIMER_PREFIX).replace("#", " ")[:_ANCHOR_CHARACTERS_MAX]
        self._uses[anchor] += 1
        step = Note(f"{TIMER_PREFIX}{anchor}#{self._uses[anchor]}", "sleep")
        self._replay.matching.add(step)
        timeout = self._by_timer[timer] = Timeout(step, timer)
        self._order.timeouts[timeout] = None
        self._order.fresh.append(timeout)
        if step.name in self._replay.saved:  # An earlier run has saved it.
            self._saved[timeout] = None
        if timer.is_due:
            self._due[timer] = None

    def _may_save(self) -> bool:
        """A run that may be on the wrong path of a patch must leave nothing behind."""
        # 1. A run on the wrong path saves the sleep of a timeout, and is then refused.
        # 2. No run on the right path comes to that sleep, so it would look like a missing step.
        if not self._order.timeouts or self._replay.matching.holds_back(math.inf):
            return False
        return not (self._replay.rules.keeps_one_path and self._replay.patches.conflict())

    def _save(self, timeout: Timeout, seconds: float) -> None:
        if timeout not in self._saved:
            self._saved[timeout] = None
            timeout.sleep.is_started = True
            self._replay.backlog.add(timeout.sleep, {"sleep": round(seconds, 3)})

    def _anchors(self, waits: Iterable[Wait]) -> dict[Task | None, str]:
        """For each asyncio task, the name of the first of *waits* in it or in its descendants."""
        anchors: dict[Task | None, str] = {}
        for wait in sorted(waits, key=lambda wait: wait.rank):
            task = cast("Task", wait.owner) if isinstance(wait, Waiter) else None
            while task is not None and task not in anchors:
                anchors[task], _number = wait.rank
                task = self.activity.tasks.get(task)
        return anchors
