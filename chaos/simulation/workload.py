"""What a feature adds to the simulation. The core knows a workload only by these hooks.

Plans are drawn from the workloads, so this module may import `plan.py` only for type checking.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from quorate.base.values.payloads import Stored
    from quorate.chaos.checkers.evidence import Evidence
    from quorate.chaos.simulation.clients.clients import Client
    from quorate.chaos.simulation.faults.fault import Fault
    from quorate.chaos.simulation.faults.generators import FaultGenerator
    from quorate.chaos.simulation.history import Attempt
    from quorate.chaos.simulation.hosts.cluster import Cluster
    from quorate.chaos.simulation.hosts.node import SimulatedNode
    from quorate.chaos.simulation.invariants.entries import (
        EntryInvariant,
        Finding,
        Invariant,
        ReadInvariant,
    )
    from quorate.chaos.simulation.invariants.history import Replayed
    from quorate.chaos.simulation.plan import Plan
    from quorate.chaos.simulation.runner import Simulation
    from quorate.cluster.state_machine.machine import StateMachine


class WorkloadProfile(NamedTuple):
    """One workload profile."""

    why: str
    fault_generators: tuple[FaultGenerator, ...]
    pace: tuple[float, float]  # The range of the mean time between two faults, in seconds.
    shape: Mapping[str, tuple[Any, ...]]  # The plan's fields and knobs, with values to choose from.


class FaultKind(NamedTuple):
    """A kind of fault that a workload adds to those of `faults/injector.py`."""

    inject: Callable[..., None]  # Its name is the `Fault.kind`. It gets the cluster and arguments.
    sentence: str  # As in `faults/wording.py`.


class Watcher:
    """Checks the nodes while they run, and reports to the cluster's judge.

    A subclass overrides the methods that it needs.
    """

    def check(self) -> None:
        """Called at regular intervals."""

    def check_state(self, node_name: str, machine: StateMachine) -> None:
        """Called at regular intervals for each node that serves, unless a fault corrupted it."""

    def disk_changed(self, node: SimulatedNode) -> None:
        """Called when a file of *node* was replaced or removed."""

    def leader_ticked(self, leader: SimulatedNode) -> None:
        """Called after each tick of a node that leads."""

    def first_applied(self, node: SimulatedNode, index: int) -> None:
        """Called when *node* is the first to apply the entry at *index*."""

    def injected(self, fault: Fault) -> None:
        """Called when *fault* was injected."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The value of `WORKLOAD` in a folder's `workload.py`. Its hooks are called for every run."""

    # The plan.
    profiles: Mapping[str, WorkloadProfile]
    knobs: Mapping[str, float] = field(default_factory=dict)  # Defaults for `Plan.knobs`.
    # Adds the feature to some plans without a profile. It needs a random generator of its own, so
    # that it does not change the other choices.
    ordinary_plan: Callable[[Plan], Plan] = lambda plan: plan
    # Further faults for such a plan. The second argument says whether it may lose a disk's data.
    ordinary_faults: Callable[[Plan, bool], Iterable[FaultGenerator]] = lambda _plan, _may_lose: ()

    # The run.
    fault_kinds: tuple[FaultKind, ...] = ()
    clients: Callable[[Plan], Mapping[type[Client], int]] = lambda _plan: {}  # How many of each.
    watchers: tuple[Callable[[Cluster], Watcher], ...] = ()
    settle: Callable[[Simulation], None] = lambda _run: None  # Runs on after the nodes converged.

    # The checks of a finished run.
    at_end: Callable[[Simulation], Iterable[Finding]] = lambda _run: ()
    invariants: tuple[Callable[[StateMachine], Invariant], ...] = ()
    # The second argument has the `invariants` of all workloads.
    entry_invariants: tuple[Callable[[StateMachine, Sequence[Invariant]], EntryInvariant], ...] = ()
    read_invariants: tuple[Callable[[StateMachine], ReadInvariant], ...] = ()
    # Checks the replayed log, and the reads that succeeded.
    after_replay: Callable[[Replayed, Sequence[Attempt]], Iterable[Finding]] = lambda *_given: ()

    # What the checkers of real runs need to know.
    evidence: Callable[[Simulation, Evidence], Evidence] = lambda _run, evidence: evidence
    bodies: Callable[[Simulation], Mapping[Stored, bytes]] = lambda _run: {}  # For final statuses.
    refuses_writes: Callable[[Plan], bool] = lambda _plan: False  # Even in a healthy cluster.


SMALL_TASKS: Mapping[str, tuple[Any, ...]] = {"burst": (1,), "payload_bytes": (16,)}
