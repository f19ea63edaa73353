"""What a feature adds to the simulation, and the shapes that several profiles share.

Plans are drawn from the workloads, so a workload may import `plan.py` only for type checking.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from quorate.chaos.simulation.clients.clients import Client
    from quorate.chaos.simulation.faults.generators import FaultGenerator
    from quorate.chaos.simulation.invariants.entries import Finding, Invariant
    from quorate.chaos.simulation.plan import Plan
    from quorate.chaos.simulation.runner import Simulation
    from quorate.cluster.state_machine.machine import StateMachine


class WorkloadProfile(NamedTuple):
    """One workload profile."""

    why: str
    fault_generators: tuple[FaultGenerator, ...]
    pace: tuple[float, float]  # The range of the mean time between two faults, in seconds.
    shape: Mapping[str, tuple[Any, ...]]  # The plan's fields and knobs, with values to choose from.


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The value of `WORKLOAD` in a folder's `workload.py`."""

    profiles: Mapping[str, WorkloadProfile]
    knobs: Mapping[str, float] = field(default_factory=dict)  # Defaults for `Plan.knobs`.
    clients: Callable[[Plan], Mapping[type[Client], int]] = lambda _plan: {}  # How many of each.
    invariants: tuple[Callable[[StateMachine], Invariant], ...] = ()  # They check every run.
    at_end: Callable[[Simulation], Iterable[Finding]] = lambda _run: ()  # Checks a finished run.


# The fields of a plan in which nodes often write, read and delete packs.
LARGE_BODIES: Mapping[str, tuple[Any, ...]] = {
    "payload_bytes": (1_500, 6_000),
    "body_bytes": (1_500, 6_000),
    "pack_bytes": (2_000, 20_000, 20_000, 200_000),
    "body_cache_bytes": (0, 10_000, 50_000),
    "erase_seconds": (6.0, 12.0),
    "snapshot_bytes": (20_000, 100_000),
}
# The fields of a plan in which the archive has many blocks, pages and ranges.
SMALL_BLOCKS: Mapping[str, tuple[Any, ...]] = {
    "block_rows": (2, 4, 8),
    "page_postings": (2, 4, 8),
    "range_bits": (3, 5, 12),
    "key_seconds": (4.0, 86_400.0),
}
# The fields of a plan in which only the workload's own clients run.
NO_COMMON_CLIENTS: Mapping[str, tuple[Any, ...]] = dict.fromkeys(
    ("submitters", "workers", "readers", "stewards"), (0,)
)
SMALL_TASKS: Mapping[str, tuple[Any, ...]] = {"burst": (1,), "payload_bytes": (16,)}
