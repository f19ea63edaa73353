"""What the simulation runs for owners."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.owners.clients import Deployer
from tests.workloads.owners.invariants import OwnerPromises

DEPLOYED = WorkloadProfile(
    "several applications declare and prune the same settings while nodes fail",
    (generators.change_leader, generators.kill, generators.isolate),
    (1.5, 3.0),
    {
        "nodes": (3,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "deployers": (2,),
        "pause_seconds": (0.3,),
        **SMALL_TASKS,
        "snapshot_bytes": (4_000,),
    },
)
WORKLOAD = Workload(
    profiles={"deployed": DEPLOYED},
    knobs={"deployers": 0},
    clients=lambda plan: {Deployer: plan.knobs["deployers"]},
    invariants=(OwnerPromises,),
)
