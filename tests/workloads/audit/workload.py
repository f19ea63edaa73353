"""What the simulation runs for the audit trail."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.audit.clients import Auditor
from tests.workloads.audit.invariants import AuditPromises

AUDITED = WorkloadProfile(
    "people change settings and an application floods the audit trail, while nodes fail",
    (generators.change_leader, generators.kill, generators.isolate),
    (2.0, 4.0),
    {
        "nodes": (3,),
        "seconds": (15.0,),
        "auditors": (1,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "pause_seconds": (0.3,),
        **SMALL_TASKS,
        "snapshot_bytes": (4_000, 40_000),
    },
)
WORKLOAD = Workload(
    profiles={"audited": AUDITED},
    knobs={"auditors": 0},
    clients=lambda plan: {Auditor: plan.knobs["auditors"]},
    invariants=(AuditPromises,),
)
