"""What the simulation runs for slow disks."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.slow_disks.invariants import SlowLeaders

SLOW_LEADER = WorkloadProfile(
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
        **SMALL_TASKS,
    },
)
WORKLOAD = Workload(profiles={"slow-leader": SLOW_LEADER}, watchers=(SlowLeaders,))
