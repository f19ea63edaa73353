"""Converts between kombu's messages and Quorate's tasks. Does no I/O, and never parses a body."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from celery import current_app
from celery.utils.time import maybe_make_aware
from kombu.utils import json

from quorate.base.values.constants import CELERY_CANCELLED, CELERY_MESSAGE
from quorate.celery.address import Address
from quorate.client.submissions import requested
from quorate.protocol.wire.ids import normalized

Object = dict[str, Any]

# A property with a UUIDv7. It distinguishes a repeated request from a new message with the same id.
SENT = "quorate_id"
RUNS_AS = "quorate_task"  # A property of a delivered message: the id of its task in Quorate.
OPTIONS = ("key", "key_on_failure", "tenant", "limits", "meta", "retention")
PRIORITY_MAX = 9
TYPE_CHARACTERS_MAX = 255  # A longer name stays whole in the headers.
_LATEST = datetime(9999, 12, 30, tzinfo=UTC)  # Rounding `datetime.max` up would overflow.

# Defaults that are left out of a stored task. Stored tasks depend on them, so they must not change.
_DEFAULT_HEADERS: Object = {
    **dict.fromkeys(("shadow", "eta", "expires", "group", "group_index", "parent_id")),
    "lang": "py",
    "retries": 0,
    "ignore_result": False,
    "replaced_task_nesting": 0,
    "stamped_headers": None,
}


class Envelope(NamedTuple):
    """A message with all that kombu knows about it."""

    body: str | bytes
    content_type: str
    content_encoding: str
    headers: Object
    properties: Object
    exchange: str = ""
    routing_key: str = ""

    @property
    def task_id(self) -> str:
        """Celery's id. Version 1 of its protocol has no header for it."""
        return str(self.headers.get("id") or self.properties.get("correlation_id"))

    def packed(self) -> Object:
        """The stored form. All but the body is in kombu's JSON, as headers may have dates."""
        return {"body": self.body, "envelope": json.dumps(self[1:], separators=(",", ":"))}

    @classmethod
    def unpacked(cls, packed: Any) -> Envelope:
        """Read what `packed` has returned. Raises ValueError for anything else."""
        with suppress(TypeError, KeyError):
            match [packed["body"], *json.loads(packed["envelope"])]:
                case [str() | bytes(), _, _, dict(), dict(), str(), str()] as fields:
                    return cls(*fields)
        raise ValueError("the data is not a message of Celery")


def submission_of(envelope: Envelope, queue: str, address: Address) -> Object:
    """The request that submits a message, without an id.

    Raises:
        ValueError: the header `quorate` has an unknown option.
    """
    headers = envelope.headers
    priority = min(max(int(envelope.properties.get("priority") or 0), 0), PRIORITY_MAX)
    task: Object = {
        "type": CELERY_MESSAGE,
        "queue": address.queue(queue),
        "priority": PRIORITY_MAX - priority if address.priority == "redis" else priority,
        "max_attempts": 1,
        **_options_of(headers.get("quorate")),
    }
    if "task" not in headers or "id" not in headers:
        return task | {"data": {"celery": envelope.packed()}}
    data: Object = {
        "args": encodable(headers.get("argsrepr", "")),
        "kwargs": encodable(headers.get("kwargsrepr", "")),
    }
    type_ = encodable(headers["task"])[:TYPE_CHARACTERS_MAX]
    defaults = _default_headers(type_, headers["id"], data)
    # `...` equals no header's value, whereas None would drop unknown headers that are None.
    rest = {name: value for name, value in headers.items() if defaults.get(name, ...) != value}
    data["celery"] = envelope._replace(headers=rest).packed()
    if due := due_at(headers):
        task["run_at"] = due.isoformat(timespec="milliseconds")
    task["notify"] = {"type": CELERY_CANCELLED, "on": ["cancelled"], "queue": task["queue"]}
    return task | {"type": type_, "data": data}


def usable_task_id(headers: Object) -> str | None:
    """Celery's id, if the Quorate task can use it too. Retries and replacements repeat an id."""
    if headers.get("retries") or headers.get("replaced_task_nesting"):
        return None
    return normalized(str(headers.get("id")))


def envelope_of(task: Mapping[str, Any], queue: str) -> Envelope:
    """The message of a task. Celery may have submitted it, or else a schedule or any client.

    Raises:
        ValueError: the data has another form.
    """
    data = task["data"]
    if not isinstance(data, dict) or "celery" not in data:
        return _envelope_of_arguments(task, queue)
    envelope = Envelope.unpacked(data["celery"])
    if task["type"] == CELERY_MESSAGE:
        return envelope
    defaults = _default_headers(task["type"], envelope.headers.get("id"), data)
    return envelope._replace(headers=defaults | envelope.headers)


def due_at(headers: Object) -> datetime | None:
    """The eta, rounded up. A task that expires earlier goes to a worker then, to be revoked."""
    if not headers.get("eta"):
        return None
    try:
        moment = _parse_time(headers["eta"]) + timedelta(microseconds=999)
        if headers.get("expires"):
            moment = min(moment, _parse_time(headers["expires"]) + timedelta(seconds=1))
    except (ValueError, TypeError, OverflowError):
        return None  # The worker reports it.
    return moment if moment.timestamp() > 0 else None


def encodable(value: object) -> str:
    """*value* as text without lone surrogates, which Celery's `repr` leaves in."""
    return str(value).encode(errors="backslashreplace").decode()


def _envelope_of_arguments(task: Mapping[str, Any], queue: str) -> Envelope:
    data = {} if task["data"] is None else task["data"]
    match {"args": [], "kwargs": {}, **data} if isinstance(data, dict) else None:
        case {"args": list(args), "kwargs": dict(kwargs), **others} if not others:
            reprs = {"args": repr(tuple(args)), "kwargs": repr(kwargs)}
            headers = _default_headers(task["type"], task["id"], reprs) | {"id": task["id"]}
            del headers["ignore_result"]  # The task's own setting applies.
            body = json.dumps([args, kwargs, {}])
            properties = {"correlation_id": task["id"]}
            return Envelope(body, "application/json", "utf-8", headers, properties, "", queue)
    raise ValueError(
        f'the data of a Celery task must be {{"args": […], "kwargs": {{…}}}}, not {data!r:.80}'
    )


def _default_headers(name: str, task_id: object, data: Object) -> Object:
    return _DEFAULT_HEADERS | {
        "task": name,
        "root_id": task_id,
        "argsrepr": data.get("args"),
        "kwargsrepr": data.get("kwargs"),
        "timelimit": [None, None],
        "stamps": {},
    }


def _options_of(options: object) -> Object:
    if options is None:
        return {}
    if not isinstance(options, Mapping) or not set(options) <= set(OPTIONS):
        allowed = ", ".join(OPTIONS)
        raise ValueError(f"the header quorate may have the keys {allowed}, not {options!r:.200}")
    return requested(options)


def _parse_time(text: str) -> datetime:
    moment: datetime = maybe_make_aware(datetime.fromisoformat(text), current_app.timezone)
    return min(moment, _LATEST).astimezone(UTC)
