"""The actions that `Session` asks the worker to perform, such as starting a task."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from msgspec import Struct

Object = Mapping[str, Any]
OnReply = Callable[[int, Object], None]  # Gets a call's status and value, in a later loop turn.

NOW = 0.0


class Ask(NamedTuple):
    """Send this call on the current connection, and pass its response to `Session.replied`."""

    name: str
    body: Object
    after_seconds: float = NOW
    token: int | None = None  # The token of the lease that the call is about.
    connection: int = 0  # The connection's number. Responses on earlier connections are ignored.


class Start(Struct, frozen=True):
    """Start this leased task."""

    lease: Object


class StartBatch(NamedTuple):
    """Start these leased tasks in one slot. Each has its own outcome."""

    leases: list[Object]


class Stop(NamedTuple):
    """Stop the task of this lease. Its outcome is still passed to `Session.finished`."""

    token: int


class TimeOut(NamedTuple):
    """Stop a task that is past its timeout. It keeps its lease, so its outcome is reported."""

    token: int


class Joined(NamedTuple):
    """The worker is registered: send heartbeats for it."""

    worker_id: str
    heartbeat_seconds: float


class MoveOn(NamedTuple):
    """Connect to another node, because this one cannot serve the worker."""

    why: str


Action = Ask | Start | StartBatch | Stop | TimeOut | Joined | MoveOn


class Calls:
    """The actions that the worker has yet to perform, and the number of the current connection."""

    def __init__(self) -> None:
        self.actions: list[Action] = []
        self.connection = 0
        self.is_connected = False

    def ask(
        self, name: str, body: Object, token: int | None = None, *, after_seconds: float = NOW
    ) -> None:
        """Queue a call to the node. Do nothing if there is no connection."""
        if self.is_connected:
            self.actions.append(Ask(name, body, after_seconds, token, self.connection))
