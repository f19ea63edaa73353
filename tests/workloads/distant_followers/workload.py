"""What the simulation runs for distant followers."""

from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.distant_followers import faults

DISTANT_FOLLOWER = WorkloadProfile(
    "a follower catches up over a slow link under steady writes",
    (faults.send_far_away,),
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
)
WORKLOAD = Workload(profiles={"distant-follower": DISTANT_FOLLOWER}, fault_kinds=faults.KINDS)
