"""Planted bugs in the handling of copied data directories."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.raft.disk_copies import DiskComparison
from quorate.cluster.raft.disk_exchange import DiskExchange
from quorate.cluster.raft.disk_records import Memory
from quorate.cluster.transport.wire import Handshake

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
