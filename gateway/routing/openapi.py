"""Describes routes as an OpenAPI 3.1 document.

The fields and their limits come from the `Shape` objects that validate bodies and query parameters,
the responses from the handlers' return types, and the problem codes from the table of problems.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from importlib.metadata import version
from typing import Any

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.gateway.access.roles import ALL, Roles
from quorate.gateway.routing.calls import CONTENT_BYTES_MAX, BodyParser
from quorate.gateway.routing.generated_clients import for_generators
from quorate.gateway.routing.resource import Route, Stream
from quorate.gateway.schema import queries, responses
from quorate.gateway.schema.bulk import LINES, VALUES_MAX
from quorate.gateway.schema.problems import CONTENT_TYPE, PROBLEM_TYPES
from quorate.gateway.server.bodies import BODY_BYTES_MAX
from quorate.gateway.server.streams import EVENT_STREAM
from quorate.protocol.validation.field_types import Schema, uuid
from quorate.protocol.validation.fields import Field, Shape
from quorate.protocol.wire.encoding import Format
from quorate.protocol.wire.frames import NEWEST_PROTOCOL, PATH

OPENAPI = "3.1.0"
DESCRIPTION = (
    "A durable, replicated task queue. Send any request to any node. Bodies are JSON or msgpack, "
    "chosen by Content-Type and Accept. Errors are application/problem+json (RFC 9457). "
    "Besides what the schemas allow, a body may have `[]` for an empty object, and `null` for an "
    "optional field. The field then counts as omitted, unless its schema allows `null` as a value. "
    "A filter of a request that changes tasks cannot be `null`."
)
# The problem codes that are common to all routes of a kind.
_ALWAYS = ("bad_request", "forbidden_host", "starting")
_WITH_ROLES = ("unauthorized", "forbidden")
_NEGOTIATED = ("not_acceptable",)
_WRITING = ("forbidden_origin", "overloaded", "no_quorum", "outcome_unknown")
_READING = ("overloaded", "no_quorum", "not_caught_up", "out_of_service", "body_unavailable")
_WITH_BODY = ("undecodable", "request_timeout", "too_large", "unsupported_media_type", "invalid")
_STATIC = (  # The paths that are not in any resource, each with its summary and media type.
    ("/openapi.json", "Get this description as OpenAPI.", Format.JSON.value),
    ("/docs", "Get this description as a web page.", "text/html"),
    ("/", "Open the dashboard.", "text/html"),
)
_TOKEN = "token"  # noqa: S105 - The name of the scheme.
_SCHEMES = {
    _TOKEN: {
        "type": "http",
        "scheme": "bearer",
        "description": "A token with one of the listed roles, if the nodes require tokens.",
    }
}
_STATE_HEADERS: Schema = {
    name: {"schema": {"type": "integer", "minimum": 0}}
    for name in ("Quorate-Applied-Index", "Quorate-Term")
}
_STALENESS: Schema = {
    "Quorate-Staleness": {
        "description": "On stale reads: seconds since the node last heard from a leader, or `inf`.",
        "schema": {"type": "string"},
    }
}
_NODE_TAG = "node"  # The tag of the paths that have no prefix.


def document_of(routes: Sequence[Route], streams: Iterable[Stream]) -> Mapping[str, Any]:
    """The whole description."""
    paths: dict[str, dict[str, Any]] = defaultdict(dict)
    for route in routes:
        paths[route.path][route.method.lower()] = _operation(route)
    for stream in streams:
        paths[stream.path]["get"] = _stream(stream)
    for path, summary, media in _STATIC:
        paths[path]["get"] = _get_operation(path, summary, {"200": _content(media)})
    paths[PATH]["get"] = _connect()
    return {
        "openapi": OPENAPI,
        "info": {"title": "Quorate", "version": version("quorate"), "description": DESCRIPTION},
        "paths": for_generators(paths),
        "components": {"schemas": for_generators(_schemas(routes)), "securitySchemes": _SCHEMES},
    }


def _problem_codes(route: Route) -> tuple[str, ...]:
    """Every problem code that a route can respond with, in the order of `PROBLEM_TYPES`."""
    codes = {*_ALWAYS, *_NEGOTIATED, *route.problems, *(_WITH_ROLES if route.roles else ())}
    if route.query.shape.fields or route.method != "GET":
        codes.add("invalid")
    if route.method != "GET":
        codes.update(_WRITING)
    elif not _is_local_read(route):
        codes.update(_READING)
    if route.body is not None:
        codes.update(_WITH_BODY)
    return tuple(sorted(codes, key=list(PROBLEM_TYPES).index))


def _operation(route: Route) -> dict[str, Any]:
    errors = _error_responses(_problem_codes(route), but=route.statuses)
    success = _success_response(route.response, _headers(route))
    if route.events is not None:
        success["content"][EVENT_STREAM] = {"schema": {}}
    operation: dict[str, Any] = {
        "operationId": route.name,
        "summary": route.summary,
        "tags": [route.resource.prefix.lstrip("/") or _NODE_TAG],
        "parameters": [
            *_path_parameters(route),
            *_query_parameters(route.query.shape),
            *route.request_headers,
        ],
        "responses": {str(status): success for status in route.statuses} | errors,
        "security": _security(route.roles),
    }
    if route.body is not None:
        operation["requestBody"] = _body(route.body)
    return operation


def _stream(stream: Stream) -> dict[str, Any]:
    codes = {*_ALWAYS, *_NEGOTIATED, *_WITH_ROLES, *stream.problems}
    if stream.query.fields:
        codes.add("invalid")
    errors = _error_responses(code for code in PROBLEM_TYPES if code in codes)
    page = _get_operation(stream.path, stream.summary, {"200": _content(stream.media)} | errors)
    details: dict[str, Any] = {
        "parameters": _query_parameters(stream.query),
        "security": _security(stream.roles),
    }
    if "{id}" in stream.path:
        task_id = {"name": "id", "in": "path", "required": True, "schema": uuid.schema}
        details["parameters"].insert(0, task_id)
        details |= {
            "operationId": page["operationId"].replace("s_{id}", ""),  # Such as `task_data`.
            "tags": [stream.path.split("/")[1]],
        }
    return page | details


def _connect() -> dict[str, Any]:
    summary = f"Open a WebSocket (subprotocol {NEWEST_PROTOCOL}) for calls and pushed tasks."
    switched = {"101": {"description": "The connection is now a WebSocket."}}
    codes = (*_ALWAYS, "unauthorized", "forbidden_origin", "upgrade_required")
    operation = _get_operation(PATH, summary, switched | _error_responses(codes))
    return operation | {"security": _security(ALL)}


def _security(roles: Roles) -> list[dict[str, list[str]]]:
    """Build a route's OpenAPI security requirements.

    Any one of *roles* is enough. The list also contains an empty requirement, which in OpenAPI
    makes the token optional, because some nodes do not use tokens.
    """
    needed = [{_TOKEN: [role.value]} for role in roles]
    return [{}, *needed] if roles else []


def _get_operation(path: str, summary: str, by_status: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "operationId": re.sub(r"[./]", "_", path.strip("/")) or "dashboard",
        "summary": summary,
        "tags": [_NODE_TAG],
        "parameters": [],
        "responses": dict(by_status),
    }


def _content(media: str) -> Schema:
    return {"description": "Success.", "content": {media: {"schema": {}}}}


def _is_local_read(route: Route) -> bool:
    """Whether the response shows only this node's own view."""
    return route.method == "GET" and queries.CONSISTENCY not in route.query.shape.fields


def _path_parameters(route: Route) -> list[Schema]:
    return [
        {"name": name, "in": "path", "required": True, "schema": key.schema}
        for name, key in route.path_parameters
    ]


def _query_parameters(query: Shape) -> list[Schema]:
    return [parameter(field, "query") for field in query.fields]


def parameter(field: Field[Any], place: str) -> dict[str, Any]:
    """Describe *field* as a parameter in the "query" or in a "header"."""
    schema = dict(field.schema)
    description = schema.pop("description")
    described = {"name": field.name, "in": place, "description": description, "schema": schema}
    if schema.get("type") == "object":  # By default, each member would be a parameter of its own.
        described |= {"style": "deepObject", "explode": True}
    return described | {"required": True} if field.is_required else described


def _body(parser: BodyParser[Any]) -> Schema:
    schema = parser.shape.reference
    # The schema of an NDJSON body. A JSON or msgpack body is an object with a list of tasks.
    lines = {"type": "string", "description": "One task per line."}
    media = [*Format, LINES] if parser.takes_lines else [*Format]
    limit = (
        f"{BODY_BYTES_MAX >> 20} MiB and {VALUES_MAX:,} values at most."
        if parser.batch_field is not None
        else f"{CONTENT_BYTES_MAX >> 20} MiB at most, not counting whitespace and escapes in JSON."
    )
    if parser.takes_large:
        limit += f" Besides, `{parser.payload_field}` may have {LARGE_BYTES_MAX >> 20} MiB."
    return {
        "required": not parser.shape.allows_empty,
        "description": limit,
        "content": {type_: {"schema": lines if type_ == LINES else schema} for type_ in media},
    }


def _headers(route: Route) -> Schema:
    """A route's response headers, such as the log index of the state that the response shows."""
    if _is_local_read(route):
        return {}
    specific = _STALENESS if route.method == "GET" else (route.response_headers or {})
    return {**_STATE_HEADERS, **specific}


def _success_response(response: Any, headers: Schema) -> dict[str, Any]:
    schema = responses.reference_to(response)
    success: dict[str, Any] = {
        "description": responses.name_of(response),
        "content": {format_.value: {"schema": schema} for format_ in Format},
    }
    if headers:
        success["headers"] = headers
    return success


def _error_responses(codes: Iterable[str], *, but: Iterable[int] = ()) -> dict[str, Any]:
    """The error responses, grouped by status, without the statuses in *but*."""
    by_status: dict[int, list[str]] = defaultdict(list)
    for code in codes:
        by_status[PROBLEM_TYPES[code].status].append(code)
    content = {CONTENT_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}}
    return {
        str(status): {
            "description": " ".join(f"`{code}`: {PROBLEM_TYPES[code].title}." for code in listed),
            "content": content,
        }
        for status, listed in by_status.items()
        if status not in but
    }


def _schemas(routes: Sequence[Route]) -> dict[str, Schema]:
    shapes = {route.body.shape.name: route.body.shape for route in routes if route.body}
    types = {responses.name_of(route.response): route.response for route in routes}
    return {
        **{name: shapes[name].schema for name in sorted(shapes)},
        **{name: responses.schema_of(types[name], types.values()) for name in sorted(types)},
        "Problem": _problem(),
    }


def _problem() -> Schema:
    text = {"type": "string"}
    error = {
        "type": "object",
        "properties": {"field": text, "message": text},
        "required": ["field", "message"],
    }
    fields: dict[str, Schema] = {
        "type": text,
        "title": text,
        "status": {"type": "integer"},
        "detail": text,
        "code": {"type": "string", "enum": list(PROBLEM_TYPES)},
        "error": {**text, "description": "Same as `detail`, for clients that read only `error`."},
        "errors": {
            "type": "array",
            "items": error,
            "description": "The invalid fields, with an error message for each.",
        },
    }
    required = [name for name in fields if name != "errors"]
    return {"type": "object", "properties": fields, "required": required}
