"""What the simulation runs for damage to running nodes."""

from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.late_damage import faults

LATE_DAMAGE = WorkloadProfile(
    "the files of a running node are damaged, and are read only later",
    (faults.damage_late,),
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
)
WORKLOAD = Workload(profiles={"late-damage": LATE_DAMAGE}, fault_kinds=faults.KINDS)
