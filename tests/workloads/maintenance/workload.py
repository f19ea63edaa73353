"""What the simulation runs for maintenance."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.maintenance.clients import Maintainer
from tests.workloads.maintenance.invariants import MaintenancePromises
from tests.workloads.shapes import SMALL_BLOCKS

HELD = WorkloadProfile(
    "an operator holds the cluster and refuses types while tasks run, and nodes fail",
    (generators.change_leader, generators.kill, generators.cut_clients),
    (3.0, 6.0),
    {
        **SMALL_BLOCKS,
        "block_rows": (0, 4),
        "nodes": (3,),
        "seconds": (28.0,),  # No worker is declared lost in the first 15 s.
        "maintainers": (1,),
        "submitters": (1,),
        "workers": (2,),
        "readers": (0,),
        "schedulers": (0, 1),
        "limiters": (0, 1),
        "workflow_users": (0, 0, 1),
        "step_workers": (1,),
        "store_users": (0, 0, 1),
        "pause_seconds": (0.3, 0.6),
        **SMALL_TASKS,
        "lease_seconds": (1.5, 4.0),
        "snapshot_bytes": (4_000, 40_000),
    },
)
WORKLOAD = Workload(
    profiles={"held": HELD},
    knobs={"maintainers": 0},
    clients=lambda plan: {Maintainer: plan.knobs["maintainers"]},
    refuses_writes=lambda plan: bool(plan.knobs["maintainers"]),
    invariants=(MaintenancePromises,),
)
