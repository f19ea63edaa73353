"""The query for the steps of a task."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.step_values import BATCH_STEPS_MAX, StepCursor, StepPage
from quorate.cluster.state_machine.tasks import step_pages


@dataclass(frozen=True, slots=True)
class GetSteps(Query[StepPage | None]):
    """The steps that were added or ended after a cursor; None if the task does not exist."""

    task_id: str
    after: StepCursor | None = None
    limit: int = BATCH_STEPS_MAX
    namespace: str = DEFAULT_NAMESPACE


@answers(GetSteps, scope=no_queue, hides=Hides.ANSWER)
def get_steps(state: State, query: GetSteps) -> StepPage | None:
    """The next page of the steps, if the task exists."""
    task = lookups.read_task(state, query.namespace, query.task_id)
    return None if task is None else step_pages.page_after(state, task, query.after, query.limit)
