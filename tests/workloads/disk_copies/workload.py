"""What the simulation runs for copied data directories."""

from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.disk_copies import faults

OLDER_COPIES = WorkloadProfile(
    "data directories are restored from older copies, or a second node starts from a copy",
    (faults.put_back, faults.put_back, faults.copy_one),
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
)
WORKLOAD = Workload(profiles={"older-copies": OLDER_COPIES}, fault_kinds=faults.KINDS)
