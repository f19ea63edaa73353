"""Turn the frames of a WebSocket into calls.

A frame has all parameters in one map. The route determines which of them belong to the path, the
query and the body.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import TypeVar

from msgspec import Struct

from quorate.gateway.access.roles import Roles
from quorate.gateway.schema.problems import FieldError, invalid
from quorate.gateway.server.calls import Body, Call, Handler
from quorate.gateway.server.service import Service
from quorate.gateway.wire.encoding import Format
from quorate.gateway.wire.frames import (
    HEADERS,
    Called,
)
from quorate.gateway.wire.offload import aside

T = TypeVar("T")

_WITH_BODY = frozenset({"POST", "PUT", "PATCH"})
_MSGPACK = Format.MSGPACK


class Operation(Struct, frozen=True):
    """What a frame needs to call a route's handler."""

    handler: Handler
    path_names: tuple[str, ...]
    has_body: bool
    roles: Roles

    @classmethod
    def of(cls, method: str, path: str, handler: Handler, roles: Roles) -> Operation:
        """The operation of a route."""
        return cls(handler, tuple(re.findall(r"{(\w+)}", path)), method in _WITH_BODY, roles)


class FrameCall(Call):
    """A call that arrived as a frame."""

    __slots__ = ("_body", "_is_large", "query")

    query: Mapping[str, object]

    def __init__(
        self, service: Service, operation: Operation, called: Called, is_large: bool
    ) -> None:
        """Separate the frame's parameters into path, query, body and headers.

        Raises:
            Problem: 422 naming each path or query parameter that is missing or has a wrong type.
        """
        members = called.members
        errors: list[FieldError] = []
        path, headers, query = {}, {}, {}
        for name in operation.path_names:
            path[name] = _text(name, members.pop(name, None), errors)
        for name, value in called.extras.items():
            if name not in HEADERS:
                query[name] = value
            elif type(value) is str:
                headers[name] = value
        if not operation.has_body:
            query.update(members)
            members = {}
        self.service = service
        self.path = path
        self.headers = headers
        self.query = _texts(query, errors) if query else query
        self._body = members
        self._is_large = is_large
        if errors:
            raise invalid(errors)

    async def parse(
        self, parse: Callable[[Body], T], *, empty: object | None = None, many: str | None = None
    ) -> T:
        del many  # Batches have the same size limit as other frames.
        body = Body(self._body or empty or {}, _MSGPACK)
        if self._is_large:
            return await aside(parse, body)
        return parse(body)


def _texts(query: Mapping[str, object], errors: list[FieldError]) -> dict[str, str]:
    """Convert the parameters of a query to strings. Null counts as an omitted parameter."""
    return {name: _text(name, value, errors) for name, value in query.items() if value is not None}


def _text(name: str, value: object, errors: list[FieldError]) -> str:
    """Convert a parameter to a string, as in a URL. Add an error if it is missing or invalid."""
    if isinstance(value, str):
        return value
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, float):
        return f"{value:.9f}"
    said = "is required" if value is None else "must be a string or a number"
    errors.append(FieldError(name[:64], said))
    return ""
