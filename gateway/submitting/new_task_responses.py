"""Serializes the tasks that one command has added. Similar tasks get copies of one response."""

from __future__ import annotations

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.bodies import BodiesMissing
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView, likeness
from quorate.gateway.access.permits import current_caller
from quorate.gateway.responses.tasks import serialize_like, serialize_task
from quorate.protocol import types


class NewTaskResponses:
    """Builds the responses to one command of the current caller."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._models: dict[object, tuple[TaskView, types.Task]] = {}  # By `likeness`.

    def serialize(self, new: NewTask) -> types.Task | None:
        """The task that was added for *new*, if it is in memory and visible to the caller."""
        key = likeness(self._machine.state, new)
        if (model := self._models.get(key)) is not None:
            return serialize_like(new, *model)
        try:
            view = self._machine.answer(GetTask(new.id))
        except BodiesMissing:
            return None
        caller = current_caller()
        if view is None or not (caller is None or caller.may_use(view.queue)):
            return None
        task = serialize_task(view)
        if key is not None:
            self._models[key] = view, task.copy()
        return task
