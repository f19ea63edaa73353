"""The checkers' input: `Evidence` holds everything that a run recorded, as plain data."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.base.values.events import Event
from quorate.chaos.lab.history import Row
from quorate.chaos.lab.worker_runs import WorkerRun
from quorate.cluster.agreement.trouble import Kind

EVERYONE = "all processes"  # `Fault.target` of a fault that hits every node and worker.
# The keys in `Fault.bites` of the faults that kill or restart a process.
ENDED, REPLACED = "processes ended", "processes replaced"
STOPPED = "processes stopped"  # The key of a fault that freezes a process.


class Entry(NamedTuple):
    """One entry of a node's log."""

    index: int  # type: ignore[assignment]  # Hides tuple.index.
    term: int
    command: bytes | None  # None if Raft itself added the entry.


class Observation(NamedTuple):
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
    trouble: str | None = None  # "halted", "diverged" or "disputed".
    heals: int = 0  # How often the node was healed since it started.
    cluster_id: str | None = None  # A restore makes a cluster with a new id.

    @property
    def is_out_of_service(self) -> bool:
        """Whether the node has taken itself out of service."""
        return self.trouble in (Kind.HALTED, Kind.DIVERGED)


class Fault(NamedTuple):
    """A fault that was injected, and the counters that show its effect."""

    name: str
    target: str
    injected: float
    healed: float
    # The measured effects by name, such as dropped packets. A count of 0 means no effect.
    # The field's name is a key in the `faults.jsonl` of a soak.
    bites: Mapping[str, int]


class FunctionCall(NamedTuple):
    """A worker began to run the function of a step."""

    task_id: str
    lease_token: int
    step: str
    step_key: str


class StepResult(NamedTuple):
    """A handler received the result of a step and continued."""

    task_id: str
    lease_token: int
    step: str
    result: str


class SeenStep(NamedTuple):
    """A step, as a reader saw it."""

    name: str
    status: str
    result: str | None = None
    error: str | None = None
    task_id: str | None = None
    position: int | None = None


class StepList(NamedTuple):
    """All steps that a task had at one log index."""

    task_id: str
    log_index: int
    steps: tuple[SeenStep, ...]
    blocked_on: tuple[str, ...] | None = None  # None if the task is not known to be blocked.


@dataclass(frozen=True, slots=True, kw_only=True)
class Workflows:
    """What a run has recorded about workflows. Signals are in the history."""

    calls: Sequence[FunctionCall] = ()
    results: Sequence[StepResult] = ()
    lists: Sequence[StepList] = ()
    parents: Mapping[str, str] = field(default_factory=dict)  # Child id -> parent id.
    # For each task with `notify`, the statuses that it names. None if they are unknown.
    notify: Mapping[str, Sequence[str] | None] = field(default_factory=dict)
    # For each delivery task, the id and the status of the task whose end it reports.
    deliveries: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    # By lease token: the task's replay version after that lease. Needed only if workers differ.
    replays: Mapping[int, int] = field(default_factory=dict)
    # The tokens of leases whose tasks were certainly not urgent. Events do not show urgency.
    not_urgent: frozenset[int] = frozenset()
    recipients: Sequence[str] = ()  # The tasks that messages started, and their successors.

    @property
    def created(self) -> set[str]:
        """The tasks that no client has submitted."""
        return {*self.parents, *self.deliveries, *self.recipients}


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """The record of a run. If a field is empty, the checkers that need it are inconclusive."""

    rows: Sequence[Row] = ()
    events: Sequence[Event] = ()  # All events since the cluster was created.
    logs: Mapping[str, Sequence[Entry]] = field(default_factory=dict)
    observations: Sequence[Observation] = ()
    faults: Sequence[Fault] = ()
    # Nodes that restarted with an empty disk, each with the time of its restart.
    begun_anew: Sequence[tuple[str, float]] = ()
    # When a new cluster was restored from a backup. Its terms continue from the backup's term.
    restores: Sequence[float] = ()
    # The status of each task after the queues were drained.
    final: Mapping[str, str | None] | None = None
    is_drained: bool = True  # Whether all tasks had time to end.
    has_all_events: bool = True  # If false, the newest events may be missing from `events`.
    healed: float = 0.0  # When the last fault was undone.
    nodes: Sequence[str] = ()
    workers: Sequence[str] = ()
    worker_runs: Sequence[WorkerRun] = ()
    workflows: Workflows = field(default_factory=Workflows)
    successes_min: int = 1  # The run is inconclusive if fewer than this many requests succeeded.
