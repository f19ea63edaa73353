"""Turns asyncio's timeouts around steps into sleeps, so that they last, and replay in order.

Most timeouts never fire. So a sleep is saved only when its time has come, or the run ends before.
"""

from __future__ import annotations

from collections import Counter
from typing import cast

from quorate.cluster.state_machine.step_values import TIMER_PREFIX
from quorate.node.worker.retry import SECONDS_MAX
from quorate.node.worker.steps.activity import Activity, Task, Timer
from quorate.node.worker.steps.kinds import Single, Until, Wait
from quorate.node.worker.steps.order import Order
from quorate.node.worker.steps.waiters import Waiter
from quorate.node.worker.steps.workflow import Workflow

FIRED_MAX = 1_000  # A loop that polls with a timeout must not use up the task's steps.
_ANCHOR_CHARACTERS_MAX = 200

SLEEP_WARNING = (
    "a branch is in asyncio.sleep while another waits for a step. A replay may order them"
    " differently, and a suspension ends that branch's sleep: use context.sleep"
)
_FULL_WARNING = (
    f"{FIRED_MAX:,} asyncio timeouts have fired. Further ones are not saved, and do not fire while"
    " the task is blocked: use context.first with context.sleep, or context.restart"
)


class Timeout(Wait):
    """The wait of a timer for its sleep."""

    def __init__(self, step: Single, timer: Timer) -> None:
        super().__init__(step)
        self.sleep = step
        self.timer = timer


class Timeouts:
    """The timers of one run."""

    def __init__(self, workflow: Workflow, activity: Activity, order: Order) -> None:
        self._workflow = workflow
        self._replay = workflow.replay
        self._activity = activity
        self._order = order
        self._by_timer: dict[Timer, Timeout] = {}
        self._uses: Counter[str] = Counter()
        self._fired = 0

    @property
    def is_any_due(self) -> bool:
        """Whether a timer waits only for the cluster to end its sleep."""
        return any(timer.is_due for timer in self._by_timer)

    def name_new(self) -> None:
        """Give each new timeout a sleep. Its name must not depend on the order of the branches.

        So it is that of the first new wait of the timer's asyncio task and its descendants, or else
        that of the step that the handler got last.
        """
        timers = self._activity.timers
        new = [each for each in timers if not each.is_sleep and each not in self._by_timer]
        if not new or self._fired >= FIRED_MAX:
            return
        anchors: dict[Task | None, str] = {}
        for wait in sorted(self._order.fresh, key=lambda each: each.rank):
            task = cast("Task", wait.owner) if isinstance(wait, Waiter) else None
            while task is not None and task not in anchors:
                anchors[task], task = wait.rank[0], self._activity.tasks.get(task)
        for timer in new:
            anchor = anchors.get(timer.task, self._replay.latest).replace("#", " ")[
                :_ANCHOR_CHARACTERS_MAX
            ]
            self._uses[anchor] += 1
            step = Single(self._workflow, f"{TIMER_PREFIX}{anchor}#{self._uses[anchor]}", "sleep")
            self._replay.matching.add(step)
            timeout = self._by_timer[timer] = Timeout(step, timer)
            self._order.timeouts[timeout] = None
            self._order.fresh.append(timeout)

    def defers(self, timer: Timer) -> bool:
        """Whether a timer whose time has come must wait until its sleep is saved."""
        if timer in self._by_timer:
            return bool(self._replay.waits) or not self._replay.is_cancelling
        if self._replay.waits and (timer.is_sleep or self._fired >= FIRED_MAX):
            self._replay.backlog.warn(SLEEP_WARNING if timer.is_sleep else _FULL_WARNING)
            return False
        return bool(self._replay.waits)

    def save_due(self) -> None:
        """Queue the sleeps of the timers whose time has come."""
        for timer, timeout in self._by_timer.items():
            if timer.is_due:
                self._save(timeout.sleep, 0)

    def save_all(self, now: float) -> None:
        """Queue the sleeps of all timers, because the run ends."""
        for timer in self._activity.timers:
            if (timeout := self._by_timer.get(timer)) is not None:
                self._save(timeout.sleep, min(max(timer.when - now, 0), SECONDS_MAX))
            else:
                self._replay.backlog.warn(SLEEP_WARNING if timer.is_sleep else _FULL_WARNING)

    def until(self) -> Until:
        """The sleeps that must wake the task."""
        return [[each.sleep.name] for each in self._by_timer.values()]

    def end(self, timeout: Timeout) -> None:
        """Fire a timer whose sleep has ended. If the sleep was cancelled, it gets a new one."""
        self.forget(timeout.timer)
        if timeout.sleep.error is None:
            self._fired += 1
            self._replay.has_shown_failure = True
            timeout.timer.fire()

    def forget(self, timer: Timer) -> None:
        """Cancel the sleep of *timer*, if it has one."""
        if (timeout := self._by_timer.pop(timer, None)) is not None:
            del self._order.timeouts[timeout]
            if timeout.sleep.is_started or timeout.sleep.name in self._replay.saved:
                self._replay.cancel(timeout.sleep)

    def _save(self, step: Single, seconds: float) -> None:
        if not step.is_started and step.name not in self._replay.saved:
            step.is_started = True
            self._replay.backlog.add(step, {"sleep": round(seconds, 3)})
