"""Planted bugs in the handling of clocks."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.clock import MajorityClock
from quorate.cluster.raft.peer_clock import Measured
from quorate.cluster.stopwatch import Stopwatch

_WRONG_CLOCKS = "wrong-clocks"
_CORRECTED = "corrected-clocks"
_IN_STEPS = "stepped-clocks"


@planted(
    "leaders-own-clock",
    removes="one node's wrong clock does not change the cluster's wall time",
    profile=_WRONG_CLOCKS,
)
def _leaders_own_clock(stack: ExitStack) -> None:
    replace(stack, MajorityClock, "now_ms", lambda _original: lambda self: self._wall_ms())


@planted(
    "outages-not-counted",
    removes="a task's delay keeps running while there is no leader",
    profile=_WRONG_CLOCKS,
)
def _outages_not_counted(stack: ExitStack) -> None:
    replace(stack, MajorityClock, "follow", constant((False, None)))
    _outages_counted_late(stack)


@planted(
    "outages-counted-late",
    removes="a new leader counts the time without a leader before it accepts a task",
)
def _outages_counted_late(stack: ExitStack) -> None:
    replace(stack, MajorityClock, "may_be_behind", constant(False))


@planted(
    "dates-not-corrected",
    removes="the cluster's date follows the clocks of a majority of the nodes",
    profile=_CORRECTED,
)
def _dates_not_corrected(stack: ExitStack) -> None:
    replace(stack, MajorityClock, "_move_calendar", constant(None))


@planted(
    "corrections-are-time",
    removes="a running leader does not take a jump of the clocks for elapsed time",
    profile=_CORRECTED,
)
def _corrections_are_time(stack: ExitStack) -> None:
    def elapsed_ms(self: MajorityClock, jump_ms: int) -> int:
        return jump_ms - self._undone_ms(jump_ms)

    replace(stack, MajorityClock, "_elapsed_ms", lambda _original: elapsed_ms)


@planted(
    "time-not-handed-over",
    removes="a new leader continues from the time that the running nodes have measured",
    profile=_CORRECTED,
)
def _time_not_handed_over(stack: ExitStack) -> None:
    def resume(self: MajorityClock) -> None:
        self.stopwatch.set(Measured(self._machine.wall_time_ms, 0), is_complete=False)

    replace(stack, MajorityClock, "_resume", lambda _original: resume)


@planted(
    "set-backs-forgotten",
    removes="across an outage, a jump forward first undoes an earlier jump back",
    profile=_CORRECTED,
)
def _set_backs_forgotten(stack: ExitStack) -> None:
    replace(stack, MajorityClock, "_undone_ms", constant(0))


@planted(
    "hidden-outages-lost",
    removes="an outage that ends with clocks that are behind counts once they are corrected",
    profile=_CORRECTED,
)
def _hidden_outages_lost(stack: ExitStack) -> None:
    replace(stack, MajorityClock, "_hidden_outage_ms", constant(0))


@planted(
    "partial-corrections-hide-outages",
    removes="an outage during which the clocks are corrected in part counts once they are right",
    profile=_IN_STEPS,
)
def _partial_corrections_hide_outages(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda self, by_ms: by_ms < 0 and original(self, by_ms)

    replace(stack, MajorityClock, "_may_hide_outage", make)


@planted("sleep-not-counted", removes="delays run on while the hosts sleep", profile=_CORRECTED)
def _sleep_not_counted(stack: ExitStack) -> None:
    replace(stack, Stopwatch, "slept_ms", lambda _original: property(lambda _stopwatch: 0))
