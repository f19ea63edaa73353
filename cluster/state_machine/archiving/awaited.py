"""Ends the steps of retried tasks whose dependencies may be archived. The leader looks them up."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import ClassVar, Final

from quorate.base.values.rule_versions import ARCHIVE_FROM
from quorate.base.values.step_values import OPEN
from quorate.cluster.state_machine.archive.commands import ReadRows, WithRows, read_rows
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import dependencies

STEPS_MAX: Final = 16  # For one command.


@dataclass(frozen=True, slots=True)
class EndAwaited(Command[Noted]):
    """Check up to `STEPS_MAX` entries of `Archive.awaited`, with the rows sent in this command."""

    op: ClassVar[str] = "end_awaited"


@handles(
    EndAwaited, code=56, since=ARCHIVE_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def end_awaited(state: State, _command: EndAwaited) -> Noted:
    """End the steps whose dependencies have ended or are gone.

    A step that still needs a lookup in the archive is queued again.
    """
    if state.of(Maintenance).mode is not None:  # The leader proposed it before the mode began.
        return Noted(is_news=False)
    awaited = list(islice(state.of(Archive).awaited, STEPS_MAX))
    # Each step is listed twice: first to copy a result, then (`may_fail`) to copy a failure.
    for task_id, name, may_fail in awaited:
        del state.of(Archive).awaited[task_id, name, may_fail]
        task = state.task(task_id)
        steps = None if task is None else steps_of(task)
        step = None if steps is None else steps.by_name.get(name)
        if task is not None and step is not None and step.status is OPEN:
            dependencies.check_again(state, task, step, may_fail=may_fail)
    return Noted(is_news=bool(awaited))


@dataclass(frozen=True, slots=True)
class PlanAwaited(Query[Command[Noted] | None]):
    """The next `EndAwaited`; None if no step waits for one."""

    skips_lost_bodies: ClassVar[bool] = True


@answers(PlanAwaited, scope=all_queues, hides=Hides.NOTHING)
def plan_awaited(state: State, _query: PlanAwaited) -> Command[Noted] | None:
    """Read the archive rows of the next dependencies, and attach them to an `EndAwaited`."""
    ids = tuple(islice(state.of(Archive).awaited.values(), STEPS_MAX))
    return WithRows(EndAwaited(), read_rows(state, ReadRows(ids))) if ids else None
