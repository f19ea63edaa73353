"""What the simulation runs for dead letters."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workloads.dead_letters.clients import Breaker
from quorate.chaos.simulation.workloads.dead_letters.invariants import DeadLetterPromises
from quorate.chaos.simulation.workloads.workload import NO_COMMON_CLIENTS, Workload, WorkloadProfile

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
