"""Calls: what a handler gets and returns. They are the same for HTTP and WebSockets.

An HTTP request and a frame on a WebSocket become the same call of the same handler, so each
operation is written once.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

from msgspec import Struct

from quorate.gateway.schema.preferences import preferred_wait
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.service import Service, limited_to
from quorate.gateway.wire.encoding import Format
from quorate.gateway.wire.ids import normalized

T = TypeVar("T")


class Reply(Struct, frozen=True):
    """A handler's response. Its value is encoded in the client's format."""

    value: object
    status: int = 200
    headers: Mapping[str, str] = {}


class Body(Struct, frozen=True):
    """A decoded body, and the format that it had."""

    value: object
    written_in: Format


class Call(ABC):
    """A request over HTTP or a WebSocket, with the service that executes it."""

    __slots__ = ("headers", "path", "service")

    service: Service
    path: Mapping[str, str]  # The parameters in the route's path.
    headers: Mapping[str, str]  # The HTTP headers, or the extras of a frame, with the same names.

    @property
    @abstractmethod
    def query(self) -> Mapping[str, object]:
        """The query parameters; every value is a string.

        Raises:
            Problem: 422 naming the parameters given twice.
        """

    @abstractmethod
    async def parse(
        self, parse: Callable[[Body], T], *, empty: object | None = None, many: str | None = None
    ) -> T:
        """Decode the body and return the result of *parse* for it.

        *empty* replaces an omitted body; None means that the body is required. *many* is given only
        for batches, and names the field with the list of tasks. A batch may be larger than other
        bodies, and may have one task per line.

        Raises:
            Problem: 400, 408, 413 or 415 if the body cannot be read, or the problem of *parse*.
        """

    def path_id(self, code: str) -> str:
        """The id in the path.

        Raises:
            Problem: the id is not a UUID, so no object has it. The problem has the given *code*,
                whose status must be 404.
        """
        written = self.path["id"]
        if canonical := normalized(written):
            return canonical
        raise Problem(code, f"{written[:64]!r} is not a valid id: ids are UUIDs")


Handler = Callable[[Call], Awaitable[Reply]]


def answer(handler: Handler, call: Call) -> Awaitable[Reply]:
    """Run the handler, within the time that the client prefers to wait."""
    preferences = call.headers.get("prefer", "")
    seconds = preferred_wait(preferences) if "wait" in preferences else None
    return handler(call) if seconds is None else _answer_within(seconds, handler, call)


async def _answer_within(seconds: float, handler: Handler, call: Call) -> Reply:
    with limited_to(seconds):
        return await handler(call)
