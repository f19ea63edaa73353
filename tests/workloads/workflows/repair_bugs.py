"""Planted bugs in the rules by which no repair repeats or loses work, and a cancel holds."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from typing import Any

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.step_values import CANCEL
from quorate.chaos.simulation.bugs import patching
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations import deleting, resumes
from quorate.cluster.state_machine.tasks import cancel_requests, retries
from quorate.cluster.state_machine.workflows import dependants, signals
from quorate.cluster.state_machine.workflows.records import KeptChildren
from quorate.cluster.state_machine.workflows.steps import (
    compensations,
    resumable_children,
    step_losses,
    step_retries,
    steps,
)
from tests.workloads.workflows.bugs import GROUP, bug_in, skip_bug

# Keys and ids.


@bug_in(resumes, "retry_of", "filters-renew-keys", "a resume by filters keeps keys", "mending")
def _filters_renew_keys(original: Any, *args: Any) -> Any:
    return replace(original(*args), keeps_keys=False)


# Compensations.


@bug_in(compensations, "resume_obstacle", "undoing-cut-short", "a compensation ends first", "sagas")
def _undoing_cut_short(original: Any, task: Any, start: Any, **options: Any) -> Any:
    goes_back = start is not None and not options["goes_forward"]
    return None if goes_back else original(task, start, **options)


# Cancels.

skip_bug(
    cancel_requests, "_reach_children", "failed-children-stay", "a cancel reaches them", "trees"
)
skip_bug(step_retries, "cancel_failures", "failures-outlast-cancels", "it replaces them", "trees")


@bug_in(step_losses, "resumed_steps", "resumes-drop-cancels", "a resume keeps a cancel", "sagas")
def _resumes_drop_cancels(original: Any, task: Any, *args: Any, **kwargs: Any) -> Any:
    lost, cancel = original(task, *args, **kwargs), task.run.steps.by_name.get(CANCEL)
    return lost if cancel in (None, *lost) else [*lost, cancel]


@bug_in(
    cancel_requests, "_request", "dead-cancels-lost", "a dead letter remembers a cancel", "sagas"
)
def _dead_cancels_lost(original: Any, state: Any, task: Any) -> Any:
    return (task.status is FAILED and compensations.owes_steps(task)) or original(state, task)


@patching.planted(
    "unseen-cancels-end", "a compensated dead letter stays one", profile="trees", group=GROUP
)
def _unseen_cancels_end(stack: ExitStack) -> None:
    patching.replace(
        stack, cancel_requests, "UNSEEN_CANCELS_FROM", lambda _original: NEWEST_VERSION + 1
    )


@bug_in(
    resumable_children,
    "can_resume",
    "cancelled-children-run",
    "a cancelled child stays so",
    "trees",
)
def _cancelled_children_run(_original: Any, child: Any) -> bool:
    return child.status in retries.RETRYABLE


# Signals, dependants and deletions.

skip_bug(retries, "_resume_dependants", "dependants-stay-cancelled", "a resume brings them back")


@bug_in(deleting, "must_be_cancelled", "workflows-deleted", "they must end first", "pruning")
def _workflows_deleted(*_args: Any) -> bool:
    return False


@bug_in(signals, "store", "dead-signals-lost", "a failed workflow stores signals")
def _dead_signals_lost(
    original: Any, state: Any, task: Any, name: str, *rest: Any, **kwargs: Any
) -> Any:
    if task.status is FAILED:
        return steps.of(state, task).next_signal(name)
    return original(state, task, name, *rest, **kwargs)


@bug_in(dependants, "note", "dependants-expire", "a dependant is kept as long as the dead letter")
def _dependants_expire(original: Any, state: Any, *args: Any) -> None:
    original(state, *args)
    released = state.of(KeptChildren).released
    released[-1] = released[-1]._replace(until_ms=0)
