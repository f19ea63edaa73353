"""What the simulation runs for flow control."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import Plan
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.flow_control.clients import (
    EarlyUser,
    LimitAdmin,
    LimitCreator,
)
from tests.workloads.flow_control.invariants import FlowPromises
from tests.workloads.flow_control.tenants import TenantTurns

LIMITED = WorkloadProfile(
    "keys, limits and tenant fairness delay tasks while leaders and other nodes fail",
    (generators.change_leader, generators.kill, generators.isolate),
    (2.0, 5.0),
    {
        "nodes": (3,),
        "submitters": (3,),
        "workers": (3, 4),
        "readers": (0,),
        "limiters": (1,),
        "early_users": (1,),
        "pause_seconds": (0.1,),
        "burst": (1, 4),
        "payload_bytes": (16,),
        "lease_seconds": (4.0, 15.0),
        "snapshot_bytes": (4_000, 40_000),
    },
)


def _ordinary_plan(plan: Plan) -> Plan:
    return plan.changed(limiters=seeded_rng(plan.seed, "limiters").choice((0, 0, 1)))


WORKLOAD = Workload(
    profiles={"limited": LIMITED},
    knobs={"early_users": 0},
    clients=lambda plan: {
        LimitAdmin: plan.limiters,
        LimitCreator: min(1, plan.limiters + plan.workflow_users),
        EarlyUser: int(plan.knobs["early_users"]),
    },
    invariants=(FlowPromises, TenantTurns),
    ordinary_plan=_ordinary_plan,
)
