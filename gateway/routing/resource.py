"""Resources and their routes. A route is declared once, on its handler.

The HTTP application, the calls over `/connect`, `/openapi.json` and the proxy all read these
declarations. This module knows no particular resource.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cached_property
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar, get_args, get_origin, get_type_hints

from aiohttp import web
from prometheus_client.core import Metric

from quorate.gateway.access.permits import acting_as, check_all_queues, renewed_caller
from quorate.gateway.access.redaction import (
    check_parameters,
    hides_content,
    readable_queues,
    redactor,
    searched_content,
)
from quorate.gateway.access.roles import WORK, Role, Roles
from quorate.gateway.access.scopes import check_unlisted
from quorate.gateway.routing.calls import BodyParser, Call, Handler, HttpCall
from quorate.gateway.schema.problems import PROBLEM_TYPES, FieldError, Problem, invalid, parse
from quorate.gateway.schema.queries import IGNORED_QUERY, NO_QUERY, QueryParser
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.auditing import Action, performing
from quorate.gateway.server.service import Service
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Invalid, Schema
from quorate.protocol.validation.fields import FieldValues, Shape
from quorate.protocol.wire.ids import normalized
from quorate.protocol.wire.offload import run_on_thread
from quorate.protocol.wire.retry_safety import RetrySafety

T = TypeVar("T")

CALL = "CALL"  # In place of an HTTP method: the route is served only over `/connect`.
AUDITED_ACTIONS = {"restore"}  # Each audited route and stream adds its name.
LOCATION: Schema = {
    "Location": {"description": "Path of the new resource.", "schema": {"type": "string"}}
}

# A handler takes the call, then the path's parameters if it has any, and then the parsed query or
# body if there is one. mypy checks the type of the last, and `Route` the others.
_Replied = Awaitable[Reply[Any]]
RouteHandler = (
    Callable[[Call], _Replied]
    | Callable[[Call, str], _Replied]
    | Callable[[Call, T], _Replied]
    | Callable[[Call, str, T], _Replied]
    | Callable[[Call, str, str, T], _Replied]
)
StreamHandler = Callable[[web.Request, Service], Awaitable[web.StreamResponse]]
MetricsReader = Callable[[Service], Iterable[Metric] | Awaitable[Iterable[Metric]]]


class QueueScope(Enum):
    """What a route does for a token that is valid for some queues only."""

    # It serves the token. `access/scopes.py` confines each command and query to the token's queues,
    # so the handler must read the state only through `Service`.
    OWN = auto()
    ALL = auto()  # It refuses the token, because the route concerns all queues.


OWN_QUEUES, ALL_QUEUES = QueueScope.OWN, QueueScope.ALL


class Feature(NamedTuple):
    """Something that needs a version of the rules. An error message begins with its name."""

    name: str
    first_version: int


ANY_VERSION = Feature("", 0)


class PathParameter(NamedTuple):
    """The `{id}` or `{name}` in a path. *read* returns its value, or raises a `Problem`."""

    schema: Schema
    read: Callable[[str], str]
    # Called with the value, the handler's problem and the route's method if the handler fails.
    # If the value is an alias, it returns the real id, with which the handler then runs again.
    resolve: Callable[[Service, str, Problem, str], Awaitable[str | None]] | None = None


def path_id(code: str) -> PathParameter:
    """A UUID, in lower case. No record has another id, so any other gets the 404 error *code*."""

    def read(text: str) -> str:
        if canonical := normalized(text):
            return canonical
        raise Problem(code, f"{text[:64]!r} is not a valid id: ids are UUIDs")

    return PathParameter(field_types.uuid.schema, read)


def path_name(check: field_types.Check[str], field: str = "name") -> PathParameter:
    """A name that passes *check*. Any other gets a 422 error for *field*."""

    def read(text: str) -> str:
        try:
            return check(text)
        except Invalid as error:
            raise invalid([FieldError(field, message) for _, message in error.errors]) from None

    return PathParameter(check.schema, read)


PATH_NAME = path_name(field_types.name())


def fields_of(shape: Shape) -> BodyParser[FieldValues]:
    """A body that the handler gets as its validated fields."""
    return BodyParser(shape, lambda body: parse(shape, body.value))


EMPTY_BODY: BodyParser[Any] = fields_of(Shape("Nothing"))  # The handler does not get it.


@dataclass(frozen=True, kw_only=True)
class Route:
    """A method and path, with their handler. Every GET route also serves HEAD.

    A call over `/connect` selects the route by its name, and passes the parameters of the path and
    the query, and the fields of the body, together in one map.
    """

    resource: Resource
    name: str
    method: str
    path: str
    function: Callable[..., _Replied]
    roles: Roles  # The caller needs one of them. `OPEN` means that no token is required.
    scope: QueueScope
    retry: RetrySafety
    is_audited: bool
    query: QueryParser[Any]
    body: BodyParser[Any] | None = None
    inner_key: PathParameter | None = None  # Reads the second parameter of the path.
    since: Feature = ANY_VERSION
    statuses: Sequence[int]  # The statuses whose body is the handler's response.
    problems: Sequence[str]  # Error codes in addition to those common to all routes.
    request_headers: Sequence[Schema] = ()
    response_headers: Schema | None = None
    wrapper: Callable[[Handler], Handler] | None = None
    events: StreamHandler | None = None  # Serves a client that prefers server-sent events.

    def __post_init__(self) -> None:
        hints = get_type_hints(self.function, include_extras=True)
        _, *arguments = (hints[name] for name in inspect.signature(self.function).parameters)
        count = len(self.path_names) + int(self._passes_query) + int(self._passes_body)
        takes_path = arguments[:1] == [str]
        if len(arguments) != count or takes_path != bool(self.path_names):
            raise TypeError(f"the parameters of {self.name} do not match {self.method} {self.path}")
        if get_origin(hints["return"]) is not Reply:
            raise TypeError(f"{self.name} must return Reply[the type of its response]")
        if unknown := set(self.problems) - PROBLEM_TYPES.keys():
            raise TypeError(f"{self.name} lists problems that do not exist: {sorted(unknown)}")
        if Role.MONITOR in self.roles and (self.method != "GET" or self.events is not None):
            raise TypeError(f"{self.name} is not a plain GET, so it cannot take the role monitor")

    @cached_property
    def path_names(self) -> tuple[str, ...]:
        """The names of the path's parameters."""
        return tuple(re.findall(r"{(\w+)}", self.path))

    @cached_property
    def path_parameters(self) -> tuple[tuple[str, PathParameter], ...]:
        """The path's parameters, each with its name."""
        keys = [key for key in (self.resource.key, self.inner_key) if key is not None]
        return tuple(zip(self.path_names, keys[: len(self.path_names)], strict=True))

    @property
    def summary(self) -> str:
        """The first paragraph of the handler's docstring."""
        return _summary_of(self.function)

    @property
    def response(self) -> Any:
        """The type of the response's body."""
        return get_args(get_type_hints(self.function, include_extras=True)["return"])[0]

    @cached_property
    def handler(self) -> Handler:
        """Checks a call's scope, query, path, body and version, in this order, and runs it."""
        # `handle` runs for every request, so all that is constant is looked up here, once.
        function = self._audited_function if self.is_audited else self.function
        query = self.query
        body = _with_fields(self.body) if self.is_audited and self.body else self.body
        last_to_first = self.path_parameters[::-1]
        resolve = self.resource.key.resolve if self.resource.key and self.path_names else None
        needs_all_queues = self.scope is ALL_QUEUES
        passes_query, passes_body = self._passes_query, self._passes_body
        feature, first_version = self.since
        method = self.method

        async def handle(call: Call) -> Reply[Any]:
            arguments: tuple[object, ...] = ()
            if needs_all_queues:
                check_all_queues()
            if passes_query:
                arguments = (query.parse(call.query),)
            elif query is NO_QUERY and call.query:
                query.parse(call.query)  # This refuses the parameters.
            for name, key in last_to_first:
                arguments = (key.read(call.path[name]), *arguments)
            if body is not None:
                service = call.service
                # While earlier requests wait for the rules, this one must not overtake them.
                if body.uses_rules and (not service.knows_rules or service.first_writes.waiting):
                    await service.wait_for_rules()
                parsed = await call.parse(body)
                if passes_body:
                    arguments += (parsed,)
            if first_version and call.service.rules < first_version:
                await call.service.check_rules(first_version, feature)
            try:
                return await function(call, *arguments)
            except Problem as problem:  # The id may be an alias: see `PathParameter.resolve`.
                actual = resolve and await resolve(call.service, str(arguments[0]), problem, method)
                if not actual:
                    await self._check_unlisted(call, problem, arguments)
                    raise
            return await function(call, actual, *arguments[1:])

        wrapper = self._redacting if Role.MONITOR in self.roles else self.wrapper
        return handle if wrapper is None else wrapper(handle)

    async def _check_unlisted(self, call: Call, problem: Problem, args: Sequence[object]) -> None:
        """Raise 403 instead of a 404 if another grant shows the record. Workers need the 404."""
        if self.path_names and self.roles != WORK:
            await check_unlisted(call.service.replica, problem, str(args[0]))

    def _redacting(self, handler: Handler) -> Handler:
        """Wrap *handler*, so that its replies to the role `monitor` have no content."""
        response = self.response

        def is_hidden() -> bool:
            if (caller := renewed_caller()) is None:
                return False
            caller.check_roles(self.roles)  # A connection outlives a changed token for a moment.
            return not caller.sees_content

        async def handle(call: Call) -> Reply[Any]:
            if was_hidden := is_hidden():
                if (full_reply := await self._with_content(handler, call)) is not None:
                    return full_reply
                check_parameters(self.query.shape, call.query, call.service.shared)
            readable = readable_queues() if was_hidden else ()
            reply = await handler(call)
            if not (was_hidden or is_hidden()):  # The token may have changed meanwhile.
                return reply
            check_parameters(self.query.shape, call.query, call.service.shared)
            # Keep the content of these queues only if the rights were the same before and after.
            readable = readable if is_hidden() and readable == readable_queues() else ()
            redact = redactor(response, call.service.shared, readable)
            return Reply(await run_on_thread(redact, reply.value), reply.status, reply.headers)

        return handle

    async def _with_content(self, handler: Handler, call: Call) -> Reply[Any] | None:
        """Run *handler* with the caller's roles other than `monitor`; None if they do not suffice.

        A search for content covers only the queues of those roles.
        """
        is_search = searched_content(self.query.shape, call.query, call.service.shared)
        if not (self.path_names or is_search):
            return None
        try:
            with acting_as(tuple(role for role in self.roles if role is not Role.MONITOR)):
                return await handler(call)
        except Problem as problem:
            if problem.status not in (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND):
                raise
        return None

    async def _audited_function(self, call: Call, *arguments: Any) -> Reply[Any]:
        fields = call.query
        if self._passes_body:
            *others, (parsed, fields) = arguments  # `_with_fields` has made this pair.
            arguments = (*others, parsed)
        with performing(Action(self.name, arguments[0] if self.path_names else None, fields)):
            return await self.function(call, *arguments)

    @property
    def _passes_query(self) -> bool:
        return self.query not in (NO_QUERY, IGNORED_QUERY)

    @property
    def _passes_body(self) -> bool:
        return self.body not in (None, EMPTY_BODY)


class Resource:
    """The routes whose paths begin with one prefix, and the metrics that belong to them."""

    def __init__(
        self, prefix: str, *, key: PathParameter | None = None, since: Feature = ANY_VERSION
    ) -> None:
        """*key* reads the parameter in the paths. The routes that write need *since*."""
        self.prefix = prefix
        self.key = key
        self.since = since
        self.routes: list[Route] = []
        self.metrics_readers: list[MetricsReader] = []

    def get(
        self,
        path: str,
        *,
        roles: Roles,
        scope: QueueScope,
        query: QueryParser[T] = NO_QUERY,
        inner_key: PathParameter | None = None,
        statuses: Sequence[int] = (200,),
        problems: Sequence[str] = (),
        events: StreamHandler | None = None,
    ) -> Callable[[RouteHandler[T]], Route]:
        """Declare a route that only reads, and is therefore safe to retry.

        Its name is that of the handler, without `get_` or `list_`.
        """
        return lambda function: self._add(
            Route(
                resource=self,
                name=re.sub(r"^(get|list)_", "", function.__name__),
                method="GET",
                path=self.prefix + path,
                function=function,
                roles=roles,
                scope=scope,
                retry=RetrySafety.ALWAYS,
                is_audited=False,
                query=query,
                inner_key=inner_key,
                statuses=statuses,
                problems=problems,
                events=events,
            )
        )

    def route(
        self,
        method: str,
        path: str,
        *,
        roles: Roles,
        scope: QueueScope,
        retry: RetrySafety,
        is_audited: bool,
        body: BodyParser[T] | None = None,
        query: QueryParser[T] = NO_QUERY,
        inner_key: PathParameter | None = None,
        since: Feature | None = None,
        statuses: Sequence[int] = (200,),
        problems: Sequence[str] = (),
        request_headers: Sequence[Schema] = (),
        response_headers: Schema | None = None,
        wrapper: Callable[[Handler], Handler] | None = None,
    ) -> Callable[[RouteHandler[T]], Route]:
        """Declare a route that is not a GET. It has the name of its handler.

        *since* overrides the resource's. The headers are OpenAPI objects, and only document what
        the handler does. *wrapper* runs around the handler and the parsing of its request.
        With *is_audited*, the commands proposed through `Service` are recorded under this name.
        """
        since = since or self.since
        return lambda function: self._add(
            Route(
                resource=self,
                name=function.__name__,
                method=method,
                path=self.prefix + path,
                function=function,
                roles=roles,
                scope=scope,
                retry=retry,
                is_audited=is_audited,
                query=query,
                body=body,
                inner_key=inner_key,
                since=since,
                statuses=statuses,
                problems=(*problems, "upgrade_pending") if since.first_version else problems,
                request_headers=request_headers,
                response_headers=response_headers,
                wrapper=wrapper,
            )
        )

    def metrics(self, read: MetricsReader) -> MetricsReader:
        """Declare a function that reads metrics from the state, for each scrape of `/metrics`."""
        self.metrics_readers.append(read)
        return read

    def _add(self, route: Route) -> Route:
        if route.path_names and self.key is None:
            raise TypeError(f"{route.path} has a parameter, but its resource has no key")
        if route.is_audited:
            AUDITED_ACTIONS.add(route.name)
        self.routes.append(route)
        return route


class Stream(NamedTuple):
    """A GET path whose handler writes the response itself. It is served over HTTP only."""

    path: str
    handler: StreamHandler
    summary: str
    media: str
    roles: Roles
    query: Shape
    problems: Sequence[str]
    is_audited: bool


def stream(
    path: str,
    media: str,
    *,
    roles: Roles,
    scope: QueueScope,
    is_audited: bool,
    query: Shape = NO_QUERY.shape,
    problems: Sequence[str] = (),
) -> Callable[[StreamHandler], Stream]:
    """Declare a `Stream`. If it has a *query*, the handler must read it.

    If it takes the role `monitor`, the handler must remove the content itself.
    If it *is_audited*, the handler must call `Service.announce` before it sends anything.
    """

    def declare(function: StreamHandler) -> Stream:
        if is_audited:
            AUDITED_ACTIONS.add(function.__name__)

        async def handle(request: web.Request, service: Service) -> web.StreamResponse:
            if scope is ALL_QUEUES:
                check_all_queues()
            if not query.fields:
                parse(query, HttpCall(service, request).query)
            elif hides_content():
                check_parameters(query, request.query, service.shared)
            with performing(Action(function.__name__, None, {})) if is_audited else nullcontext():
                try:
                    return await function(request, service)
                except Problem as problem:
                    await check_unlisted(service.replica, problem, request.match_info.get("id", ""))
                    raise

        return Stream(
            path, handle, _summary_of(function), media, roles, query, problems, is_audited
        )

    return declare


def _with_fields(parser: BodyParser[T]) -> BodyParser[Any]:
    """A parser that also returns the body as it was sent."""
    paired: BodyParser[Any] = parser
    return replace(paired, parse=lambda body: (parser.parse(body), body.value or {}))


def _summary_of(function: object) -> str:
    return " ".join((inspect.getdoc(function) or "").partition("\n\n")[0].split())
