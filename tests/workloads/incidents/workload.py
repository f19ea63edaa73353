"""What the simulation runs for incidents."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.incidents.clients import Responder
from tests.workloads.incidents.invariants import IncidentPromises

INCIDENTS = WorkloadProfile(
    "failed and retrying tasks are selected by their errors and arguments while nodes fail",
    (generators.change_leader, generators.kill),
    (2.0, 4.0),
    {
        "responders": (1, 2),
        "nodes": (3,),
        "seconds": (5.0,),
        "workers": (3,),
        "submitters": (0,),
        "stewards": (0,),
        "pause_seconds": (0.1,),
        "block_rows": (0, 4, 4),
    },
)
WORKLOAD = Workload(
    profiles={"incidents": INCIDENTS},
    knobs={"responders": 0},
    clients=lambda plan: {Responder: plan.knobs["responders"]},
    invariants=(IncidentPromises,),
)
