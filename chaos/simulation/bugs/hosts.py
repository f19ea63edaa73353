"""Planted bugs in the handling of clocks and copied data directories."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.clock import MajorityClock
from quorate.cluster.raft.disk_copies import DiskComparison
from quorate.cluster.raft.disk_exchange import DiskExchange
from quorate.cluster.raft.disk_records import Memory
from quorate.cluster.raft.peer_clock import Measured
from quorate.cluster.stopwatch import Stopwatch
from quorate.cluster.transport.wire import Handshake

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


_OLDER_COPIES = "older-copies"


@planted(
    "older-copy-votes",
    removes="a node restored from an older copy votes as if it still had the entries that it lost",
    profile=_OLDER_COPIES,
)
def _older_copy_votes(stack: ExitStack) -> None:
    replace(stack, DiskComparison, "_compare", constant(None))


@planted(
    "start-unheard",
    removes="before it votes, a node asks its peers whether its disk is out of date",
    profile=_OLDER_COPIES,
)
def _start_unheard(stack: ExitStack) -> None:
    def start(original: Any, self: DiskExchange, *, is_new: bool) -> None:  # noqa: ARG001 - As in the original.
        original(self, is_new=True)

    wrap(stack, DiskExchange, "start", start)


@planted(
    "slowest-unawaited",
    removes="nodes that start together wait for each other",
    profile=_OLDER_COPIES,
)
def _slowest_unawaited(stack: ExitStack) -> None:
    def heard(original: Any, self: DiskExchange, peer: str, *, is_starting: bool) -> None:  # noqa: ARG001
        original(self, peer, is_starting=False)

    wrap(stack, DiskExchange, "_heard", heard)


@planted(
    "late-members-unawaited",
    removes="a node with an older copy of its disk does not vote until every member has reported",
    profile=_OLDER_COPIES,
)
def _late_members_unawaited(stack: ExitStack) -> None:
    replace(stack, DiskComparison, "_unreported", constant(()))


@planted(
    "older-copy-forgotten",
    removes="a node remembers across restarts that its disk is an older copy",
    profile=_OLDER_COPIES,
)
def _older_copy_forgotten(stack: ExitStack) -> None:
    def unpack(original: Any, self: Memory, content: bytes) -> None:
        original(self, content)
        self.is_unverified = False

    wrap(stack, Memory, "unpack", unpack)


@planted(
    "reported-logs-ignored",
    removes="a node with an older copy of its disk votes as if it had the newest reported log",
    profile=_OLDER_COPIES,
)
def _reported_logs_ignored(stack: ExitStack) -> None:
    def process_report(
        original: Any, self: DiskComparison, sender: str, end: Any, committed: Any, records: Any
    ) -> None:
        previous_end = self.memory.former_end
        original(self, sender, end, committed, records)
        ends = [item.held.position for item in records if item.incarnation == self.incarnation]
        self.memory.set_former_end(min(self.memory.former_end, max([previous_end, *ends])))

    wrap(stack, DiskComparison, "process_report", process_report)


@planted(
    "starts-uncounted",
    removes="a node notices if its disk is a copy from before its previous start",
    profile=_OLDER_COPIES,
)
def _starts_uncounted(stack: ExitStack) -> None:
    replace(stack, Memory, "is_continued", constant(True))


@planted(
    "copy-displaces",
    removes="a running node keeps its connections when a copy of it starts",
    profile=_OLDER_COPIES,
)
def _copy_displaces(stack: ExitStack) -> None:
    replace(stack, Handshake, "process", lambda _original: property(lambda _handshake: ""))
