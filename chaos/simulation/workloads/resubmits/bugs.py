"""Planted bugs in workflows from backups."""

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.chaos.simulation.workloads.resubmits.invariants import (
    GOES_ON_AS_IT_WAS,
    WAITS_UNTIL_WHOLE,
)
from quorate.cluster.state_machine.resubmitting import importing
from quorate.cluster.state_machine.tasks import dormancy


@planted("half-a-workflow-retried", removes=WAITS_UNTIL_WHOLE, profile="workflows")
def _half_a_workflow_retried(stack: ExitStack) -> None:
    replace(stack, dormancy, "objection", constant(None))


@planted("resubmit-forgets-keys", removes=GOES_ON_AS_IT_WAS, profile="workflows")
def _resubmit_forgets_keys(stack: ExitStack) -> None:
    replace(stack, importing, "add_discarded", constant(None))


@planted("children-stay-dormant", removes=GOES_ON_AS_IT_WAS, profile="workflows")
def _children_stay_dormant(stack: ExitStack) -> None:
    replace(stack, dormancy, "is_dormant", constant(False))
