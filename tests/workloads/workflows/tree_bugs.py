"""Planted bugs in the rules for version 3 of replays: resumed children, keys and traces."""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.base.values.frozen_texts import STOPPED
from quorate.base.values.step_values import AFTER_FAILURE, CLEANUP, OPEN, StepStatus
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.records import step_rows
from quorate.cluster.state_machine.records.steps import NO_STAKE
from quorate.cluster.state_machine.tasks import cancellation, leases
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows import adding, resuming, runs
from quorate.cluster.state_machine.workflows.steps import (
    resumable_children,
    step_output,
    step_retries,
    step_traces,
    steps,
)
from tests.workloads.workflows import bugs as workflows

PROFILE = "trees"

bug_in = partial(workflows.bug_in, profile=PROFILE)
field_bug = partial(workflows.field_bug, profile=PROFILE)
skip_bug = partial(workflows.skip_bug, profile=PROFILE)

# Cancelled children, cleanups, patches and leases.


@bug_in(adding, "_cancel", "losers-overtaken", "a cancelled child's step stays open")
def _losers_overtaken(original: Any, state: Any, task: Any, names: list[str]) -> Any:
    count = original(state, task, names)
    for step in map(steps.of(state, task).by_name.__getitem__, names):
        if step.status is OPEN:
            steps.end(state, task, step, StepStatus.CANCELLED)
    return count


@bug_in(step_traces, "_keep_beginning", "cleanups-block-retries", "a cleanup undoes nothing")
def _cleanups_block_retries(original: Any, *args: Any) -> None:
    if args[-1].compensates == CLEANUP:
        args[-1].compensates = AFTER_FAILURE
    original(*args)


@bug_in(step_traces, "_on_a_path", "paths-forgotten", "a patch keeps traces of its steps")
def _paths_forgotten(_original: Any, *_args: Any) -> dict[str, None]:
    return {}


@bug_in(
    leases,
    "grant",
    "cut-off-code-unknown",
    "a lease says that other code was cut off",
    profile="sagas",
)
def _cut_off_code_unknown(original: Any, state: Any, task: Any, *rest: Any, **kwargs: Any) -> None:
    original(state, task, *rest, **kwargs)
    task.run.other_code_was_cut_off = False


@bug_in(
    runs,
    "advance",
    "cut-off-code-lasts",
    "a new step ends the doubt about other code",
    profile="sagas",
)
def _cut_off_code_lasts(original: Any, state: Any, task: Any, run: Any, **options: Any) -> None:
    before = run.other_code_was_cut_off
    original(state, task, run, **options)
    run.other_code_was_cut_off = before


# Resuming.

skip_bug(resuming, "_difference", "changed-children-resumed", "other data stop a retry")
skip_bug(resuming, "_has_compensated", "undone-children-fail", "a compensated child stops a retry")
skip_bug(resuming, "_pass_up", "stops-shown", "a stop reaches all ancestors unseen")
skip_bug(step_retries, "discard_unseen", "late-ends-shown", "no run sees the end of such a child")
skip_bug(step_output, "replace_children", "replaced-children-emit", "a new child has new values")


@bug_in(resumable_children, "stake_of", "children-start-over", "a retry resumes children")
def _children_start_over(*_args: Any) -> int:
    return NO_STAKE


@bug_in(
    resumable_children, "keep_children", "later-children-resumed", "`from` starts children anew"
)
def _later_children_resumed(original: Any, *args: Any) -> None:
    original(*args[:4], None)


@bug_in(resumable_children, "keep_children", "stopping-children-replaced", "a retry waits for them")
def _stopping_children_replaced(original: Any, *args: Any) -> None:
    state, task, record, lost, *rest = args
    original(state, task, record, [step for step in lost if step.status is not OPEN], *rest)


@bug_in(resuming, "stop", "stops-cancel-siblings", "a stop lets the other children finish")
def _stops_cancel_siblings(original: Any, state: Any, task: Any, stops: Any) -> None:
    original(state, task, stops)
    if not task.status.is_final:
        cancellation.abort(state, task, FAILED, STOPPED.words)


@bug_in(step_rows, "of_head", "children-lost-in-snapshots", "a snapshot has the waiting children")
def _children_lost_in_snapshots(original: Any, *args: Any) -> Any:
    record = original(*args)
    record.resumable = None
    return record


# Keys.

field_bug(Retry, "keys-never-kept", "a retry can keep all keys", keeps_keys=False)


@bug_in(step_retries, "_last_seen", "later-ends-seen", "a retry counts no later end as seen")
def _later_ends_seen(_original: Any, record: Any, _lost: Any, last_added: int) -> int:
    return step_retries._last_position(record, before=last_added)
