"""What the simulation runs for the disk quota."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.disk_quota.invariants import DiskPromises

SMALL_QUOTAS = WorkloadProfile(
    "the disk quota is used up, and changes when nodes restart, join and leave",
    (*[generators.kill] * 3, generators.change_leader, generators.add, generators.remove),
    (1.5, 3.0),
    {
        "disk_quotas": tuple((*[n] * 3, n // 3, n * 2) for n in (1_200_000, 3_000_000)),
        "nodes": (3,),
        "seconds": (12.0,),
        "submitters": (2,),
        "workers": (2,),
        "emitters": (1,),
        "step_workers": (1,),
        "workflow_users": (0, 1),
        "readers": (0,),
        "pause_seconds": (0.3,),
        "burst": (1,),
        "payload_bytes": (60_000,),
        "body_bytes": (20_000,),
        "pack_bytes": (200_000,),
        "erase_seconds": (6.0,),
        "snapshot_bytes": (400_000,),
    },
)
WORKLOAD = Workload(
    profiles={"small-quotas": SMALL_QUOTAS},
    invariants=(DiskPromises,),
    refuses_writes=lambda plan: bool(plan.disk_quotas),
)
