"""`/tasks/{id}/steps/newest`: callers wait for the result of a step of a running workflow."""

from __future__ import annotations

from contextlib import suppress

from quorate.base.values.events import Event
from quorate.base.values.step_values import base_of
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.bodies import BodiesMissing
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import FINAL
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.cluster.state_machine.workflows.queries import GetNewestStep, NewestStep
from quorate.gateway.access.roles import READ, SUBMIT
from quorate.gateway.access.scopes import unknown_task
from quorate.gateway.delivery.notifier import Wakeup, is_ending
from quorate.gateway.resources.polls import WAIT
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.steps import serialize_step
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, Resource
from quorate.gateway.schema import queries
from quorate.gateway.schema.outcomes import or_404, read_headers
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import WAIT_SECONDS_MAX, Reading
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues
from quorate.protocol.wire.step_names import saved_name

resource = Resource("/tasks", key=TASK_ID)

NAME = Field(
    "name",
    field_types.text(characters_max=8_192),
    "The name that the handler gives the step, without a number.",
    is_required=True,
)
AFTER = Field(
    "after",
    field_types.integer_text(field_types.integer(0, (1 << 63) - 1)),
    "The `position` of the last result that you have seen. Only a newer one is returned.",
    default=0,
)


class _Waiter(Wakeup):
    """Copies the step as soon as its log entry is applied, because the next one may discard it."""

    def __init__(self, machine: StateMachine, query: GetNewestStep) -> None:
        super().__init__(is_ending)
        self._machine, self._query = machine, query
        self.found: NewestStep | None = None

    def on_event(self, event: Event) -> None:
        super().on_event(event)
        if event.kind == "step" and base_of(event.detail or "") == self._query.name:
            with suppress(BodiesMissing):  # The caller's own read loads them.
                newest = self._machine.answer(self._query)
                if newest is None or newest.step is None:
                    return
                self.found = newest
            self.index = event.index
            self.wake()


@resource.get(
    "/{id}/steps/newest",
    roles=READ + SUBMIT,
    scope=OWN_QUEUES,
    query=queries.fields_query(NAME, AFTER, WAIT, *queries.FRESHNESS),
    problems=["task_unknown", "task_ended"],
)
async def newest_step(call: Call, task_id: str, fields: FieldValues) -> Reply[types.NewestStep]:
    """Get the newest completed step of a name, or wait for one."""
    service, reading = call.service, queries.reading_of(fields)
    query = GetNewestStep(task_id, saved_name(fields[NAME]), fields[AFTER])
    until = service.now() + min(fields[WAIT] / 1000, WAIT_SECONDS_MAX)
    waiter = _Waiter(service.replica.machine, query)
    with service.notifier.following(task_id, waiter):
        result = await service.read(query, reading)
        while (newest := result.value) and not (newest.step or waiter.found):
            if newest.status in FINAL or service.is_stopping or service.now() >= until:
                break
            status = GetStatus(task_id, skips_archive=True)
            async with service.while_visible(status, unknown_task(task_id)):
                await waiter.wait(until)
            # This read also checks that the caller may still see what the waiter has copied.
            since = Reading(Consistency.STALE, max(result.index, waiter.index))
            result = await service.read(query, since)
    headers = read_headers(result, reading)
    newest = or_404(result.value, "task", task_id, headers)
    step = newest.step or (waiter.found and waiter.found.step)
    if step is None and newest.status in FINAL:
        lacks = f"a {'newer ' * bool(query.after)}result of the step {query.name!r}"
        raise Problem("task_ended", f"task {task_id} has {newest.status} without {lacks}")
    return Reply({"step": None if step is None else serialize_step(step)}, headers=headers)
