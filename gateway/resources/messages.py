"""`/messages`: a signal for a unique task, which is started if there is none."""

from __future__ import annotations

from hashlib import blake2b
from typing import Any

from quorate.base.values.new_task import NO_EXTRAS, Idempotency, NewTask
from quorate.cluster.state_machine.messages.sending import Send
from quorate.gateway.access.roles import SUBMIT
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import LOCATION, OWN_QUEUES, Resource, path_name
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.responses import Reply
from quorate.gateway.submitting import submissions
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, Invalid
from quorate.protocol.validation.fields import Field, Shape
from quorate.protocol.validation.signal_fields import check_signal_id, check_signal_name
from quorate.protocol.validation.task_options import NOT_OF_RECIPIENT, RECIPIENT
from quorate.protocol.wire.encoding import encode, pack
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/messages", key=path_name(check_signal_name))

_UNIQUE = "unfinished"


def _read_recipient(value: object) -> dict[str, Any]:
    """Refuse the options that a message's task cannot have. `submissions.py` checks the others."""
    if not isinstance(value, dict):
        raise field_types.refused(f"must be an object, not {field_types.format_value(value)}")
    value = RECIPIENT.without_nulls(value)
    if names := sorted(NOT_OF_RECIPIENT.intersection(value)):
        message = "cannot be given for the task of a message"
        raise Invalid(*((f".{name}", message) for name in names))
    if value.get("unique", _UNIQUE) != _UNIQUE:
        actual = field_types.format_value(value["unique"])
        raise Invalid((".unique", f'must be "{_UNIQUE}" for the task of a message, not {actual}'))
    return {**value, "unique": _UNIQUE}


TASK = Field(
    "task",
    Check(_read_recipient, RECIPIENT.nested().schema),
    "The task that gets the message. It is submitted unless an equal one is unfinished.",
    is_required=True,
)
DATA = Field("data", field_types.anything, "Any value; null if omitted; 1 MiB at most.")
MESSAGE_ID = Field(
    "id",
    check_signal_id,
    "Any text. A message with the same name and id for an equal task is not stored again, for as "
    "long as idempotency keys are kept.",
)
MESSAGE = Shape("MessageToTask", TASK, DATA, MESSAGE_ID)

_Message = tuple[NewTask, bytes, str]  # The task, the data and their format.


def _message_of(body: Body) -> _Message:
    fields, service = problems.parse(MESSAGE, body.value), body.call.service
    (new,) = submissions.listed_tasks(
        [(0, fields[TASK])], body.call.headers, service.defaults, body.format, path=TASK.name
    )
    if fields.has(MESSAGE_ID):
        new = new._replace(idempotency=_key_of(new, fields[MESSAGE_ID]))
    payload = submissions.bounded(encode(fields[DATA], body.format), DATA.name)
    return new, payload, str(body.format)


def _key_of(new: NewTask, message_id: str) -> Idempotency:
    """The idempotency key for a message's id, scoped to equal tasks. The data is not compared."""
    unique = (new.extras or NO_EXTRAS).unique
    assert unique is not None, "the task of a message is always unique"
    scope = [unique.digest, new.spec.queue if unique.in_queue else None, new.spec.tenant]
    digest = blake2b(pack([*scope, message_id]), digest_size=16)
    return Idempotency(f"message:{digest.hexdigest()}", b"")


@resource.route(
    "POST",
    "/{name}",
    roles=SUBMIT,
    scope=OWN_QUEUES,
    retry=RetrySafety.IF_NAMED,
    is_audited=True,
    body=BodyParser(MESSAGE, _message_of, payload_field=DATA.name, uses_rules=True),
    statuses=[201, 200],
    problems=[
        *("id_conflict", "steps_full", "cluster_full", "queue_full", "idempotency_full"),
        *("in_maintenance", "type_refused", "not_encrypted", "tenant_erasing"),
    ],
    response_headers=LOCATION,
)
async def send(call: Call, name: str, message: _Message) -> Reply[types.Sent]:
    """Send a signal to a unique task, and start that task if there is none.

    If the task completes without reading the message, a next task gets it.
    """
    new, payload, content_type = message
    committed = await call.service.propose(Send((new,), name, payload, content_type))
    sent = committed.reply
    response: types.Sent = {"task_id": sent.task_id, "started": sent.has_started}
    if sent.is_duplicate:
        response["duplicate"] = True
    headers = {**write_headers(committed), "Location": f"/tasks/{sent.task_id}"}
    return Reply(response, 200 if sent.is_duplicate else 201, headers)
