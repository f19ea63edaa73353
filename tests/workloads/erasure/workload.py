"""What the simulation runs for erasure."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.erasure.clients import Customer
from tests.workloads.erasure.invariants import ErasurePromises
from tests.workloads.shapes import LARGE_BODIES, SMALL_BLOCKS

ERASED = WorkloadProfile(
    "tenants are erased while their tasks run or are archived, and nodes fail",
    (generators.change_leader, generators.kill, generators.isolate, generators.power_cut),
    (2.0, 5.0),
    {
        **SMALL_BLOCKS,
        **LARGE_BODIES,
        "nodes": (3,),
        "seconds": (12.0,),
        "customers": (2,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "pause_seconds": (0.3,),
        "burst": (1,),
        "erase_seconds": (45.0,),  # Few ordinary rounds help an erasure.
    },
)
WORKLOAD = Workload(
    profiles={"erased": ERASED},
    knobs={"customers": 0},
    clients=lambda plan: {Customer: plan.knobs["customers"]},
    invariants=(ErasurePromises,),
)
