"""How an action with the filter `text` searches stored bodies, which applying an entry cannot read.

The action stops at a task with a stored body. The leader searches that task and the next ones with
a query, and proposes what it has found. That cannot become outdated: a task's data never changes,
and the action skips the tasks that get their result after its start. With the filter `arguments`,
the leader searches every task in this way.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.base.values.rule_versions import STORED_FROM
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.operations import ancestors
from quorate.cluster.state_machine.operations.filtered_actions import candidates, concerns
from quorate.cluster.state_machine.operations.records import Operation, Operations
from quorate.cluster.state_machine.queries import EXAMINED_MAX, Query
from quorate.cluster.state_machine.records import text_search
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


@dataclass(frozen=True, slots=True)
class ReportMatches(Command[Noted]):
    """Tell an operation which tasks have its text in their data or result, by their numbers."""

    op: ClassVar[str] = "report_matches"
    operation_id: str
    with_text: tuple[int, ...]
    without_text: tuple[int, ...]
    namespace: str = DEFAULT_NAMESPACE


@handles(
    ReportMatches, code=48, since=STORED_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def report_matches(state: State, command: ReportMatches) -> Noted:
    """Let the operation go on, if it waits."""
    operation = state.of(Operations).find(command.operation_id)
    if operation is None or not operation.awaits_matches:
        return Noted(is_news=False)
    operation.with_text, operation.without_text = command.with_text, command.without_text
    operation.awaits_matches = False
    return Noted(is_news=True)


def waiting(state: State) -> Operation | None:
    """The current operation, if it waits for `ReportMatches`."""
    operation = state.of(Operations).current
    return operation if operation is not None and operation.awaits_matches else None


@dataclass(frozen=True, slots=True)
class FindMatches(Query[ReportMatches | None]):
    """The command for which the current operation waits; None if it does not wait."""

    skips_lost_bodies: ClassVar[bool] = True


@answers(FindMatches, scope=all_queues, hides=Hides.NOTHING)
def find_matches(state: State, _query: FindMatches) -> ReportMatches | None:
    """Search the stored bodies of the next tasks that the operation could change."""
    operation = waiting(state)
    if operation is None:
        return None
    filter_ = operation.filter
    assert filter_ is not None, "only an operation with a filter can wait"
    with_text: list[int] = []
    without_text: list[int] = []
    searched: dict[Task, None] = {}
    examined = 0
    for step in candidates(state, operation, filter_):
        chain = [] if step.task is None else ancestors.lineage(state, operation, step.task)
        examined += step.examined + step.surcharge + len(chain[1:]) * ancestors.ANCESTOR_COST
        for task in chain:
            is_new = task not in searched and (filter_.arguments or not text_search.is_inline(task))
            if is_new and concerns(state, operation, task):
                is_match, work, surcharge = _search(state, task, filter_)
                (with_text if is_match else without_text).append(task.number)
                searched[task] = None
                examined += work + surcharge
        if examined >= EXAMINED_MAX:
            break
    return ReportMatches(operation.id, tuple(with_text), tuple(without_text))


def _search(state: State, task: Task, filter_: TaskFilter) -> tuple[bool, int, int]:
    """Return whether *task* matches, and the cost and the surcharge of finding that out.

    Without the filter `arguments`, the error is left to the action itself, because it may change.
    """
    if not filter_.arguments:
        return text_search.search_payloads(task, filter_.text or "", state.read)
    (result,) = text_search.with_content(iter([SearchStep(0, 0, task)]), filter_, state.read)
    return result.task is not None, result.examined, result.surcharge
