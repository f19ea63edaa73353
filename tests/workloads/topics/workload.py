"""What the simulation runs for topics."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.topics.clients import Broadcaster

FLOODED = WorkloadProfile(
    "topics get more messages than the links can carry, and subscribers stall",
    (generators.kill, generators.isolate),
    (5.0, 9.0),
    {
        "nodes": (3,),
        "seconds": (20.0,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "broadcasters": (1,),
        "bytes_per_second": (300_000.0, 2_000_000.0),
        "is_upgraded": (False, False, True),
        "pause_seconds": (0.3,),
        **SMALL_TASKS,
    },
)
WORKLOAD = Workload(
    profiles={"flooded": FLOODED},
    knobs={"broadcasters": 0},
    clients=lambda plan: {Broadcaster: plan.knobs["broadcasters"]},
)
