"""What the simulation runs for the limits of functions."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.shapes import NO_COMMON_CLIENTS
from tests.workloads.step_limits.clients import AgentUser, AgentWorker
from tests.workloads.step_limits.invariants import StepLimitPromises

STEP_LIMITS = WorkloadProfile(
    "the functions of workflows wait for rates, pause them and upload results while nodes fail",
    (generators.change_leader, generators.kill, generators.cut_clients),
    (3.0, 6.0),
    {
        "agent_workers": (3,),
        "nodes": (3,),
        "seconds": (16.0,),  # A function that waits is reviewed after 10 s.
        **NO_COMMON_CLIENTS,
        "is_upgraded": (False,),
        "pause_seconds": (0.15, 0.3),
        "snapshot_bytes": (4_000, 40_000),
    },
)
WORKLOAD = Workload(
    profiles={"step-limits": STEP_LIMITS},
    knobs={"agent_workers": 0},
    clients=lambda plan: {
        AgentWorker: plan.knobs["agent_workers"],
        AgentUser: plan.knobs["agent_workers"] > 0,
    },
    invariants=(StepLimitPromises,),
)
