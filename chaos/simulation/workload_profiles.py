"""Workload profiles: plan settings that cause situations which are rare in fully random plans.

A profile sets the plan's load, latencies and sizes, and chooses the fault generators. Most profiles
only make a situation more likely. A few faults occur only in profiles: a link that is slow in one
direction, all clocks being ahead, and copied data directories.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from quorate.chaos.simulation.faults import clocks, generators, sequences
from quorate.chaos.simulation.faults.generators import FaultGenerator

Seconds = tuple[float, float]


class WorkloadProfile(NamedTuple):
    """One workload profile."""

    why: str
    fault_generators: tuple[FaultGenerator, ...]
    pace: Seconds  # The mean time between two faults is drawn from this range.
    shape: Mapping[str, tuple[Any, ...]]  # Fields of the plan, and the values to choose from.
    # Whether seeds draw the profile by themselves. One more such profile changes their runs.
    is_drawn: bool = True


PROFILES: dict[str, WorkloadProfile] = {
    "late-words": WorkloadProfile(
        "messages of one term arrive in a later term",
        (sequences.late_echo, sequences.late_vote),
        (1.5, 3.0),
        {
            "nodes": (3, 5),
            "submitters": (3,),
            "pause_seconds": (0.1, 0.3),
            "burst": (1, 4),
            "payload_bytes": (16,),
            "latency": ((0.0005, 0.005), (0.0005, 0.05)),
        },
    ),
    "figure-eight": WorkloadProfile(
        "short-lived leaders leave entries on a minority of the nodes (Raft, figure 8)",
        (sequences.figure_eight,),
        (4.5, 5.5),
        {
            "nodes": (3,),
            "seconds": (20.0,),
            "submitters": (3,),
            "pause_seconds": (0.1,),
            "burst": (1, 4),
            "payload_bytes": (16,),
            "latency": ((0.001, 0.005), (0.005, 0.02)),
            "sync_seconds": ((0.001, 0.01), (0.005, 0.02)),
            "batch_entries": (1,),
        },
    ),
    "short-logs": WorkloadProfile(
        "a node installs a snapshot although its log has entries after that snapshot",
        (sequences.fall_behind, sequences.strand),
        (1.5, 2.0),
        {
            "nodes": (3,),
            "submitters": (3,),
            "pause_seconds": (0.1,),
            "burst": (4, 12),
            "payload_bytes": (16,),
            "snapshot_bytes": (400, 1_000),
            "tail_entries": (1, 3),
        },
    ),
    "steered": WorkloadProfile(
        "queues are paused and purged, and workers drained, while nodes fail",
        (generators.isolate, generators.pause, generators.kill, generators.cut_clients),
        (1.5, 3.0),
        {
            "nodes": (3,),
            "submitters": (2,),
            "workers": (3, 4),
            "stewards": (2,),
            "readers": (0,),
            "pause_seconds": (0.1, 0.3),
            "burst": (1,),
            "payload_bytes": (16,),
            "lease_seconds": (15.0,),
            "snapshot_bytes": (4_000, 40_000),
        },
    ),
    "scheduled": WorkloadProfile(
        "schedules run and change while leaders fail, or all nodes are down for a while",
        (generators.change_leader, generators.kill, generators.isolate, generators.power_cut),
        (2.0, 5.0),
        {
            "nodes": (3,),
            "seconds": (20.0, 30.0),
            "submitters": (1,),
            "workers": (2,),
            "readers": (0,),
            "schedulers": (1,),
            "pause_seconds": (0.3, 0.6),
            "burst": (1,),
            "payload_bytes": (16,),
            "latency": ((0.005, 0.03),),
            "snapshot_bytes": (4_000, 40_000),
        },
    ),
    "limited": WorkloadProfile(
        "keys, limits and tenant fairness delay tasks while leaders and other nodes fail",
        (generators.change_leader, generators.kill, generators.isolate),
        (2.0, 5.0),
        {
            "nodes": (3,),
            "submitters": (3,),
            "workers": (3, 4),
            "readers": (0,),
            "limiters": (1,),
            "pause_seconds": (0.1,),
            "burst": (1, 4),
            "payload_bytes": (16,),
            "lease_seconds": (4.0, 15.0),
            "snapshot_bytes": (4_000, 40_000),
        },
    ),
    "deployed": WorkloadProfile(
        "several applications declare and prune the same settings while nodes fail",
        (generators.change_leader, generators.kill, generators.isolate),
        (1.5, 3.0),
        {
            "nodes": (3,),
            "submitters": (1,),
            "workers": (1,),
            "readers": (0,),
            "deployers": (2,),
            "pause_seconds": (0.3,),
            "burst": (1,),
            "payload_bytes": (16,),
            "snapshot_bytes": (4_000,),
        },
        is_drawn=False,
    ),
    "snoozed": WorkloadProfile(
        "handlers choose their retries and pause limits while leaders and other nodes fail",
        (generators.change_leader, generators.kill, generators.isolate),
        (2.0, 5.0),
        {
            "nodes": (3,),
            "submitters": (2,),
            "workers": (3,),
            "readers": (0,),
            "limiters": (1,),
            "chosen_retries": (0.4,),
            "pause_seconds": (0.1, 0.2),
            "burst": (1,),
            "payload_bytes": (16,),
            "lease_seconds": (4.0, 15.0),
            "snapshot_bytes": (4_000, 40_000),
        },
        is_drawn=False,
    ),
    "page-cache": WorkloadProfile(
        "written but unsynced data is read after a restart, then lost",
        (sequences.lose_cache,),
        (2.5, 3.5),
        {
            "nodes": (3,),
            "submitters": (1, 3),
            "workers": (0,),
            "pause_seconds": (0.1,),
            "payload_bytes": (16,),
            "sync_seconds": ((0.01, 0.03), (0.03, 0.06)),
            "batch_entries": (1,),
        },
    ),
    "alone": WorkloadProfile(
        "a single-node cluster loses power during a write",
        (generators.power_cut, generators.kill_then_power_cut),
        (1.5, 2.5),
        {
            "nodes": (1,),
            "submitters": (3,),
            "pause_seconds": (0.1,),
            "payload_bytes": (16, 300),
            "sync_seconds": ((0.005, 0.02), (0.02, 0.06)),
        },
    ),
    "outrun": WorkloadProfile(
        "a new member receives entries before the only voter has synced them",
        (sequences.outrun,),
        (1.5, 2.5),
        {
            "nodes": (1,),
            "seconds": (8.0,),
            "submitters": (6,),
            "workers": (0,),
            "pause_seconds": (0.05,),
            "burst": (1, 4),
            "payload_bytes": (16,),
            "latency": ((0.02, 0.03), (0.04, 0.06)),
            "sync_seconds": ((0.005, 0.02), (0.02, 0.06)),
        },
    ),
    "reborn-voters": WorkloadProfile(
        "a voter restarts while others still request votes in the same term",
        (sequences.vote_again,),
        (3.5, 4.5),
        {
            "nodes": (3,),
            "seconds": (20.0,),
            "submitters": (1,),
            "workers": (0,),
            "pause_seconds": (0.3,),
            "payload_bytes": (16,),
            "burst": (1,),
            "latency": ((0.0005, 0.003),),
        },
    ),
    "begun-anew": WorkloadProfile(
        "a leader restarts and forgets which proposals it accepted, and a follower resends them",
        (sequences.begin_anew,),
        (2.0, 3.0),
        {
            "nodes": (3,),
            "seconds": (20.0,),
            "submitters": (6,),
            "workers": (0,),
            "pause_seconds": (0.1,),
            "payload_bytes": (16,),
            "burst": (1, 4),
            "latency": ((0.01, 0.02),),
            "sync_seconds": ((0.001, 0.004),),
        },
    ),
    "estranged-heirs": WorkloadProfile(
        "one node has a higher term than all other nodes, but is not the leader",
        (sequences.stand_in_vain,),
        (2.0, 3.0),
        {
            "nodes": (3,),
            "submitters": (1,),
            "workers": (0,),
            "readers": (0,),
            "stewards": (0,),
            "pause_seconds": (0.6,),
            "payload_bytes": (16,),
            "burst": (1,),
            "latency": ((0.0005, 0.003),),
        },
    ),
    "bit-rot": WorkloadProfile(
        "a disk corrupts entries that a majority depends on",
        (sequences.rot,),
        (2.0, 3.0),
        {
            "nodes": (3,),
            "submitters": (3,),
            "pause_seconds": (0.1,),
            "burst": (1,),
            "payload_bytes": (16, 300),
        },
    ),
    "late-workers": WorkloadProfile(
        "tasks run longer than their leases, and results arrive late",
        (generators.cut_clients, generators.change_leader, generators.kill),
        (1.0, 3.0),
        {
            "nodes": (3,),
            "submitters": (1, 2),
            "workers": (4,),
            "readers": (0,),
            "pause_seconds": (0.1, 0.3),
            "payload_bytes": (16,),
            "lease_seconds": (1.5,),
        },
    ),
    "deadly-tasks": WorkloadProfile(
        "some tasks kill every worker that runs them, and the other tasks are harmless",
        (generators.kill, generators.change_leader, generators.cut_clients),
        (5.0, 9.0),
        {
            "nodes": (3,),
            "seconds": (45.0,),  # No worker is declared lost in the first 15 s.
            "submitters": (1,),
            "workers": (3, 4),
            "readers": (0,),
            "pause_seconds": (0.3,),
            "burst": (1,),
            "payload_bytes": (16,),
            "lease_seconds": (1.5,),
            "deadly": (0.05, 0.15),
        },
    ),
    "long-tasks": WorkloadProfile(
        "a task kills its workers after more than a minute, and others may kill them at once",
        (generators.kill,),
        (150.0, 200.0),
        {
            "nodes": (1,),  # These runs are long, and one node takes far less time to simulate.
            "seconds": (420.0,),  # A task needs six minutes to be convicted of late crashes.
            "submitters": (1,),
            "workers": (1,),  # The tasks that wait during a trial all join it after its minute.
            "readers": (0,),
            "stewards": (0,),
            "pause_seconds": (2.0,),
            "burst": (1,),
            "payload_bytes": (16,),
            "lease_seconds": (8.0,),
            "deadly": (0.0, 0.02),
            "late_killers": (1,),
        },
    ),
    "estranged": WorkloadProfile(
        "only one node loses contact with the leader",
        (sequences.estrange,),
        (4.0, 6.0),
        {
            "nodes": (3, 5),
            "seconds": (20.0,),
            "submitters": (1,),
            "workers": (0,),
            "pause_seconds": (0.3, 0.6),
            "payload_bytes": (16,),
            "burst": (1,),
        },
    ),
    "usurped": WorkloadProfile(
        "clients send requests to a deposed leader",
        (sequences.usurp,),
        (2.0, 3.0),
        {
            "nodes": (3, 5),
            "seconds": (20.0,),
            "submitters": (6,),
            "workers": (0,),
            "readers": (2,),
            "pause_seconds": (0.3,),
            "payload_bytes": (16,),
            "latency": ((0.0001, 0.0005), (0.001, 0.003)),
        },
    ),
    "wrong-clocks": WorkloadProfile(
        "the leader's clock is minutes or days wrong, or all nodes are down",
        (sequences.mislead, sequences.mislead, sequences.mislead_all),
        (4.0, 6.0),
        {
            "nodes": (3, 5),
            "seconds": (16.0,),
            "submitters": (1,),
            "workers": (1,),
            "readers": (0,),
            "payload_bytes": (16,),
        },
    ),
    "corrected-clocks": WorkloadProfile(
        "all clocks are behind and then corrected, also across outages, or all hosts sleep",
        clocks.GENERATORS,
        (4.0, 7.0),
        {
            "nodes": (1, 3, 3, 5),
            "seconds": (16.0,),
            "submitters": (1,),
            "workers": (1,),
            "readers": (0,),
            "schedulers": (0, 1),
            "burst": (1,),
            "payload_bytes": (16,),
        },
    ),
    "slow-leader": WorkloadProfile(
        "the leader's disk is slow, or all disks are",
        (generators.slow_leader,),
        (8.0, 12.0),
        {
            "nodes": (3, 3, 5),
            "seconds": (25.0,),
            "submitters": (2,),
            "workers": (0, 1),
            "readers": (0,),
            "pause_seconds": (0.1, 0.3),
            "burst": (1,),
            "payload_bytes": (16,),
        },
    ),
    "long-tails": WorkloadProfile(
        "deposed leaders return with many uncommitted entries",
        (generators.isolate, generators.halve),
        (1.0, 2.0),
        {
            "nodes": (3,),
            "seconds": (6.0, 9.0),
            "submitters": (3,),
            "workers": (0,),
            "readers": (0,),
            "pause_seconds": (0.05,),
            "burst": (48,),
            "payload_bytes": (16,),
            "latency": ((0.0005, 0.005), (0.0005, 0.05)),
        },
    ),
    "late-damage": WorkloadProfile(
        "the files of a running node are damaged, and are read only later",
        (sequences.damage_late,),
        (1.0, 3.0),
        {
            "nodes": (3,),
            "seconds": (20.0,),
            "submitters": (1, 2),
            "workers": (0, 1),
            "pause_seconds": (0.1, 0.6),
            "burst": (1,),
            "payload_bytes": (16, 300),
            "segment_bytes": (8_000, 100_000),
            "sync_seconds": ((0.001, 0.004),),
        },
    ),
    "distant-follower": WorkloadProfile(
        "a follower catches up over a slow link under steady writes",
        (sequences.return_from_afar,),
        (1.0, 2.0),
        {
            "nodes": (3,),
            "seconds": (17.0,),
            "submitters": (3,),
            "workers": (0,),
            "readers": (0,),
            "stewards": (0,),
            "pause_seconds": (0.1,),
            "burst": (1,),
            "payload_bytes": (20_000,),
            "sync_seconds": ((0.001, 0.004),),
            "segment_bytes": (100_000, 16 * 1024 * 1024),
            "batch_entries": (1_024,),
            "tail_entries": (1, 5),
        },
    ),
    "older-copies": WorkloadProfile(
        "data directories are restored from older copies, or a second node starts from a copy",
        (sequences.put_back, sequences.put_back, sequences.start_copy),
        (1.0, 3.0),
        {
            "nodes": (3,),
            "seconds": (20.0,),
            "submitters": (2, 3),
            "workers": (0, 1),
            "pause_seconds": (0.1,),
            "burst": (1, 4),
            "payload_bytes": (16,),
            "latency": ((0.0005, 0.005), (0.0005, 0.02)),
        },
    ),
}
DRAWN = sorted(name for name, profile in PROFILES.items() if profile.is_drawn)
