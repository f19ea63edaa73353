"""Tasks that start at most once: which tasks these are, and how one ends when it is cut off.

It grants and ends no leases: `leases.py` does.

A new task is *marked* if its submission or its type says `max_attempts=1`. One whose submission
states no attempts is also marked by the lease of a worker whose handler says so, because the task
may be older than the type's options, and not every worker may store them. A task loses the mark
when it becomes a workflow. It is not prefetched. Its lease awaits its start until the worker
reports that, and the worker starts the handler only after the reply. For a worker that reports no
starts, the lease is the start.

If a lease ends without an outcome after the start, the task fails. A result with that lease's token
still completes the dead letter. A failed child gets no late result, because its parent has gone on.
Only a resume by id, of the task or of an ancestor, starts it again.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.constants import CELERY_CANCELLED, CELERY_MESSAGE
from quorate.base.values.new_task import LEFT_OUT_BITS, TaskSpec, replaceable_values
from quorate.base.values.rule_versions import AT_MOST_ONCE_FROM, CUT_OFF_FROM
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, is_dead_letter
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType

_CUT_OFF: Final = "the task was cut off after its start"


def marked(state: State, spec: TaskSpec) -> TaskSpec:
    """The *spec* for a new task. It must have the options of its type already."""
    if spec.policy.max_attempts != 1 or state.machine_version < AT_MOST_ONCE_FROM:
        return spec
    if is_of_celery(spec):
        return spec
    if spec.left_out & LEFT_OUT_BITS["max_attempts"]:
        options = state.of(OptionsByType).get(spec.type)
        if options is None or options.max_attempts != 1:
            return spec  # It is a node's default.
    return spec._replace(is_at_most_once=True)


def mark_unless_stated(state: State, task: Task) -> None:
    """Give one attempt to a task that was just leased to a handler with `max_attempts=1`."""
    spec = task.spec.plain
    is_exempt = spec.is_at_most_once or spec.has_steps or is_of_celery(spec)
    if spec.left_out & LEFT_OUT_BITS["max_attempts"] and not is_exempt:
        once = spec._replace(
            policy=spec.policy._replace(max_attempts=1),
            submitted=spec.submitted or replaceable_values(spec),  # A repetition must match it.
            is_at_most_once=True,
            pauses=False,
        )
        quota.change_spec(state, task, once)


def is_of_celery(spec: TaskSpec) -> bool:
    """Celery's messages have one attempt because Celery retries them, and expects redeliveries."""
    is_reported = spec.notify is not None and spec.notify.type == CELERY_CANCELLED
    return is_reported or spec.type == CELERY_MESSAGE


def has_started(task: Task, run: TaskRun) -> bool:
    """Whether a running task is marked, and its start is stored."""
    return task.spec.plain.is_at_most_once and not run.awaits_start


def error_of(why: str | None) -> str:
    """The error of a task that was cut off. *why* is as in `leases.give_back`."""
    return (
        f"{_CUT_OFF} ({why or 'handed back'}), and max_attempts=1 allows no second start: check "
        "whether it has had its effect before you resume it"
    )


def is_cut_off(state: State, task: Task) -> bool:
    """Whether *task* has ended because it was cut off, so that no resume by filters may run it."""
    error = None if task.run is None else task.run.error
    is_marked = task.spec.plain.is_at_most_once and state.machine_version >= CUT_OFF_FROM
    return is_marked and task.status.is_final and (error or "").startswith(_CUT_OFF)


def takes_late_result(task: Task, token: int) -> bool:
    """Whether *task* is a dead letter because its run with *token* was cut off."""
    run = task.run
    if run is None or not (task.spec.plain.is_at_most_once and is_dead_letter(task)):
        return False
    is_unreported = run.lease_token == token != run.accepted_token
    return is_unreported and (run.error or "").startswith(_CUT_OFF)
