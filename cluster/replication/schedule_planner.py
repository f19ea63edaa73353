"""On the leader, computes the next due times of each schedule and writes them to the log.

Due times (`moments` in the code) are written to the log in advance. So after a change of leader,
the next scheduled tasks start without waiting for the new leader to compute anything. The new
leader only rechecks the stored due times against its own time zone data, which may be newer.

After an outage there may be millions of missed due times. So that this work blocks neither the
event loop nor other schedules, the planner works in short steps and alternates between schedules.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Iterator
from functools import partial

from quorate.base.schedule_times import moments
from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.timing import Timing
from quorate.cluster.clock import MajorityClock
from quorate.cluster.replication.sequencer import Duty, Sequencer
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules
from quorate.cluster.state_machine.schedules.due_occurrences import CAUGHT_UP_MAX, ON_TIME_MS
from quorate.cluster.state_machine.schedules.queries import ListUnplanned, ListZoned, Unplanned
from quorate.cluster.state_machine.schedules.records import OCCURRENCES_MIN, Schedules

logger = logging.getLogger(__name__)

# Due times are computed this far in advance, or further if needed to get `OCCURRENCES_MIN` of them.
HORIZON_MS = 60_000
MOMENTS_MAX = 60  # The maximum number of future due times that are planned for a schedule.
# How many schedules the planner works on at a time, and how many plans one command may contain.
_SCHEDULES_MAX = 200
_STEP_SECONDS = 0.005  # How long the planner works at a time, and how long it then pauses.
# A step without other work rechecks this many schedules against this host's time zone data.
_RECHECKS_MAX = 10
_PLANNING = "planning schedules"

# Identifies the state of a schedule: its `number`, which changes with its timing, and the time up
# to which its due times have been processed.
_Version = tuple[int, int]
_Work = Iterator[Plan | None]  # Yields None after computing each due time, then the finished plan.


class SchedulePlanner:
    """Computes the due times of schedules. Runs only on the leader."""

    def __init__(
        self, machine: StateMachine, *, sequencer: Sequencer, clock: MajorityClock
    ) -> None:
        self._machine = machine
        self._sequencer = sequencer
        self._clock = clock
        self._loop = asyncio.get_running_loop()
        self._next_step: asyncio.TimerHandle | None = None
        self._failures = sequencer.failures
        self._working: dict[_Version, tuple[str, _Work]] = {}  # Each with the schedule's name.
        self._plans: dict[_Version, Plan] = {}  # Finished plans that are not proposed yet.
        # Schedules whose timing this host cannot compute. Each error is logged only once.
        self._failed: set[_Version] = set()
        # The last schedule that was rechecked against this host's time zone data. Empty before the
        # first, and None once all schedules have been rechecked.
        self._recheck_after: str | None = None

    def begin(self) -> None:
        """Start to plan, because this node has become the leader. Call `stop` first."""
        self._recheck_after = ""

    def poll(self) -> None:
        """On the leader, schedule a planning step if there is work to do. Called often."""
        if self._next_step is not None or self._sequencer.is_busy(Duty.SCHEDULES):
            return
        has_work = self._working or self._plans or self._machine.state.of(Schedules).unplanned
        if has_work or self._recheck_after is not None:
            self._next_step = self._loop.call_later(0, self._step)

    def stop(self) -> None:
        """Drop all work, after losing leadership or before the node stops."""
        if self._next_step is not None:
            self._next_step.cancel()
            self._next_step = None
        self._working.clear()
        self._plans.clear()
        self._failed.clear()
        self._recheck_after = None

    def _step(self) -> None:
        self._next_step = None
        self._failures.attempt(_PLANNING, self._work)

    def _work(self) -> None:
        # Start no new work while plans are in flight, because it would repeat them.
        if not self._sequencer.is_busy(Duty.SCHEDULES):
            self._begin_work()
        until = self._loop.time() + _STEP_SECONDS
        while self._working and self._loop.time() <= until:
            version, (name, work) = next(iter(self._working.items()))
            del self._working[version]
            advance = partial(self._advance, version, name, work, until)
            self._failures.attempt(f"planning the schedule {name}", advance)
        plans = tuple(self._plans.values())
        if plans and self._sequencer.decide(Duty.SCHEDULES, PlanSchedules(plans)):
            self._plans.clear()
        if self._working:
            self._next_step = self._loop.call_later(_STEP_SECONDS, self._step)

    def _begin_work(self) -> None:
        now_ms = self._clock.date_ms()
        for schedule in self._machine.answer(ListUnplanned(_SCHEDULES_MAX)):
            version = schedule.number, schedule.after_ms
            if not (version in self._working or version in self._plans or version in self._failed):
                self._working[version] = schedule.name, _plan(schedule, now_ms)
        if self._working or self._plans or self._recheck_after is None:
            return
        page = self._machine.answer(ListZoned(_RECHECKS_MAX, self._recheck_after))
        self._recheck_after = page.next
        for schedule in page.schedules:
            work = schedule.name, _recheck(schedule, now_ms)
            self._working[schedule.number, schedule.after_ms] = work

    def _advance(self, version: _Version, name: str, work: _Work, until: float) -> None:
        """Compute due times for one schedule, stopping early at the deadline *until*."""
        try:
            for plan in work:
                if plan is not None:
                    self._plans[version] = plan
                    return
                if self._loop.time() > until:
                    break
            else:
                return  # A recheck has found nothing to change.
        except ValueError as error:
            logger.error("this node cannot plan the schedule %s: %s", name, error)  # noqa: TRY400
            self._failed.add(version)
            return
        self._working[version] = name, work  # Move this schedule to the back of the queue.


def _plan(schedule: Unplanned, now_ms: int) -> _Work:
    """Compute the next due times. Keep only as many overdue ones as `catch_up` allows."""
    late_ms = now_ms - ON_TIME_MS - schedule.jitter_ms
    late_max = CAUGHT_UP_MAX[schedule.catch_up]
    due_times = deque(schedule.occurrences)
    missed = missed_until_ms = 0
    is_last_known = True
    newest_ms = due_times[-1] if due_times else schedule.after_ms
    late = _late_intervals(schedule.timing, newest_ms, late_ms)
    skipped = late[: -late_max - 1]  # The loop below computes the last `late_max + 1` again.
    if skipped:
        missed = len(due_times) + len(skipped)
        missed_until_ms = newest_ms = skipped[-1]
        due_times.clear()
    for moment_ms in moments(schedule.timing, after_ms=newest_ms):
        due_times.append(moment_ms)
        # If more than `late_max` are late, the oldest one is missed.
        if len(due_times) > late_max and due_times[late_max] <= late_ms:
            missed += 1
            missed_until_ms = due_times.popleft()
        if _is_enough(due_times, now_ms):
            is_last_known = False
            break
        yield None
    yield Plan(
        DEFAULT_NAMESPACE,
        schedule.name,
        schedule.number,
        schedule.after_ms,
        tuple(due_times),
        is_last_known,
        missed,
        missed_until_ms,
    )


def _late_intervals(timing: Timing, after_ms: int, until_ms: int) -> range:
    """The due times of a schedule with a constant interval between *after_ms* and *until_ms*.

    The result is a `range`, because building a list could take minutes.
    """
    if timing.every_ms is None or timing.counts_local_days:
        return range(0)
    if timing.ends_at_ms is not None:
        until_ms = min(until_ms, timing.ends_at_ms)
    first_ms = next(moments(timing, after_ms=after_ms), until_ms)
    return range(first_ms, until_ms, timing.every_ms)


def _recheck(schedule: Unplanned, now_ms: int) -> _Work:
    """Replan a schedule if its stored due times differ from those that this host computes."""
    for plan in _plan(schedule._replace(occurrences=()), now_ms):
        if plan is None:
            yield None
            continue
        stored = schedule.occurrences[: len(plan.occurrences)]
        if plan.occurrences[: len(stored)] != stored:
            yield plan


def _is_enough(due_times: deque[int], now_ms: int) -> bool:
    """Whether there are enough future due times: the minimum, and the horizon or the maximum."""
    if len(due_times) < OCCURRENCES_MIN or due_times[-OCCURRENCES_MIN] <= now_ms:
        return False
    is_full = len(due_times) >= MOMENTS_MAX and due_times[-MOMENTS_MAX] > now_ms
    return is_full or due_times[-1] > now_ms + HORIZON_MS
