"""All commands and queries, each with its handler and with what other layers must know about it.

This module lists none of them. A feature declares each one on the function that handles it:

    @handles(Cancel, code=10, since=1, traffic=UPKEEP, scope=of_task, describe=all_fields)
    def cancel(state: State, command: Cancel) -> Accepted | Refused: ...

    @answers(GetQueue, scope=of_queue, hides=Hides.NOTHING)
    def get_queue(state: State, query: GetQueue) -> QueueView | None: ...

`handlers.py` imports the modules that do so, and has the complete tables.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import StrEnum
from typing import Any, Final, NamedTuple, TypeVar

from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.scope import Hides, Scope
from quorate.cluster.state_machine.state import State

C = TypeVar("C", bound=Command[Any])
Q = TypeVar("Q", bound=Query[Any])
R = TypeVar("R")


class Traffic(StrEnum):
    """The classes of traffic, in the order in which an overloaded node refuses them."""

    SUBMISSION = "submissions"  # Commands by which clients add work.
    READ = "reads"  # All queries.
    UPKEEP = "completions and heartbeats"  # All other commands.

    __hash__ = str.__hash__  # Faster in lookups than `Enum.__hash__`, which is a Python function.


SUBMISSION: Final = Traffic.SUBMISSION
UPKEEP: Final = Traffic.UPKEEP


class DeclaredCommand(NamedTuple):
    """A type of command: see `Registry.handles`."""

    handler: Callable[[State, Any], Any]
    code: int
    since: int
    traffic: Traffic
    scope: Callable[[Any], Scope]
    describe: Callable[[Any], dict[str, Any]]
    is_signed: bool


class DeclaredQuery(NamedTuple):
    """A type of query: see `Registry.answers`."""

    handler: Callable[[State, Any], Any]
    scope: Callable[[Any], Scope]
    hides: Hides


class Registry:
    """The declarations, by type. A wrong or missing one raises TypeError at import."""

    def __init__(self) -> None:
        self.commands: dict[type[Command[Any]], DeclaredCommand] = {}
        self.queries: dict[type[Query[Any]], DeclaredQuery] = {}
        self._is_closed = False

    def handles(
        self,
        command: type[C],
        *,
        code: int,
        since: int,
        traffic: Traffic,
        scope: Callable[[C], Scope],
        describe: Callable[[C], dict[str, Any]],
        is_signed: bool = True,
    ) -> Callable[[Callable[[State, C], R]], Callable[[State, C], R]]:
        """Declare a command and its handler.

        Args:
            command: its class.
            code: its op code in the log. Take the next free one; never change or reuse one.
            since: the first state machine version that has it. Older releases cannot read it, so
                the gateway refuses it until the cluster uses this version.
            traffic: SUBMISSION or UPKEEP.
            scope: what it touches, for tokens that are valid for some queues only (`scope.py`).
            describe: its fields as `/cluster/log` shows them (`descriptions.py`).
            is_signed: whether its events name the caller (`Signed`). The commands of workers do
                without, because they are frequent and their events name the worker.
        """

        def declare(handler: Callable[[State, C], R]) -> Callable[[State, C], R]:
            self._check_new(command)
            codes = [other.code for other in self.commands.values()]
            if code in codes:
                raise TypeError(f"{command.__name__}: op code {code} is in use")
            if traffic is Traffic.READ:
                raise TypeError(f"{command.__name__}: only queries are reads")
            if "op" not in vars(command):
                raise TypeError(f"{command.__name__} has no `op`")
            declared = DeclaredCommand(handler, code, since, traffic, scope, describe, is_signed)
            self.commands[command] = declared
            return handler

        return declare

    def answers(
        self, query: type[Q], *, scope: Callable[[Q], Scope], hides: Hides
    ) -> Callable[[Callable[[State, Q], R]], Callable[[State, Q], R]]:
        """Declare a query and its handler.

        For a token that is valid for some queues only, the gateway checks *scope* first, and then
        leaves out what *hides* says.
        """

        def declare(handler: Callable[[State, Q], R]) -> Callable[[State, Q], R]:
            self._check_new(query)
            self.queries[query] = DeclaredQuery(handler, scope, hides)
            return handler

        return declare

    def close(self, *bases: type) -> None:
        """Check that every subclass of *bases* is declared, and refuse later declarations."""
        # Names are compared, because `dataclass(slots=True)` leaves a discarded class behind.
        declared = [_name_of(type_) for type_ in (*self.commands, *self.queries)]
        for name in _names_of_subclasses(bases):
            if name not in declared:
                raise TypeError(f"{name} has no handler, or `handlers.py` does not import it")
        self._is_closed = True

    def _check_new(self, declared: type) -> None:
        if self._is_closed:
            raise TypeError(f"`handlers.py` must import the handler of {declared.__name__}")
        if declared in self.commands or declared in self.queries:
            raise TypeError(f"{declared.__name__} is declared twice")


def _names_of_subclasses(bases: tuple[type, ...]) -> Iterator[str]:
    for base in bases:
        yield from map(_name_of, base.__subclasses__())


def _name_of(declared: type) -> str:
    return f"{declared.__module__}.{declared.__name__}"


REGISTRY: Final = Registry()
handles: Final = REGISTRY.handles
answers: Final = REGISTRY.answers
