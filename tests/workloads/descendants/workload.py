"""What the simulation runs for descendants."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.descendants.clients import Pruner
from tests.workloads.descendants.invariants import (
    DescendantPromises,
    SparedPromises,
)
from tests.workloads.workflows.workload import WORKFLOWS

PRUNING = WORKFLOWS._replace(
    why="workflows with children are cancelled and deleted, by their ids and by filters",
    shape={
        **WORKFLOWS.shape,
        "pruners": (1,),
        "seconds": (10.0,),
        "nodes": (1, 1, 1, 3),
        "workflow_users": (1,),
        "submitters": (0,),
        "workers": (0,),
        "limiters": (0,),
        "step_workers": (5,),
        "pause_seconds": (0.1,),
        "block_rows": (0, 2),
    },
)
WORKLOAD = Workload(
    profiles={"pruning": PRUNING},
    knobs={"pruners": 0},
    clients=lambda plan: {Pruner: plan.knobs["pruners"]},
    invariants=(DescendantPromises, SparedPromises),
)
