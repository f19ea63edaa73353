"""What the simulation runs for uploads."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.bodies import packs
from tests.workloads.shapes import LARGE_BODIES
from tests.workloads.uploads.clients import LargeWorker, Uploader
from tests.workloads.uploads.invariants import UploadPromises

UPLOADS = WorkloadProfile(
    "data and results are sent in chunks while nodes fail and the disk quota is used up",
    (generators.kill, generators.change_leader, generators.isolate, packs.crash, packs.damage),
    (1.5, 3.0),
    {
        **LARGE_BODIES,
        "disk_quotas": ((), (600_000,) * 5),
        "nodes": (3,),
        "seconds": (12.0,),
        "submitters": (0, 1),
        "uploaders": (2,),
        "workers": (1,),
        "readers": (0,),
        "pause_seconds": (0.2,),
        "burst": (1,),
        "body_bytes": (6_000,),
    },
)
WORKLOAD = Workload(
    profiles={"uploads": UPLOADS},
    knobs={"uploaders": 0},
    clients=lambda plan: {Uploader: plan.knobs["uploaders"], LargeWorker: plan.knobs["uploaders"]},
    invariants=(UploadPromises,),
)
