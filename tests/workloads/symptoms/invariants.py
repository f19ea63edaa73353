"""Checks the counts of symptoms against the events, and against a search of the tasks.

Symptoms are lapses (expired tasks, and a schedule's skipped or missed runs) and failed children.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.symptoms import FAILED_CHILDREN, GetSymptoms
from quorate.cluster.state_machine.statistics.lapses import EXPIRED, MISSED, SKIPPED

_KINDS = {"expired": EXPIRED, "schedule_skipped": SKIPPED, "schedule_missed": MISSED}
_HOUR_MS = 3_600_000


class SymptomPromises:
    """Each lapse counts once, and the failed children are those that a search lists."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._newest_block = machine.state.of(Archive).newest_block
        self._expected = self._counts()
        self._began_ms = machine.wall_time_ms

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check an entry that was just applied."""
        if lapses := [event for event in events if event.kind in _KINDS]:
            yield from self._check_lapses(lapses)
        archive = self._machine.state.of(Archive)
        before, self._newest_block = self._newest_block, archive.newest_block
        if before != self._newest_block:
            counted, listed = self._counts()[FAILED_CHILDREN], self._listed_children()
            if counted != listed:
                yield "failed children count while they are listed", f"{listed} count as {counted}"

    def _check_lapses(self, events: list[Event]) -> Iterator[Finding]:
        """Add the *events* to the expected counts, and compare those during the first hour."""
        now_ms, counts = self._machine.wall_time_ms, self._counts()
        self._began_ms = self._began_ms or now_ms  # A new state machine has the time 0.
        for event in events:
            kind = _KINDS[event.kind]
            # The text of a `schedule_missed` event begins with the number of missed runs.
            self._expected[kind] += int((event.error or "").split()[0]) if kind == MISSED else 1
        for kind in _KINDS.values():
            expected = self._expected[kind]
            if counts[kind] != expected and now_ms < self._began_ms + _HOUR_MS:
                yield "a lapse counts once", f"{expected} {kind} count as {counts[kind]}"

    def _counts(self) -> Counter[str]:
        counts: Counter[str] = Counter()
        for group, count in self._machine.answer(GetSymptoms(0)).counts.items():
            counts[group.kind] += count
        return counts

    def _listed_children(self) -> int:
        count, query = 0, ListCauses(of_children=True)
        while True:
            page = self._machine.answer(query)
            count += sum(len(share.times) for share in page.shares)
            if page.next is None:
                return count
            query = ListCauses(cursor=page.next, of_children=True)
