"""What the simulation runs for retries."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.retries.invariants import RetryPromises

SNOOZED = WorkloadProfile(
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
        **SMALL_TASKS,
        "lease_seconds": (4.0, 15.0),
        "snapshot_bytes": (4_000, 40_000),
    },
)
SNOOZED_RESTARTS = SNOOZED._replace(
    why="nodes restart from their snapshots while limits are paused",
    fault_generators=(generators.kill,),
    pace=(0.8, 1.5),
    shape={**SNOOZED.shape, "chosen_retries": (0.9,), "snapshot_bytes": (1_000,)},
)
WORKLOAD = Workload(
    profiles={"snoozed": SNOOZED, "snoozed-restarts": SNOOZED_RESTARTS}, invariants=(RetryPromises,)
)
