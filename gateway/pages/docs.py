"""`GET /docs` and `GET /openapi.json`: the API described for people and for programs.

Both responses are the same on every node, and work without a replica. The page contains no
JavaScript.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from functools import cache
from html import escape
from typing import Any

from aiohttp import web

from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import ROUTES
from quorate.gateway.routing.openapi import document_of
from quorate.gateway.schema.problems import PROBLEM_TYPES

_STYLE = """
:root { color-scheme: light dark; --line: color-mix(in srgb, currentColor 18%, transparent); }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 62rem; margin: 0 auto; padding: 1rem; }
h2 { margin-top: 3rem; } h3 { margin-top: 2.5rem; overflow-wrap: anywhere; }
code { font: 0.9em ui-monospace, monospace; }
h3 b { display: inline-block; min-width: 4.5rem; }
table { border-collapse: collapse; width: 100%; margin: 0.5rem 0; }
th, td { text-align: left; vertical-align: top; padding: 0.3rem 0.8rem 0.3rem 0;
  border-bottom: 1px solid var(--line); }
td:last-child { min-width: 14rem; }
pre { border: 1px solid var(--line); border-radius: 6px; overflow-x: auto; padding: 0.8rem 1rem; }
nav { columns: 18rem; } nav a { display: block; } tr:target { outline: 2px solid; }
.table { overflow-x: auto; }
"""

_EXAMPLE = """
# Submit a task. The answer has its task_id.
curl http://127.0.0.1:5000/tasks -H 'Content-Type: application/json' \\
  -d '{"type": "echo", "data": "Hello"}'

# Wait up to 30 seconds for its result.
curl 'http://127.0.0.1:5000/tasks/TASK_ID?wait=30'
"""


_BOUNDS = ("minimum", "maximum", "minLength", "maxLength", "minItems", "maxItems")
_NO_SCRIPT = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'"


@cache
def document() -> Mapping[str, Any]:
    """The OpenAPI document. It is cached, so callers must not change it."""
    return document_of(ROUTES, STREAMS)


@cache
def page() -> str:
    """The HTML of `/docs`."""
    openapi = document()
    info = openapi["info"]
    schemas = openapi["components"]["schemas"]
    operations = list(_operations(openapi["paths"]))
    links = "".join(
        f'<a href="#{escape(operation["operationId"])}">{method} {escape(path)}</a>'
        for method, path, operation in operations
    )
    return (
        '<!doctype html><html lang="en"><head><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width, initial-scale=1">'
        f"<title>{escape(info['title'])} API</title><style>{_STYLE}</style></head><body><main>"
        f"<h1>{escape(info['title'])} {escape(info['version'])}</h1>"
        f"<p>{escape(info['description'])}</p>"
        f"<pre><code>{escape(_EXAMPLE.strip())}</code></pre>"
        '<p><a href="/">Dashboard</a>. For programs: <a href="/openapi.json">/openapi.json</a>.</p>'
        f'<nav aria-label="Contents">{links}<a href="#objects">Objects</a>'
        '<a href="#problems">Problems</a></nav>'
        f"<h2>Endpoints</h2>{''.join(_format_operation(*item) for item in operations)}"
        f'<h2 id="objects">Objects</h2>{"".join(_format_object(*item) for item in schemas.items())}'
        f'<h2 id="problems">Problems</h2>{_format_problems()}</main></body></html>'
    )


def _operations(paths: Mapping[str, Any]) -> Iterable[tuple[str, str, Mapping[str, Any]]]:
    for path, methods in paths.items():
        for method, operation in methods.items():
            yield method.upper(), path, operation


def _format_operation(method: str, path: str, operation: Mapping[str, Any]) -> str:
    anchor, summary = escape(operation["operationId"]), escape(operation["summary"])
    title = f'<h3 id="{anchor}"><b>{method}</b> <code>{escape(path)}</code></h3>'
    parts = [f"{title}<p>{summary}</p>"]
    if operation["parameters"]:
        rows = [
            (param["name"], param["in"], _type_text(param["schema"]), param.get("description", ""))
            for param in operation["parameters"]
        ]
        parts.append(_table(("parameter", "in", "type", "description"), rows))
    if "requestBody" in operation:
        body = operation["requestBody"]
        media = ", ".join(f"<code>{escape(media_type)}</code>" for media_type in body["content"])
        name = _schema_link(next(iter(body["content"].values()))["schema"])
        need = "Body" if body["required"] else "Optional body"
        parts.append(f"<p>{need}: {name} as {media}. {escape(body['description'])}</p>")
    if operation.get("security"):
        requirements = operation["security"]
        roles = " or ".join(role for entry in requirements for role in entry.get("token", ()))
        parts.append(f"<p>Role: {escape(roles)}.</p>")
    by_status = sorted(operation["responses"].items())
    responses = [(status, _format_response(response)) for status, response in by_status]
    parts.append(_table(("status", "response"), responses, is_html=True))
    return "".join(parts)


def _format_response(response: Mapping[str, Any]) -> str:
    names = {_schema_link(content["schema"]) for content in response.get("content", {}).values()}
    if names == {_link("Problem")}:
        codes = response["description"].split("`")[1::2]  # The texts between backquotes.
        return ", ".join(f'<a href="#{code}">{code}</a>' for code in codes)
    return ", ".join(sorted(name for name in names if name)) or escape(response["description"])


def _format_object(name: str, schema: Mapping[str, Any]) -> str:
    required = schema.get("required", ())
    rows = [
        (field, "yes" if field in required else "", _type_text(spec), spec.get("description", ""))
        for field, spec in schema["properties"].items()
    ]
    title = f'<h3 id="object-{escape(name)}"><code>{escape(name)}</code></h3>'
    if not rows:
        return f"{title}<p>An empty object.</p>"
    return title + _table(("field", "required", "type", "description"), rows)


def _format_problems() -> str:
    rows = "".join(
        f'<tr id="{code}"><td>{kind.status}</td><td><code>{code}</code></td>'
        f"<td>{escape(kind.title)}.</td></tr>"
        for code, kind in PROBLEM_TYPES.items()
    )
    return f'<div class="table"><table><tr><th>status<th>code<th>meaning</tr>{rows}</table></div>'


def _type_text(schema: Mapping[str, Any]) -> str:
    """Describe in a few words which values *schema* allows."""
    if "$ref" in schema:
        return _ref_name(schema)
    if "anyOf" in schema:
        return " or ".join(_type_text(option) for option in schema["anyOf"])
    if "const" in schema:
        return json.dumps(schema["const"])
    if "enum" in schema:
        return ", ".join("null" if value is None else str(value) for value in schema["enum"])
    kind = schema.get("type") or "any value"
    if kind == "string":
        kind = schema.get("format", kind)
    if kind == "array":
        kind = f"list of {_type_text(schema['items'])}"
    bounds = [schema.get(name) for name in _BOUNDS if name in schema]
    limits = f" ({' to '.join(f'{bound:,}' for bound in bounds)})" if bounds else ""
    default = f"; default: {json.dumps(schema['default'])}" if "default" in schema else ""
    return f"{kind}{limits}{default}"


def _table(heads: Iterable[str], rows: Iterable[Iterable[str]], *, is_html: bool = False) -> str:
    head = "".join(f"<th>{heading}</th>" for heading in heads)
    body = "".join(
        f"<tr>{''.join(f'<td>{cell if is_html else _text(cell)}</td>' for cell in row)}</tr>"
        for row in rows
    )
    return f'<div class="table"><table><tr>{head}</tr>{body}</table></div>'


def _text(text: str) -> str:
    """Escape a description and mark up the names between backquotes."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))


def _schema_link(schema: Mapping[str, Any]) -> str:
    return _link(_ref_name(schema)) if "$ref" in schema else ""


def _ref_name(schema: Mapping[str, Any]) -> str:
    return str(schema["$ref"]).rpartition("/")[2]


def _link(name: str) -> str:
    return f'<a href="#object-{escape(name)}">{escape(name)}</a>'


async def description(_request: web.Request) -> web.Response:
    """`GET /openapi.json`."""
    return web.json_response(document(), dumps=_dump_json)


async def html(_request: web.Request) -> web.Response:
    """`GET /docs`."""
    headers = {"Content-Security-Policy": _NO_SCRIPT}
    return web.Response(text=page(), content_type="text/html", headers=headers)


def _dump_json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
