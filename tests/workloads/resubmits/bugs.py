"""Planted bugs in the resubmission of tasks from backups."""

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.tasks import forgetting
from quorate.cluster.state_machine.workflows.steps import dormancy
from tests.workloads.resubmits.invariants import GOES_ON_AS_IT_WAS, WAITS_UNTIL_WHOLE
from tests.workloads.resubmits.removed_tasks import NOT_RUN_AGAIN


@planted("half-a-workflow-retried", removes=WAITS_UNTIL_WHOLE, profile="workflows")
def _half_a_workflow_retried(stack: ExitStack) -> None:
    replace(stack, dormancy, "objection", constant(None))


@planted("children-stay-dormant", removes=GOES_ON_AS_IT_WAS, profile="workflows")
def _children_stay_dormant(stack: ExitStack) -> None:
    replace(stack, dormancy, "is_dormant", constant(False))


@planted("removed-tasks-unrecorded", removes=NOT_RUN_AGAIN, profile="bodies")
def _removed_tasks_unrecorded(stack: ExitStack) -> None:
    replace(stack, forgetting, "note_task", constant(None))


@planted("removed-rows-unrecorded", removes=NOT_RUN_AGAIN, profile="archive")
def _removed_rows_unrecorded(stack: ExitStack) -> None:
    replace(stack, forgetting, "note_block", constant(None))
