"""What the simulation runs for narrow links to workers and clients."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.far_workers.clients import FarWorker

FAR = WorkloadProfile(
    "tasks need longer than a heartbeat interval to cross the links to clients and workers",
    (generators.kill, generators.reset, generators.change_leader),
    (8.0, 15.0),
    {
        "nodes": (3,),
        "seconds": (40.0,),
        "submitters": (1,),
        "workers": (0, 1),
        "readers": (0,),
        "stewards": (0,),
        "pause_seconds": (0.6,),
        "payload_bytes": (1_000, 4_000),
        "lease_seconds": (4.0,),
        "client_bytes_per_second": (2_000, 4_000),
    },
)
WORKLOAD = Workload(
    profiles={"far-workers": FAR},
    clients=lambda plan: {FarWorker: 2 if plan.client_bytes_per_second else 0},
)
