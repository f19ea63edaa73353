"""What the simulation runs for schedules."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import Plan
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.schedules.clients import ScheduleAdmin
from tests.workloads.schedules.invariants import SchedulePromises

SCHEDULED = WorkloadProfile(
    "schedules run and change while leaders fail, or all nodes are down for a while",
    (generators.change_leader, generators.kill, generators.isolate, generators.power_cut),
    (2.0, 5.0),
    {
        "nodes": (3,),
        "seconds": (20.0, 30.0),
        "submitters": (1,),
        "workers": (2,),
        "readers": (0,),
        "schedulers": (1,),
        "pause_seconds": (0.3, 0.6),
        **SMALL_TASKS,
        "latency": ((0.005, 0.03),),
        "snapshot_bytes": (4_000, 40_000),
    },
)


def _ordinary_plan(plan: Plan) -> Plan:
    return plan.changed(schedulers=seeded_rng(plan.seed, "schedulers").choice((0, 0, 1)))


WORKLOAD = Workload(
    profiles={"scheduled": SCHEDULED},
    knobs={"schedulers": 0},
    clients=lambda plan: {ScheduleAdmin: plan.knobs["schedulers"]},
    invariants=(SchedulePromises,),
    ordinary_plan=_ordinary_plan,
)
