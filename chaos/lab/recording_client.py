"""Clients that record each HTTP request as one row of the history.

These clients never retry, so each row describes one request to one node. The outcome is `ok` if the
request succeeded, `fail` if it certainly did not happen, and `info` if it may have happened. After
an `info`, the client continues under a new name, as a new `Process`.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import quote

import aiohttp

from quorate.chaos.lab.history import ABANDONED, Recorder, Row, Type, successor

# A node replies within 5 s, so the client's timeout must be longer than that.
RESPONSE_SECONDS = 8.0
CONNECT_SECONDS = 2.0
INDEX_HEADER = "Quorate-Applied-Index"
UNREACHED = "unreached"  # The error code of a request that could not connect.
_NOT_EXECUTED = frozenset({429, 503})  # These statuses guarantee that nothing was executed.


class HttpRequest(NamedTuple):
    """The request that an operation sends to a node."""

    method: str
    path: str
    body: Mapping[str, Any] | None = None
    query: Mapping[str, str] | None = None


@dataclass(slots=True)
class Process:
    """One client session: it never reads a state older than one that it has already seen."""

    name: str
    index: int = 0  # The highest log index in its replies; 0 before the first.

    def retire(self) -> None:
        """Start a new client session: take a new name, and forget the last log index seen."""
        self.name, self.index = successor(self.name), 0


class RecordingClient:
    """Sends requests to any node and records them. Many `Process` objects can share it."""

    def __init__(
        self, recorder: Recorder, urls: Mapping[str, str], session: aiohttp.ClientSession
    ) -> None:
        self._recorder = recorder
        self._urls = urls
        self._session = session
        self._count = 0

    async def ask(self, process: Process, f: str, args: Mapping[str, Any], *, node: str) -> Row:
        """Send operation *f* to *node*, update *process*, and return the recorded row."""
        request = _REQUESTS[f](args)
        self._count += 1
        number = self._recorder.invoke(
            process.name, f, {**args, "node": node}, request_id=f"{process.name}-{self._count}"
        )
        try:
            type_, value, index = await self._send(request, f, args, process, self._urls[node])
        except asyncio.CancelledError:
            self._recorder.end(number, Type.INFO, ABANDONED, node=node)
            raise
        row = self._recorder.end(number, type_, value, node=node, index=index)
        if type_ is Type.INFO:
            process.retire()
        elif not args.get("stale"):
            process.index = max(process.index, index)
        return row

    async def _send(
        self, request: HttpRequest, f: str, args: Mapping[str, Any], process: Process, url: str
    ) -> tuple[Type, Any, int]:
        """Send *request*, and return the `type`, `value` and `index` of its row."""
        query = dict(request.query or {})
        if request.method == "GET" and process.index and not args.get("stale"):
            query["min_index"] = str(process.index)
        # A read changes nothing, so one without a reply certainly had no effect.
        type_if_unknown = Type.FAIL if request.method == "GET" else Type.INFO
        try:
            async with self._session.request(
                request.method,
                url + request.path,
                json=request.body,
                params=query,
                timeout=aiohttp.ClientTimeout(total=RESPONSE_SECONDS, sock_connect=CONNECT_SECONDS),
            ) as response:
                status, headers = response.status, response.headers
                body = json.loads(await response.read())
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
            return Type.FAIL, UNREACHED, 0
        except (TimeoutError, aiohttp.ClientError, ValueError) as error:
            return type_if_unknown, type(error).__name__, 0
        index = int(headers.get(INDEX_HEADER, 0))
        if status < 300:
            return Type.OK, _REPLY_PARSERS.get(f, _parse_status)(body, args), index
        if status == 404 and f == "task":
            return Type.OK, {"status": None}, index  # "No such task" is a valid result of a read.
        is_certain = status < 500 or status in _NOT_EXECUTED
        return (Type.FAIL if is_certain else type_if_unknown), body.get("code", str(status)), index


def _submit_request(args: Mapping[str, Any]) -> HttpRequest:
    body = {name: args[name] for name in _SUBMIT_FIELDS if name in args}
    return HttpRequest("POST", "/tasks", body)


_SUBMIT_FIELDS = (
    "id",
    "type",
    "data",
    "queue",
    "priority",
    "idempotency_key",
    "requires",
    "max_attempts",
    "delay",
    "timeout",
    "ttl",
    "retention",
    "notify",
)


def _read_request(args: Mapping[str, Any]) -> HttpRequest:
    query = {"consistency": "stale"} if args.get("stale") else None
    return HttpRequest("GET", _path(args), query=query)


def _outcome_request(verb: str, *fields: str) -> Callable[[Mapping[str, Any]], HttpRequest]:
    def request(args: Mapping[str, Any]) -> HttpRequest:
        body = {name: args[name] for name in ("lease_token", *fields)}
        return HttpRequest("POST", f"{_path(args)}/{verb}", body)

    return request


def _signal_request(args: Mapping[str, Any]) -> HttpRequest:
    body = {"data": args["data"], "id": args["data"]}  # The checkers know a signal by its data.
    return HttpRequest("POST", f"{_path(args)}/signals/{quote(args['name'])}", body)


def _path(args: Mapping[str, Any]) -> str:
    return f"/tasks/{quote(args['id'])}"


_REQUESTS: Mapping[str, Callable[[Mapping[str, Any]], HttpRequest]] = {
    "submit": _submit_request,
    "task": _read_request,
    "cancel": lambda args: HttpRequest("DELETE", _path(args)),
    "retry": lambda args: HttpRequest("POST", f"{_path(args)}/retry"),
    "signal": _signal_request,
    "steps": lambda args: HttpRequest("GET", f"{_path(args)}/steps"),
    "complete": _outcome_request("complete", "result"),
    "fail": _outcome_request("fail", "error", "retry"),
    "release": _outcome_request("release"),
    # Requests that workers send. `args["worker"]` is the worker's session id.
    "register": lambda args: HttpRequest("POST", "/workers", {"queues": list(args["queues"])}),
    "lease": lambda args: _worker_request(args, "lease", "max", "wait", "request_id"),
    "heartbeat": lambda args: _worker_request(args, "heartbeat", "lease_tokens"),
}


def _worker_request(args: Mapping[str, Any], verb: str, *fields: str) -> HttpRequest:
    body = {name: args[name] for name in fields}
    return HttpRequest("POST", f"/workers/{quote(args['worker'])}/{verb}", body)


def _parse_submission(body: Mapping[str, Any], _args: Mapping[str, Any]) -> dict[str, Any]:
    is_duplicate = body.get("duplicate", False)
    return {"id": body["task_id"], "status": body["status"], "duplicate": is_duplicate}


def _parse_status(body: Mapping[str, Any], args: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "id": args["id"],
        "status": body["status"],
        "duplicate": body.get("duplicate", False),
        "result": body.get("result", args.get("result")),
    }


def _parse_leases(body: Mapping[str, Any], _args: Mapping[str, Any]) -> dict[str, Any]:
    return {"leases": [[task["id"], task["lease_token"]] for task in body["tasks"]]}


def _pick_fields(*fields: str) -> Callable[[Mapping[str, Any], Mapping[str, Any]], dict[str, Any]]:
    return lambda body, _args: {name: body[name] for name in fields}


_REPLY_PARSERS: Mapping[str, Callable[[Mapping[str, Any], Mapping[str, Any]], dict[str, Any]]] = {
    "submit": _parse_submission,
    "signal": lambda body, _args: {"step": body["step"], "duplicate": bool(body.get("duplicate"))},
    "steps": _pick_fields("steps"),
    "register": _pick_fields("worker_id", "heartbeat_seconds"),
    "lease": _parse_leases,
    "heartbeat": _pick_fields("cancel", "lost"),
}
