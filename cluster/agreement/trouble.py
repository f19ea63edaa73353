"""What a node tells its operator when it has halted, or when its state differs from the others'."""

from __future__ import annotations

import contextlib
import json
import traceback
from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum

from quorate.base.errors import QuorateError
from quorate.cluster import codec
from quorate.cluster.agreement.verdicts import Comparison
from quorate.cluster.state_machine.commands import Command, Tick, innermost
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.tasks.commands import Submit, SubmitEach

TEXT_CHARACTERS_MAX = 4_000
MANUAL = "See docs/operating/disaster-recovery.md#halted-or-diverged-nodes"


class Kind(StrEnum):
    """What is wrong. A node is out of service if it has halted or diverged."""

    HALTED = "halted"  # Applying an entry has raised an exception.
    DIVERGED = "diverged"  # A majority agrees on another state.
    DISPUTED = "disputed"  # The members differ, and no majority agrees.


@dataclass(frozen=True, slots=True, kw_only=True)
class Trouble:
    """A halt, divergence or dispute. Only `error` and `suspects` may contain users' data."""

    kind: Kind
    index: int  # The log entry that raised, or at which the difference was noticed.
    message: str  # Completes the sentence "this node has ...".
    commands: tuple[str, ...] = ()  # The names of the entry's commands, each once.
    traceback: str | None = None  # The frames and the exception's type.
    error: str | None = None  # The exception's message.
    suspects: tuple[str, ...] = ()  # What the state machine was working on.


def halted(machine: StateMachine, raw: bytes, index: int, error: Exception) -> Trouble:
    """Describe that *machine* has raised *error* while it applied the entry *raw*."""
    try:
        groups = codec.unpack_entry(raw).groups
        names = [innermost(command).op for group in groups for command in group.commands]
    except QuorateError:
        where, names, suspects = "while it was decoded", [], []
    else:
        running = None if isinstance(machine.running, Tick) else machine.running
        where = "in a timer" if running is None else f"in the command {innermost(running).op}"
        suspects = _suspects(machine, running)
    name = type(error).__name__
    return Trouble(
        kind=Kind.HALTED,
        index=index,
        message=f"halted at log entry {index}, which raised {name} {where}",
        commands=tuple(dict.fromkeys(names)),
        traceback="".join([*traceback.format_tb(error.__traceback__), name]),
        error=repr(error)[:TEXT_CHARACTERS_MAX],
        suspects=tuple(suspects),
    )


def _suspects(machine: StateMachine, running: Command[object] | None) -> list[str]:
    state = machine.state
    suspects = [f"task {state.last_task}"] if state.last_task else []
    if state.last_schedule:
        suspects.append(f"schedule {state.last_schedule}")
    if running is not None:
        with contextlib.suppress(Exception):  # The same bug may also break the description.
            suspects += _command_suspects(innermost(running))
    return [suspect[:TEXT_CHARACTERS_MAX] for suspect in suspects]


def _command_suspects(command: Command[object]) -> Iterator[str]:
    fields = COMMANDS[type(command)].describe(command)
    if isinstance(command, Submit | SubmitEach):
        types = dict.fromkeys(task.spec.type for task in command.tasks)
        yield f"new tasks of the type {', '.join(types)}"
    yield f"command {command.op} {json.dumps(fields, default=str)}"


def diverged(node_id: str, comparison: Comparison) -> Trouble:
    """Describe that a majority has outvoted the node *node_id*."""
    kind, index, values, majority = comparison
    return Trouble(
        kind=Kind.DIVERGED,
        index=index,
        message=(
            f"diverged: at log entry {index}, its {kind} is {values[node_id].hex()[:8]}, but "
            f"{' and '.join(majority)} have {values[majority[0]].hex()[:8]}"
        ),
    )


def disputed(comparison: Comparison) -> Trouble:
    """Describe that the members differ without a majority."""
    kind, index, values, _ = comparison
    hashes = ", ".join(f"{value.hex()[:8]} on {node}" for node, value in sorted(values.items()))
    return Trouble(
        kind=Kind.DISPUTED,
        index=index,
        message=f"found no majority that agrees: at log entry {index}, the {kind} is {hashes}",
    )
