"""What the nodes report about their states, and what follows from these reports. It does no I/O.

A *mark* is a hash at one log entry. Nodes are compared only where they have marks for the same
entry. The running hash is a chain, so nodes that agree at one entry agree on all before it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from quorate.base.errors import WireError

RUNNING, WHOLE = "running hash", "whole state"  # The two kinds of marks.

# Identifies a mark: its kind, and the index and term of its entry. With the term, different entries
# at the same index are never compared. Raft resolves such conflicts.
Place = tuple[str, int, int]


class Report(NamedTuple):
    """What one node says about itself. A node that is out of service has no marks."""

    marks: Mapping[Place, bytes]
    is_out: bool = False
    wanted_index: int = 0  # If not 0, the node asks the leader for a snapshot with this entry.

    def serialize(self) -> list[Any]:
        """The content of a message. New fields go at the end."""
        marks = [(*place, value) for place, value in self.marks.items()]
        return [marks, self.is_out, self.wanted_index]


def parse_report(content: Any) -> Report:
    """The inverse of `Report.serialize`. Raises `WireError` if *content* is invalid."""
    match content:
        case [list(marks), bool(is_out), int(wanted_index), *_]:
            return Report(dict(map(_parse_mark, marks)), is_out, wanted_index)
    raise WireError(f"invalid report of hashes: {content!r:.80}")


def _parse_mark(mark: Any) -> tuple[Place, bytes]:
    match mark:
        case [str(kind), int(index), int(term), bytes(value)]:
            return (kind, index, term), value
    raise WireError(f"invalid hash: {mark!r:.80}")


class Comparison(NamedTuple):
    """The marks of all nodes at one place."""

    kind: str
    log_index: int
    values: Mapping[str, bytes]  # By node.
    majority: tuple[str, ...]  # The members that agree, if they are a majority. Otherwise empty.

    def outvotes(self, node_id: str) -> bool:
        """Whether a majority agrees, and *node_id* has another value."""
        agreed = self.values[self.majority[0]] if self.majority else None
        return agreed is not None and self.values.get(node_id, agreed) != agreed


class Verdict:
    """What the *reports* of some nodes prove. Only those of *members* count towards a majority."""

    def __init__(self, reports: Mapping[str, Report], members: Collection[str]) -> None:
        self._members = members
        self._comparisons = list(_compare(reports, members))  # The oldest first.

    def against(self, node_id: str) -> Comparison | None:
        """The oldest comparison in which a majority contradicts *node_id*."""
        lost = (comparison for comparison in self._comparisons if comparison.outvotes(node_id))
        return next(lost, None)

    def confirms(self, node_id: str, index: int) -> bool:
        """Whether *node_id* is part of a majority that agrees on the entries up to *index*."""
        is_in_majority = any(
            kind == RUNNING and log_index >= index and node_id in majority
            for kind, log_index, _, majority in self._comparisons
        )
        return is_in_majority and self.against(node_id) is None and self.dispute() is None

    def dispute(self) -> Comparison | None:
        """A comparison in which members differ, and after which no majority has agreed."""
        open_by_kind: dict[str, Comparison] = {}
        for comparison in self._comparisons:
            kind, _, values, majority = comparison
            if majority:
                open_by_kind.pop(kind, None)
            elif len({values[node] for node in self._members if node in values}) > 1:
                open_by_kind.setdefault(kind, comparison)
        return next(iter(open_by_kind.values()), None)


def _compare(reports: Mapping[str, Report], members: Collection[str]) -> Iterator[Comparison]:
    table: dict[Place, dict[str, bytes]] = {}
    for node_id, report in reports.items():
        for place, value in report.marks.items():
            table.setdefault(place, {})[node_id] = value
    for (kind, index, _), values in sorted(table.items()):
        votes = Counter(values[node] for node in members if node in values)
        agreed = next((value for value, count in votes.items() if 2 * count > len(members)), None)
        majority = [node for node in members if node in values and values[node] == agreed]
        yield Comparison(kind, index, values, tuple(majority))
