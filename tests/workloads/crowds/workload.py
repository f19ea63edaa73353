"""What the simulation runs for crowds."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.crowds.idle_fleet import IdleFleet
from tests.workloads.crowds.tagged_fleet import RoundRobinFleet, TaggedFleet
from tests.workloads.flow_control.tenants import QueueTurns, TaggedTurns
from tests.workloads.flow_control.workload import LIMITED

CROWDED = LIMITED._replace(
    why="idle workers send heartbeats, and tasks wait for many sets of limits, while nodes fail",
    shape={
        **LIMITED.shape,
        "is_crowded": (True,),
        "is_upgraded": (False, False, True),
        "submitters": (2,),
        "lease_seconds": (4.0,),
    },
)
WORKLOAD = Workload(
    profiles={"crowded": CROWDED},
    clients=lambda plan: dict.fromkeys((IdleFleet, TaggedFleet, RoundRobinFleet), plan.is_crowded),
    invariants=(QueueTurns, TaggedTurns),
)
