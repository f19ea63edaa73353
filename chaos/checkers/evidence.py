"""The checkers' input: `Evidence` holds everything that a run recorded, as plain data."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.chaos.lab.history import Row
from quorate.chaos.lab.worker_runs import WorkerRun
from quorate.cluster.state_machine.events import Event

EVERYONE = "all processes"  # `Fault.target` of a fault that hits every node and worker.
# The counters in `Fault.bites` of the faults that restart a process.
ENDED, REPLACED = "processes ended", "processes replaced"
STOPPED = "processes stopped"  # The counter of a fault that freezes a process.


class Entry(NamedTuple):
    """One entry of a node's log."""

    index: int  # type: ignore[assignment]  # Hides tuple.index.
    term: int
    command: bytes | None  # None if Raft itself added the entry.


class Sight(NamedTuple):
    """What a node reported about itself on `/cluster`, and when."""

    at: float
    node: str
    role: str
    term: int
    commit_index: int
    applied_index: int
    state_hash: str
    hears: tuple[str, ...] = ()  # The members that this node heard from in the last second.
    leader: str | None = None  # The node that this node believes to be the leader.
    is_only_member: bool = False


class Fault(NamedTuple):
    """A fault that was injected, and the counters that show its effect."""

    name: str
    target: str
    injected: float
    healed: float
    # Counters such as dropped packets. A count of 0 means that the fault had no effect.
    bites: Mapping[str, int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """The record of a run. If a field is empty, the checkers that need it are inconclusive."""

    rows: Sequence[Row] = ()
    events: Sequence[Event] = ()  # All events since the cluster was created.
    logs: Mapping[str, Sequence[Entry]] = field(default_factory=dict)
    sights: Sequence[Sight] = ()
    faults: Sequence[Fault] = ()
    # Nodes that restarted with an empty disk, each with the time of its restart.
    begun_anew: Sequence[tuple[str, float]] = ()
    # The status of each task after the queues were drained.
    final: Mapping[str, str | None] | None = None
    is_drained: bool = True  # Whether all tasks had time to end.
    has_all_events: bool = True  # If false, the newest events may be missing from `events`.
    healed: float = 0.0  # When the last fault was undone.
    nodes: Sequence[str] = ()
    workers: Sequence[str] = ()
    worker_runs: Sequence[WorkerRun] = ()
    floor: int = 1  # The run is inconclusive if fewer than this many requests succeeded.
