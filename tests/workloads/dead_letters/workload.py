"""What the simulation runs for dead letters."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.dead_letters.clients import Breaker
from tests.workloads.dead_letters.invariants import DeadLetterPromises
from tests.workloads.shapes import NO_COMMON_CLIENTS

DEAD_LETTERS = WorkloadProfile(
    "failing workflows fill the disk quota, and are resumed",
    (generators.kill, generators.change_leader),
    (4.0, 8.0),
    {
        **NO_COMMON_CLIENTS,
        "breakers": (1,),
        "nodes": (1, 1, 3),
        "seconds": (15.0,),
        "disk_quotas": ((1_200_000,),),
        "body_bytes": (20_000,),
        "block_rows": (0, 1, 1, 2),
        "pack_bytes": (200_000,),
        "erase_seconds": (6.0,),
        "snapshot_bytes": (400_000,),
    },
)
WORKLOAD = Workload(
    profiles={"dead-letters": DEAD_LETTERS},
    knobs={"breakers": 0},
    clients=lambda plan: {Breaker: int(plan.knobs["breakers"])},
    invariants=(DeadLetterPromises,),
)
