"""What the simulation runs for workflows."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, Plan
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.disk_quota.workload import SMALL_QUOTAS
from tests.workloads.workflows.attempt_worker import AttemptWorker
from tests.workloads.workflows.clients import WorkflowUser
from tests.workloads.workflows.evidence import changes_in, with_workflows
from tests.workloads.workflows.invariants import judge_workflows

WORKFLOWS = WorkloadProfile(
    "workflows run, and are signalled, cancelled and retried, while workers and nodes fail",
    (generators.change_leader, generators.kill, generators.kill, generators.power_cut),
    (5.0, 9.0),
    {
        "nodes": (1, 3),
        "seconds": (24.0,),  # No worker is declared lost in the first 15 s.
        "submitters": (0, 1),
        "workers": (0, 1),
        "step_workers": (2, 3),
        "workflow_users": (1, 2),
        "readers": (0,),
        "limiters": (0, 0, 1),
        "is_upgraded": (False, False, False, True),
        "pause_seconds": (0.3, 0.6),
        **SMALL_TASKS,
        "lease_seconds": (1.5, 4.0),
        "snapshot_bytes": (4_000, 40_000),
    },
)
SAGAS = WORKFLOWS._replace(
    why="the functions of workflows raise, hang and crash, and their handlers compensate",
    shape={
        **WORKFLOWS.shape,
        "has_sagas": (True,),  # Workflows have mostly functions, and always a compensation.
        "seconds": (10.0, 10.0, 36.0),  # It takes long until a function is blamed for lost workers.
        "nodes": (1, 1, 3),
        "submitters": (0,),
        "workers": (0,),
        "limiters": (0,),
        "step_workers": (5,),
        "workflow_users": (1,),
        "lease_seconds": (1.5,),
    },
)
TREES = SAGAS._replace(
    why="workflows with children are retried, which resumes those children or stops",
    shape={
        **SAGAS.shape,
        "has_trees": (True,),  # Sagas have children, and users retry them often.
        "seconds": (10.0, 10.0, 10.0, 20.0),
        "nodes": (1, 1, 1, 3),
        "pause_seconds": (0.1,),
        "step_workers": (4,),
        "block_rows": (0, 0, 4),
    },
)
MENDING = TREES._replace(
    why="children are retried by themselves, are erased, or lie outside the queues of a retry",
    shape={**TREES.shape, "has_mending": (True,)},
)
CROWDED_TREES = TREES._replace(
    why="parents compete with waiting children for the slots of one worker",
    shape={**TREES.shape, "nodes": (1,), "step_workers": (1,)},
)
FULL_WORKFLOWS = SMALL_QUOTAS._replace(
    why="children end after the disk quota has shrunk below what is in use",
    shape={
        **SMALL_QUOTAS.shape,
        "disk_quotas": ((1_200_000, 1_200_000, 400_000, 400_000, 200_000),),
        "emitters": (0,),
        "step_workers": (2,),
        "workflow_users": (2,),
    },
)
WITH_WORKFLOWS = 0.4  # The share of ordinary plans that have workflows.


def _ordinary_plan(plan: Plan) -> Plan:
    rng = seeded_rng(plan.seed, "workflows")
    if plan.seed >= ALL_FEATURES_FROM and rng.random() < WITH_WORKFLOWS:
        return plan.changed(workflow_users=1, step_workers=2, is_upgraded=rng.random() < 0.15)
    return plan


WORKLOAD = Workload(
    profiles={
        "workflows": WORKFLOWS,
        "sagas": SAGAS,
        "trees": TREES,
        "mending": MENDING,
        "crowded-trees": CROWDED_TREES,
        "full-workflows": FULL_WORKFLOWS,
    },
    knobs={"has_sagas": False, "has_trees": False, "has_mending": False},
    clients=lambda plan: {WorkflowUser: plan.workflow_users, AttemptWorker: plan.step_workers},
    at_end=lambda run: judge_workflows(changes_in(run)),
    ordinary_plan=_ordinary_plan,
    evidence=with_workflows,
)
