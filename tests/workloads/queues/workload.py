"""What the simulation runs for queues and bulk operations. The core's stewards are the clients."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.queues.invariants import QueuePromises

STEERED = WorkloadProfile(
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
        **SMALL_TASKS,
        "lease_seconds": (15.0,),
        "snapshot_bytes": (4_000, 40_000),
    },
)
WORKLOAD = Workload(
    profiles={"steered": STEERED},
    entry_invariants=(QueuePromises,),
)
