"""Adds the caller's name to commands, and its queues to submissions."""

from __future__ import annotations

from typing import Any, TypeVar, cast

from quorate.cluster.state_machine import commands
from quorate.cluster.state_machine.commands import Command, Signed, Submit, SubmitEach
from quorate.cluster.state_machine.machine import SIGNED_FROM
from quorate.cluster.state_machine.new_task import NO_EXTRAS
from quorate.cluster.state_machine.queue_patterns import Patterns
from quorate.cluster.state_machine.tasks.duplicates import SCOPES_FROM
from quorate.gateway.access.callers import Caller

R = TypeVar("R")

# Workers' commands do not get the caller's name: they are frequent, and their events already name
# the worker.
_OF_WORKERS = (
    *(commands.Register, commands.Offer, commands.Heartbeat, commands.Leave),
    *(commands.Complete, commands.CompleteBatch, commands.Fail, commands.Release, commands.Report),
)


def signed(command: Command[R], caller: Caller, *, rules: int) -> Command[R]:
    """Add the caller's name to the command.

    The name appears in the `submitted_by` field of tasks and in the `by` field of events.

    *rules* is the state machine version that the cluster uses. If it is below `SIGNED_FROM`, only
    submissions get the name, because old nodes cannot read a `Signed` command.
    """
    if isinstance(command, (Submit, SubmitEach)):
        visible = caller.queues if rules >= SCOPES_FROM else None
        return cast("Command[R]", _signed_tasks(command, caller.name, visible))
    if rules < SIGNED_FROM or isinstance(command, _OF_WORKERS):
        return command
    return Signed(command, caller.name)


def _signed_tasks(command: Submit | SubmitEach, name: str, visible: Patterns) -> Command[Any]:
    return type(command)(
        tuple(
            [
                new._replace(extras=(new.extras or NO_EXTRAS)._replace(submitted_by=name))
                for new in command.tasks
            ]
        ),
        visible,
    )
