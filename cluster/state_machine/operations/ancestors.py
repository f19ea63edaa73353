"""What a bulk action does about a child that matches, given its ancestors.

An action goes from the newest task to the oldest, so it meets a child before its parent. If an
ancestor matches too, the action changes that ancestor at once, because it may no longer match when
its turn comes. The child is then affected just as by a request that names the ancestor.

Only ancestors in memory count. An archived one has ended, so it neither waits nor compensates.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from itertools import pairwise
from typing import Final, NamedTuple

from quorate.base.values.rule_versions import TREES_FROM
from quorate.base.values.step_values import OPEN
from quorate.cluster.state_machine.operations.records import Operation, OperationKind
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.records.steps import Step
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import with_error
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Deletions
from quorate.cluster.state_machine.workflows.steps import compensations, family

ANCESTOR_COST: Final = 30  # Examining an ancestor costs as much as this many plain tasks.


class Target(NamedTuple):
    """The task that an action changes because of a match: that task, an ancestor, or none."""

    task: Task | None
    is_skipped: bool = False  # Whether it must report that the matching task stays as it is.


_SKIPPED: Final = Target(None, is_skipped=True)


def lineage(state: State, operation: Operation, task: Task) -> list[Task]:
    """*task*, and those of its ancestors that matter to *operation*. The oldest comes first."""
    if not task.spec.is_child or state.machine_version < TREES_FROM:
        return [task]
    if operation.kind is OperationKind.DELETE:
        # A damaged compensation could not run.
        is_damaged = operation.filter is not None and operation.filter.is_damaged
        includes_ancestors = operation.descendants_in is not None and not is_damaged
    else:
        includes_ancestors = operation.kind in (OperationKind.CANCEL, OperationKind.PURGE)
    return family.lineage(state, task)[::-1] if includes_ancestors else [task]


def selected(filter_: TaskFilter, tasks: list[Task]) -> list[Task]:
    """Those of *tasks* that match all filters but those for content."""
    return [result.task for result in with_error(filter_.select(tasks), filter_) if result.task]


def target(
    state: State,
    operation: Operation,
    chain: list[Task],
    matching: Container[Task],
    applies: Callable[[Task], bool],
) -> Target:
    """Decide about the last task of a `lineage`, for a cancellation or a deletion.

    *matching* are the ancestors that match too. *applies* says whether the action applies to one.
    """
    if operation.kind is OperationKind.CANCEL:
        return _of_cancel(chain, matching, applies)
    queues = operation.descendants_in
    hidden = [at for at, task in enumerate(chain) if not matches(queues, task.spec.queue)]
    for at, task in enumerate(chain):
        # A deletion stops at a descendant in a hidden queue, so it may not reach the last task.
        leads_down = not hidden or at > hidden[-1]
        if leads_down and (deletion := state.of(Deletions).deferred.get(task.number)):
            # It will be deleted when it ends. That is a skip only if another request has asked.
            return Target(None, is_skipped=deletion.operation_id != operation.id)
        if at > 0 and compensates(chain[at - 1], task):
            return _SKIPPED
        if leads_down and task in matching:
            return Target(task) if applies(task) else _SKIPPED
    return Target(chain[-1]) if applies(chain[-1]) else _SKIPPED


def _of_cancel(
    chain: list[Task], matching: Container[Task], applies: Callable[[Task], bool]
) -> Target:
    if is_in_compensation(chain):
        return _SKIPPED
    for task in chain[:-1]:
        if task in matching and applies(task):
            return Target(task)
        if task.run is not None and task.run.cancel_requested and not task.status.is_final:
            return Target(None)  # The ancestor's cancellation will reach the task.
    return Target(chain[-1])


def is_in_compensation(chain: list[Task]) -> bool:
    """Whether the last task of a `lineage` compensates, or descends from a task that does."""
    return any(compensates(parent, child) for parent, child in pairwise(chain))


def compensates(parent: Task, child: Task) -> bool:
    """Whether *parent* waits for *child*, and a request to cancel the parent leaves that alone."""
    step = family.step_of(parent, child)
    return step is not None and step.status is OPEN and is_compensation(parent, step)


def is_compensation(parent: Task, step: Step) -> bool:
    """Whether an open *step* is marked so, or was added after the request to cancel."""
    return not parent.status.is_final and compensations.is_spared(parent, step)
