"""What the simulation runs for deployments. `lost_workers/suspects.py` checks who is blamed."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.deployments.clients import DeployedWorker, Repeater
from tests.workloads.shapes import NO_COMMON_CLIENTS

DEPLOYED = WorkloadProfile(
    "workers are killed while they drain, and submissions are repeated with other options",
    (generators.kill, generators.change_leader),
    (8.0, 15.0),
    {
        "nodes": (3,),
        "seconds": (45.0,),  # No worker is declared lost in the first 15 s.
        **NO_COMMON_CLIENTS,
        "pause_seconds": (1.0,),
        "lease_seconds": (1.5,),
        "deployments": (3,),
    },
)
WORKLOAD = Workload(
    profiles={"deployments": DEPLOYED},
    knobs={"deployments": 0},
    clients=lambda plan: {
        DeployedWorker: int(plan.knobs["deployments"]),
        Repeater: min(1, int(plan.knobs["deployments"])),
    },
)
