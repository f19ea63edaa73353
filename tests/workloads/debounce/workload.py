"""What the simulation runs for debounce."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.debounce.clients import Editor
from tests.workloads.debounce.invariants import DebouncePromises

DEBOUNCED = WorkloadProfile(
    "bursts of debounced submissions arrive late and twice, while nodes fail",
    (generators.change_leader, generators.kill, generators.isolate, generators.power_cut),
    (2.0, 4.0),
    {
        "nodes": (3,),
        "seconds": (10.0,),
        "editors": (2,),
        "submitters": (1,),
        "workers": (3,),
        "readers": (0,),
        "stewards": (0,),
        "pause_seconds": (0.3,),
        "burst": (1,),
    },
)
WORKLOAD = Workload(
    profiles={"debounced": DEBOUNCED},
    knobs={"editors": 0},
    clients=lambda plan: {Editor: plan.knobs["editors"]},
    invariants=(DebouncePromises,),
)
