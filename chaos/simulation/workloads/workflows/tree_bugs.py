"""Planted bugs in the rules for version 3 of replays: resumed children, keys and traces."""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.chaos.simulation.workloads.workflows import bugs as workflows
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.records import step_rows
from quorate.cluster.state_machine.records.steps import NO_STAKE
from quorate.cluster.state_machine.step_values import (
    AFTER_FAILURE,
    CLEANUP,
    OPEN,
    STOPPED,
    StepStatus,
)
from quorate.cluster.state_machine.tasks import (
    cancellation,
    leases,
    step_output,
    step_retries,
    steps,
)
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows import adding, resuming, runs

PROFILE = "trees"

_around = partial(workflows._around, profile=PROFILE)
_overridden = partial(workflows._overridden, profile=PROFILE)
_skipped = partial(workflows._skipped, profile=PROFILE)

# Cancelled children, cleanups, patches and leases.


@_around(adding, "_cancel", "losers-overtaken", "a cancelled child's step stays open")
def _losers_overtaken(original: Any, state: Any, task: Any, names: list[str]) -> Any:
    count = original(state, task, names)
    for step in map(steps.of(state, task).by_name.__getitem__, names):
        if step.status is OPEN:
            steps.end(state, task, step, StepStatus.CANCELLED)
    return count


@_around(step_retries, "_keep_beginning", "cleanups-block-retries", "a cleanup undoes nothing")
def _cleanups_block_retries(original: Any, *given: Any) -> None:
    if given[-1].compensates == CLEANUP:
        given[-1].compensates = AFTER_FAILURE
    original(*given)


@_around(step_retries, "_on_a_path", "paths-forgotten", "a patch keeps traces of its steps")
def _paths_forgotten(_original: Any, *_given: Any) -> dict[str, None]:
    return {}


@_around(
    leases,
    "grant",
    "cut-off-code-unknown",
    "a lease says that other code was cut off",
    profile="sagas",
)
def _cut_off_code_unknown(original: Any, state: Any, task: Any, *rest: Any, **named: Any) -> None:
    original(state, task, *rest, **named)
    task.run.other_code_was_cut_off = False


@_around(
    runs,
    "advance",
    "cut-off-code-lasts",
    "a new step ends the doubt about other code",
    profile="sagas",
)
def _cut_off_code_lasts(original: Any, state: Any, task: Any, run: Any) -> None:
    before = run.other_code_was_cut_off
    original(state, task, run)
    run.other_code_was_cut_off = before


# Resuming.

_overridden(Retry, "anew-ignored", "a retry can start a child anew", anew=())
_skipped(resuming, "_difference", "changed-children-resumed", "other data stop a retry")
_skipped(resuming, "_has_compensated", "undone-children-fail", "a compensated child stops a retry")
_skipped(resuming, "_pass_up", "stops-shown", "a stop reaches all ancestors unseen")
_skipped(step_retries, "discard_unseen", "late-ends-shown", "no run sees the end of such a child")
_skipped(step_output, "replace_children", "replaced-children-emit", "a new child has new values")


@_around(step_retries, "stake_of", "children-start-over", "a retry resumes children")
def _children_start_over(*_given: Any) -> int:
    return NO_STAKE


@_around(step_retries, "_keep_children", "later-children-resumed", "`from` starts children anew")
def _later_children_resumed(original: Any, *given: Any) -> None:
    original(*given[:-1], None)


@_around(step_retries, "_keep_children", "stopping-children-replaced", "a retry waits for them")
def _stopping_children_replaced(original: Any, *given: Any) -> None:
    *first, lost, start = given
    original(*first, [step for step in lost if step.status is not OPEN], start)


@_around(resuming, "stop", "stops-cancel-siblings", "a stop lets the other children finish")
def _stops_cancel_siblings(original: Any, state: Any, task: Any, stops: Any) -> None:
    original(state, task, stops)
    if not task.status.is_final:
        cancellation.abort(state, task, FAILED, STOPPED)


@_around(step_rows, "of_head", "children-lost-in-snapshots", "a snapshot has the waiting children")
def _children_lost_in_snapshots(original: Any, *given: Any) -> Any:
    own = original(*given)
    own.resumable = None
    return own


# Keys.

_overridden(Retry, "keys-never-kept", "a retry can keep all keys", keeps_keys=False)


@_around(step_retries, "needs_new_key", "uncertain-keys-change", "an unknown outcome keeps its key")
def _uncertain_keys_change(original: Any, task: Any, step: Any, **named: Any) -> Any:
    is_uncertain = step.is_uncertain
    step.is_uncertain = False
    needs = original(task, step, **named)
    step.is_uncertain = is_uncertain
    return needs


@_around(step_retries, "_last_shown", "later-ends-seen", "a retry counts no later end as seen")
def _later_ends_seen(_original: Any, own: Any, _lost: Any, last_added: int) -> int:
    return step_retries._last_position(own, before=last_added)
