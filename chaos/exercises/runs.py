"""The simulation runs that grade a student's rule: scripted runs and random runs.

A scripted run has as few faults as possible. It ends with some seconds in which a majority is
connected and must commit entries. Some scripts need a race, which the seed decides. If a change to
the nodes lets a wrong solution in `tests/chaos/exercises` pass, find another seed for that run.
About half of all seeds work.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from quorate.chaos.simulation.faults import generators, sequences
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import Plan, schedule

# Few writes keep the logs short enough to read, and no node takes a snapshot.
_BASE = Plan(
    seed=0,
    nodes=3,
    seconds=10.0,
    submitters=3,
    workers=0,
    readers=0,
    pause_seconds=0.3,
    burst=1,
    payload_bytes=16,
    latency=(0.005, 0.01),
    split=0.0,
    sync_seconds=(0.0005, 0.001),
    lease_seconds=15.0,
    segment_bytes=1 << 24,
    snapshot_bytes=1 << 26,
    batch_entries=50,
    tail_entries=10_000,
    faults=(),
)
_GENERATORS = (
    generators.kill,
    generators.power_cut,
    generators.pause,
    generators.isolate,
    generators.halve,
    generators.one_way,
    generators.slow_link,
    sequences.depose_unnoticed,
    sequences.strand_leader,
)
RECOVERY_SECONDS = 4.0  # How long a scripted run continues after its last fault.
CATCH_UP_SECONDS = 3.0  # How long a node may then take to commit what it has missed.


class GradingRun(NamedTuple):
    """A simulation plan that tests a student's rule, with a title for the output."""

    title: str
    plan: Plan
    ends_with_majority: bool = True


def random_run(seed: int) -> GradingRun:
    """The run with the random faults of *seed*."""
    rng = seeded_rng(seed, "exercise")
    plan = _BASE.changed(seed=seed, nodes=rng.choice((3, 5)), batch_entries=rng.choice((1, 50)))
    plan = plan.changed(faults=schedule(plan, _GENERATORS, 1.5, rng))
    return GradingRun(f"random faults, seed {seed}", plan, ends_with_majority=False)


def _scripted(title: str, *script: tuple[Any, ...], **settings: Any) -> GradingRun:
    """Build a run from a *script* of faults, each given as (time, kind, *arguments)."""
    faults = tuple(Fault(at, kind, tuple(args)) for at, kind, *args in script)
    seconds = max((fault.at for fault in faults), default=0.0) + RECOVERY_SECONDS
    return GradingRun(title, _BASE.changed(faults=faults, seconds=seconds, **settings))


_NODE1_LEADS = (0.7, "change_leader", "node1")

NO_FAULT = _scripted("a cluster without faults")
LEADER_DIES = _scripted("the leader dies", (1.5, "kill", "leader"))
TWO_OF_FIVE_DIE = _scripted(
    "two of five nodes die", (1.5, "kill", "node4"), (1.5, "kill", "node5"), nodes=5
)
LAGGING_NODE = _scripted(
    "a node misses entries, and then the leader dies",
    _NODE1_LEADS,
    (1.2, "cut", "node1", "node2"),
    (2.5, "kill", "node1"),
)
ONE_ENTRY_BEHIND = _scripted(
    "a node misses a single entry, and then the leader dies",
    _NODE1_LEADS,
    (1.5, "cut", "node1", "node2"),
    (2.2, "cut_power", "node1"),
    submitters=1,
    pause_seconds=0.6,
)
# node1 appends many entries alone, while the new leader appends few.
_NODE1_IS_STRANDED = (
    _NODE1_LEADS,
    (1.5, "cut_clients", "node2"),
    (1.5, "cut_clients", "node3"),
    (1.5, "isolate", "node1"),
)
LONG_OLD_LOG = _scripted(
    "a former leader with a long but old log asks for votes",
    *_NODE1_IS_STRANDED,
    (1.5, "cut", "node2", "node1"),
    (2.4, "heal", "isolate"),
    (3.0, "cut_power", "node2"),
    submitters=24,
    pause_seconds=1.0,
    seed=2,
)
TWO_CANDIDATES = _scripted(
    "two candidates ask for votes in the same term",
    _NODE1_LEADS,
    (1.2, "cut", "node2", "node3"),
    (1.2, "cut", "node3", "node2"),
    (1.5, "kill", "node1"),
    (3.0, "heal", "cut"),
    nodes=5,
    latency=(0.03, 0.04),
)
TWO_NEWER_CANDIDATES = _scripted(
    "two candidates ask nodes that have missed a whole term",
    (0.7, "change_leader", "node2"),
    (1.5, "part", "node4", "node5"),
    (1.6, "change_leader", "node1"),
    (2.5, "cut", "node2", "node3"),
    (2.5, "cut", "node3", "node2"),
    (2.8, "cut", "node1", "node4"),
    (2.8, "cut", "node1", "node5"),
    (2.8, "heal", "part"),
    (4.5, "kill", "node1"),
    (6.0, "heal", "cut"),
    nodes=5,
    latency=(0.03, 0.04),
)
CONFLICTING_LOG = _scripted(
    "a former leader returns with entries that no other node has",
    *_NODE1_IS_STRANDED,
    (3.0, "kill", "node1"),
    (3.3, "heal"),
    (3.3, "start_all"),
    submitters=24,
    pause_seconds=1.0,
)
SLOW_REFUSAL = _scripted(
    "a former leader returns with a conflicting log, and its answers are slow",
    *_NODE1_IS_STRANDED,
    (3.0, "kill", "node1"),
    (3.0, "cut_clients", "node1"),  # Without new writes, the leader sends heartbeats.
    (3.3, "heal", "isolate"),
    (3.3, "start_all"),
    (3.3, "slow_way", "node1", "node2", 0.15, 0.15),
    (3.3, "slow_way", "node1", "node3", 0.15, 0.15),
    (4.5, "heal"),
    submitters=36,
    pause_seconds=1.0,
)
SLOW_CATCH_UP = _scripted(
    "a former leader with a conflicting log catches up, one entry at a time",
    *_NODE1_IS_STRANDED,
    (3.0, "kill", "node1"),
    (3.3, "heal"),
    (3.3, "start_all"),
    submitters=12,
    pause_seconds=1.0,
    batch_entries=1,
)
LATE_ENTRIES = _scripted(
    "the entries of a former leader arrive late",
    _NODE1_LEADS,
    (1.5, "isolate", "node1"),
    (3.0, "heal", "isolate"),
)
LEADER_IN_MINORITY = _scripted(
    "the leader reaches only one of four followers",
    _NODE1_LEADS,
    (1.5, "part", "node1", "node2"),
    nodes=5,
)
FIGURE_8 = _scripted(
    "Figure 8: two leaders die, each with entries that no other node has",
    _NODE1_LEADS,
    (1.5, "isolate", "node1"),
    # node2 first stores its vote, and then the first entry of its term.
    (1.7, "crash", "node2", "driver.after_durable", 2, 5.0, "kill"),
    (2.6, "cut_power", "node1"),
    (2.7, "heal"),
    (2.7, "start_all"),
    (2.71, "isolate", "node2"),
    batch_entries=1,
    submitters=6,
    seed=3,
)
