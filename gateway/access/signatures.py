"""Adds the caller's name to commands, and its queues to submissions."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, TypeVar

from quorate.base.values.new_task import NO_EXTRAS, Extras, NewTask
from quorate.cluster.state_machine.audit.recording import Announce
from quorate.cluster.state_machine.commands import Command, Signed
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.scope import new_tasks
from quorate.cluster.state_machine.workflows.commands import AddSteps
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.scopes import submitter

R = TypeVar("R")

_EXTRAS = NewTask._fields.index("extras")
_SUBMITTED_BY = Extras._fields.index("submitted_by")


def signed(command: Command[R], caller: Caller) -> Command[R]:
    """Add the caller's name to the command.

    The name appears in the `submitted_by` field of tasks and in the `by` field of events.
    """
    if command.op == Announce.op:  # Its audit record has the name, and must not count as done.
        return command
    declared = COMMANDS[type(command)]
    if declared.scope is new_tasks or (isinstance(command, AddSteps) and command.tasks):
        # A submission carries the name in each task, and the queues that its sender may see.
        sender = submitter(caller, command) if caller.grants else caller
        return _signed_tasks(command, caller.name, sender.queues)
    return Signed(command, caller.name) if declared.is_signed else command


def _signed_tasks(command: Any, name: str, visible: Patterns) -> Command[Any]:
    tasks = [
        new if new.extras and new.extras.submitted_by == name else _signed_task(new, name)
        for new in command.tasks
    ]
    with_names: Command[Any] = replace(command, tasks=tuple(tasks), visible=visible)
    return with_names


def _signed_task(new: NewTask, name: str) -> NewTask:
    """Return *new* with `submitted_by` set. This is three times as fast as `_replace`."""
    extras: list[object] = [*(new.extras or NO_EXTRAS)]
    values: list[object] = [*new]
    extras[_SUBMITTED_BY] = name
    values[_EXTRAS] = tuple.__new__(Extras, extras)
    return tuple.__new__(NewTask, values)
