"""What the simulation runs for the largest sizes."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.sizes import upkeep
from tests.workloads.sizes.clients import Maximizer
from tests.workloads.sizes.invariants import SizePromises

LARGEST = WorkloadProfile(
    "all sizes reach their limits, also by the options of types, while nodes and upkeep fail",
    (generators.kill, generators.change_leader, generators.isolate, upkeep.fail_for_a_while),
    (1.5, 3.0),
    {
        "maximizers": (1,),
        "burst": (70,),
        "shrinks": (8,),
        "block_rows": (64,),
        "page_postings": (64,),
        "nodes": (1, 3, 3),
        "seconds": (8.0,),
        "submitters": (0,),
        "workers": (1,),
        "readers": (0,),
        "stewards": (0,),
        "pause_seconds": (0.3,),
        "payload_bytes": (16,),
        "body_bytes": (6_000, 6_000, 1 << 20),
        "bytes_per_second": (1_250_000_000.0,),
        "pack_bytes": (2 << 20,),
        "body_cache_bytes": (4 << 20,),
        "segment_bytes": (2 << 20,),
        "snapshot_bytes": (1 << 20, 8 << 20),
        "tail_entries": (5,),
        "erase_seconds": (6.0,),
    },
)
LARGEST_FULL = LARGEST._replace(
    why="tiny tasks with the largest options use up the disk quota when they are archived",
    shape={
        **LARGEST.shape,
        "disk_quotas": ((24 << 20,),),
        "burst": (250,),
        "body_bytes": (6_000,),
        "pack_bytes": (256 << 10,),
        "segment_bytes": (256 << 10,),
        "snapshot_bytes": (1 << 20,),
    },
)
WORKLOAD = Workload(
    profiles={"largest": LARGEST, "largest-full": LARGEST_FULL},
    clients=lambda plan: {Maximizer: plan.maximizers},
    fault_kinds=upkeep.KINDS,
    watchers=(SizePromises,),
)
