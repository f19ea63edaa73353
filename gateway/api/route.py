"""Defines a route: an HTTP method and path, a handler, and a description for `/openapi.json`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from aiohttp import web

from quorate.gateway.access.roles import Role, Roles
from quorate.gateway.resources.task_options import check_name
from quorate.gateway.schema import field_types, queries
from quorate.gateway.schema.field_types import Check
from quorate.gateway.schema.fields import Shape
from quorate.gateway.schema.response_types import Answer
from quorate.gateway.server.calls import Handler
from quorate.gateway.server.service import Service

Streamer = Callable[[web.Request, Service], Awaitable[web.StreamResponse]]

_PATH = {"id": field_types.uuid, "name": check_name}


class Told(NamedTuple):
    """What `/openapi.json` says about a route, besides its method and path."""

    says: str
    answer: Answer
    status: int = 200
    query: Shape = queries.NOTHING
    body: Shape | None = None
    problems: tuple[str, ...] = ()  # Error codes in addition to those common to all routes.
    path: Mapping[str, Check[str]] = _PATH
    also: tuple[int, ...] = ()  # Other statuses that have the same response body.
    takes_lines: bool = False


class Route(NamedTuple):
    """An HTTP method and path, with their handler. Every GET route also serves HEAD.

    A call over the `/connect` WebSocket selects the route by name. The call passes its path
    parameters, query parameters and body fields together in one map.
    """

    name: str
    method: str
    path: str
    handler: Handler
    told: Told
    # The caller needs one of these roles. `OPEN` means that no token is required.
    roles: Roles = (Role.ADMIN,)


class Stream(NamedTuple):
    """A GET path whose handler writes the response itself. It is served over HTTP only."""

    path: str
    handler: Streamer
    says: str
    media: str
    query: Shape = queries.NOTHING
    problems: tuple[str, ...] = ()
    roles: Roles = (Role.ADMIN,)
