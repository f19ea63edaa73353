"""What the simulation runs for batches."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.batches.clients import BatchWorker, ItemSubmitter
from tests.workloads.batches.invariants import BatchPromises

BATCHES = WorkloadProfile(
    "workers run batches, of which some raise or kill their worker, while nodes fail",
    (generators.kill, generators.change_leader, generators.cut_clients),
    (5.0, 9.0),
    {
        "batchers": (2, 3),
        "seconds": (25.0,),
        "submitters": (0,),
        "workers": (0,),  # They would take the items behind those that gather.
        "is_upgraded": (False,),
        "readers": (0,),
        "pause_seconds": (0.3,),
        "burst": (1, 3),
        "payload_bytes": (16,),
        "lease_seconds": (1.5,),
    },
)
WORKLOAD = Workload(
    profiles={"batches": BATCHES},
    knobs={"batchers": 0},
    clients=lambda plan: {
        BatchWorker: plan.knobs["batchers"],
        ItemSubmitter: plan.knobs["batchers"] > 0,
    },
    invariants=(BatchPromises,),
)
