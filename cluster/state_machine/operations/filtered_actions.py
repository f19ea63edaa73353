"""Actions on the tasks that match a filter: retry, resume, cancel, delete, wake, run now, erase.

An action checks each task against the filter when it reaches that task. It skips the tasks that
were submitted, replaced by debounce or ended after the action was requested.

Each task is changed as if it had been named in a request of its own. If that request would be
refused, the task is skipped. `ancestors.py` has the rules for children.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from types import MappingProxyType
from typing import NamedTuple

from quorate.base.values.rule_versions import ERASING_FROM, SHORT_SEARCHES_FROM
from quorate.cluster.state_machine.archive.records import TaskClass
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.model import FAILED, PROCESSING, TaskStatus
from quorate.cluster.state_machine.operations import ancestors, deleting
from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.records import pauses, text_search
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    cancel_requests,
    cancellation,
    restoring,
    retries,
    running_now,
    transitions,
)
from quorate.cluster.state_machine.workflows.records import Deletions
from quorate.cluster.state_machine.workflows.steps import dependencies, family, steps, waking

CHANGES_A_STEP_MAX = 20
EXAMINED_A_UNIT = 50  # Changing one task takes about as long as examining this many tasks.
_SEARCH_FACTOR = 10  # Filters for content, errors or metadata make examining this much dearer.


class Action(NamedTuple):
    """What an action does to a task, and to which tasks it applies."""

    applies: Callable[[State, Task], bool]
    act: Callable[[State, Task], object]
    applies_to_archived: Callable[[TaskClass], bool]
    # `retry` starts with the oldest tasks, so that they run again in the order of submission. Most
    # other actions start with the newest tasks, because workers keep taking the oldest ones.
    is_oldest_first: bool = False


def advance(state: State, operation: Operation, filter_: TaskFilter) -> None:
    """Take one step: examine some tasks and change those that match.

    This function subtracts the cost of the step from the work budget `units_left`, except for one
    unit, which the caller subtracts.
    """
    changes_max = min(CHANGES_A_STEP_MAX, state.units_left)
    found: dict[Task, None] = {}
    examined, is_over = 0, False
    is_slow = state.machine_version >= SHORT_SEARCHES_FROM and (
        filter_.reads_content or filter_.error is not None or bool(filter_.meta)
    )
    factor = _SEARCH_FACTOR if is_slow else 1
    for candidate in candidates(state, operation, filter_):
        result = _searched(state, operation, candidate, filter_)
        task = None if result is None else result.task
        chain = [] if task is None else ancestors.lineage(state, operation, task)
        above = _matching(state, operation, filter_, chain[:-1]) if len(chain) > 1 else []
        if result is None or above is None:  # The leader must first search stored bodies.
            operation.awaits_matches = True
            break
        operation.cursor = result.cursor
        examined += (result.examined + result.surcharge) * factor if is_slow else result.examined
        examined += len(chain[1:]) * ancestors.ANCESTOR_COST * factor
        task = decide(state, operation, chain, above) if chain else None
        if task is not None and task not in found:
            found[task] = None
            if task_steps := steps_of(task):
                examined += len(task_steps.by_name) * EXAMINED_A_UNIT // steps.STEPS_A_UNIT
        if len(found) == changes_max or examined >= changes_max * EXAMINED_A_UNIT:
            break
    else:
        is_over = True
    for task in found:  # Only now, because a change alters the lists that the search walks.
        change(state, operation, task)
    if is_over and not awaits_children(state):
        state.of(Operations).finish(operation, state.now.cluster_ms)
    units = len(found) + examined // EXAMINED_A_UNIT
    state.units_left = max(state.units_left - max(units - 1, 0), 1)


def awaits_children(state: State) -> bool:
    """Whether the current operation is a deletion that must let children follow their parents."""
    operation = state.of(Operations).current if state.of(Deletions).orphans else None
    return operation is not None and operation.descendants_in is not None


def decide(state: State, operation: Operation, chain: list[Task], above: list[Task]) -> Task | None:
    """The task to change for the match that ends *chain*. *above* are its matching ancestors.

    A match that must be reported as skipped is counted in `operation.skipped`.
    """
    if not concerns(state, operation, chain[-1]):
        return None
    target = target_of(state, operation, chain, above)
    if target.is_skipped:
        operation.skipped += 1
    return target.task


def target_of(
    state: State, operation: Operation, chain: list[Task], above: list[Task]
) -> ancestors.Target:
    """Like `decide`, for a task that `concerns` the operation. This changes nothing."""
    action = action_of(operation)

    def is_changed(task: Task) -> bool:
        must_end_first = _must_end_first(state, operation, task)
        return must_end_first or is_meant(state, action, task, operation.end)

    if operation.kind in (OperationKind.CANCEL, OperationKind.DELETE):
        return ancestors.target(state, operation, chain, above, is_changed)
    return ancestors.Target(chain[-1])


def change(state: State, operation: Operation, task: Task) -> None:
    """Apply the operation's action to *task*, and count that."""
    deletion = deleting.requested(state, operation.descendants_in, operation.id)
    if deletion is None:
        restoring.restore(state, task)
        if operation.visible is None and not operation.keeps_keys:
            action_of(operation).act(state, task)
        else:  # Only a retry has these options.
            retries.begin_anew(
                state, task, keeps_keys=operation.keeps_keys, visible=operation.visible
            )
    elif _must_end_first(state, operation, task):
        deleting.defer(state, task, deletion)
        return
    else:
        deleting.delete(state, task, deletion)
    operation.count(task)


def _must_end_first(state: State, operation: Operation, task: Task) -> bool:
    """Whether *task* has outlasted its parent. It is being cancelled then, and may compensate."""
    if operation.descendants_in is None or not task.spec.is_child or task.status.is_final:
        return False
    is_damaged = operation.filter is not None and operation.filter.is_damaged
    return not is_damaged and family.parent_of(state, task) is None


def _matching(
    state: State, operation: Operation, filter_: TaskFilter, tasks: list[Task]
) -> list[Task] | None:
    """Those of *tasks* that match. None if the leader must first search their stored bodies."""
    selected = ancestors.selected(filter_.in_wall_time(state.calendar_offset_ms), tasks)
    results = [_searched(state, operation, SearchStep(0, 0, task), filter_) for task in selected]
    if None in results:
        return None
    return [result.task for result in results if result and result.task]


def candidates(state: State, operation: Operation, filter_: TaskFilter) -> Iterator[SearchStep]:
    """The operation's search from its cursor on, with all filters but those for content."""
    listing = state.tables.listing
    is_oldest_first = ACTIONS[operation.kind].is_oldest_first
    search = listing.search_oldest_first if is_oldest_first else listing.search
    return search(operation.cursor, filter_.in_wall_time(state.calendar_offset_ms))


def _searched(
    state: State, operation: Operation, step: SearchStep, filter_: TaskFilter
) -> SearchStep | None:
    """Apply the filters for content. None if the leader must first search the task."""
    task = step.task
    if task is None or not filter_.reads_content:
        return step
    text = None if filter_.arguments else filter_.text  # With arguments, the leader decides all.
    if text is not None and text_search.is_inline(task):
        return text_search.with_text(step, text, state.read)
    error = None if task.run is None else task.run.error
    work = text_search.WORK_MIN + len(error or "") // text_search.BYTES_PER_CHECK
    step = step._replace(examined=step.examined + work)
    is_in_error = text is not None and text_search.is_in_error(task, text)
    if is_in_error or task.number in operation.with_text:
        return step
    is_known = task.number in operation.without_text
    if is_known or not concerns(state, operation, task):
        return step._replace(task=None)
    return None


def is_meant(state: State, action: Action, task: Task, end: int) -> bool:
    """Whether the action changes *task*, which matches the filter. *end* is `Operation.end`."""
    if state.of(DebounceKeys).is_replaced_after(task, end):
        return False
    return action.applies(state, task) and not (task.status.is_final and task.sort_key > end)


def concerns(state: State, operation: Operation, task: Task) -> bool:
    """Whether *operation* changes a task that matches, or must report that it has skipped it.

    A deletion skips the tasks that run, or that have ended since it was requested. It reports
    them as skipped, unless it has the filter `status`: then nobody has asked to delete them.
    It always reports the unfinished workflows.
    """
    filter_, is_deletion = operation.filter, operation.kind is OperationKind.DELETE
    reports = is_deletion and filter_ is not None and filter_.status is None
    reports |= is_deletion and deleting.must_be_cancelled(state, task)
    if reports and state.machine_version >= ERASING_FROM:
        return not state.of(DebounceKeys).is_replaced_after(task, operation.end)
    return is_meant(state, action_of(operation), task, operation.end)


def action_of(operation: Operation) -> Action:
    """The action of any operation but a purge."""
    filter_ = operation.filter
    return ACTIONS[OperationKind.RETRY] if filter_ is None else action_for(operation.kind, filter_)


def action_for(kind: OperationKind, filter_: TaskFilter) -> Action:
    """The action of a *kind*. A damaged workflow could not compensate, so it is deleted at once."""
    is_of_damaged = kind is OperationKind.DELETE and filter_.is_damaged
    return ACTIONS[kind]._replace(applies=_is_idle) if is_of_damaged else ACTIONS[kind]


def _is_idle(_state: State, task: Task) -> bool:
    return task.status is not PROCESSING


def _can_be_resumed(task: Task) -> bool:
    return task.status in retries.RETRYABLE or pauses.has_pause(task)


def _erase(state: State, task: Task) -> None:
    cancellation.force(state, task)
    transitions.delete(state, task)


ACTIONS: Mapping[OperationKind, Action] = MappingProxyType(
    {
        OperationKind.RETRY: Action(
            retries.is_retryable,
            retries.begin_anew,
            lambda class_: class_.status in retries.RETRYABLE and not class_.is_child,
            is_oldest_first=True,
        ),
        # `archived_tasks.py` carries out the next three, because they need the ancestors too.
        OperationKind.RETRY_CHILDREN: Action(
            lambda _state, task: task.spec.is_child and _can_be_resumed(task),
            retries.begin_anew,
            lambda class_: class_.status in retries.RETRYABLE and class_.is_child,
            is_oldest_first=True,
        ),
        OperationKind.RESUME: Action(
            lambda _state, task: _can_be_resumed(task),
            retries.begin_anew,
            lambda class_: class_.status in retries.RETRYABLE,
            is_oldest_first=True,
        ),
        OperationKind.CANCEL_FAILED: Action(
            lambda _state, task: task.status is FAILED or dependencies.is_stranded(task),
            cancel_requests.cancel_match,
            lambda class_: class_.status in (FAILED, TaskStatus.CANCELLED),
            is_oldest_first=True,
        ),
        OperationKind.CANCEL: Action(
            lambda _state, task: cancellation.is_cancellable(task),
            cancel_requests.cancel_match,
            lambda _class: False,
        ),
        OperationKind.DELETE: Action(
            lambda state, task: (
                _is_idle(state, task) and not deleting.must_be_cancelled(state, task)
            ),
            transitions.delete,
            lambda _class: True,
        ),
        OperationKind.WAKE: Action(
            lambda _state, task: waking.is_wakeable(task), waking.request, lambda _class: False
        ),
        OperationKind.RUN_NOW: Action(
            running_now.backs_off, running_now.end_backoff, lambda _class: False
        ),
        # A parent goes before its children, whose end would let it run again.
        OperationKind.ERASE: Action(
            lambda _state, _task: True, _erase, lambda _class: True, is_oldest_first=True
        ),
    }
)
