"""What the nodes of earlier releases do not know. Their subprotocol tells which release they are.

Nodes refuse unknown fields. So a call loses the fields that it can do without, and a call that
needs a newer node gets the reply that such a node gives before the cluster upgrade. Does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorate.protocol.wire.frames import (
    NEWEST_PROTOCOL,
    PROTOCOL,
    PROTOCOL_1_3,
    PROTOCOLS_WITH_STEPS,
)

Body = Mapping[str, Any]
_FieldsByCall = Mapping[str, frozenset[str]]  # Fields, by the name of their call.

# Each table lists what a protocol version added. Older nodes can do without the "optional" fields.
_OPTIONAL_FROM_1_1: _FieldsByCall = {
    "submit": frozenset({"argument"}),
    "register": frozenset({"options", "code_version", "child_processes"}),
    "offer": frozenset({"ahead"}),
    "fail": frozenset({"started", "exception"}),
    "heartbeat": frozenset({"blocked_slots"}),
}
_OPTIONAL_FROM_1_2: _FieldsByCall = {
    "register": frozenset({"steps", "large"}),
    "offer": frozenset({"steps", "large"}),
    "lease": frozenset({"steps", "large"}),
    "fail": frozenset({"cancelled"}),
}
_NEEDED_FROM_1_2: _FieldsByCall = {
    "submit": frozenset({"depends_on", "on_dependency", "notify"}),
    "cancel": frozenset({"force"}),
    "retry": frozenset({"from"}),
}
_CALLS_FROM_1_2 = frozenset({"steps", "add_steps", "suspend", "restart", "signal"})
_CALLS_FROM_1_3 = frozenset({"later_signals", "waits", "wake", "wake_tasks"})
_OPTIONAL_FROM_1_3: _FieldsByCall = {
    "register": frozenset({"replay", "round_robin"}),
    "offer": frozenset({"replay"}),
    "lease": frozenset({"replay"}),
}
_CALLS_FROM_1_4 = frozenset({"preview", "retry_preview", "send"})
_RETRY_FROM_1_4 = frozenset({"alone", "anew", "keep_keys"})
_REPLAY_OF_1_3 = 2  # The highest value of the field `replay` that protocol 1.3 knows.

UPGRADE_PENDING: Body = {
    "code": "upgrade_pending",
    "detail": "workflows cannot be used yet: first install this version on all nodes, then run "
    "`quorate cluster upgrade`",
}
KEYS_ONLY_BY_ID = (
    "this retry cannot keep the step keys yet: first install this version on all nodes, then run "
    "`quorate cluster upgrade`. Tasks without steps do not need keep_keys. Until then, retry "
    "workflows by their ids: quorate retry ID --keep-keys"
)


def for_older_node(name: str, body: Body, protocol: str | None) -> Body | None:
    """Return *body* for a node with an earlier *protocol*, or None if the node cannot serve it."""
    if name in _CALLS_FROM_1_4 or (name == "retry" and not _RETRY_FROM_1_4.isdisjoint(body)):
        return None
    if protocol == PROTOCOL_1_3:
        is_newer = name in _OPTIONAL_FROM_1_3 and body.get("replay", 0) > _REPLAY_OF_1_3
        return {**body, "replay": _REPLAY_OF_1_3} if is_newer else body
    if name in _CALLS_FROM_1_3 or (name == "retry" and "signals" in body):
        return None
    body = without_fields(name, body, _OPTIONAL_FROM_1_3)
    if protocol in PROTOCOLS_WITH_STEPS:
        return body
    if name in _CALLS_FROM_1_2 or without_fields(name, body, _NEEDED_FROM_1_2) != body:
        return None
    body = without_fields(name, body, _OPTIONAL_FROM_1_2)
    if protocol == PROTOCOL:
        return without_fields(name, body, _OPTIONAL_FROM_1_1)
    if name == "register" and "options" in body:
        options = {type_: _without(values, {"notify"}) for type_, values in body["options"].items()}
        return {**body, "options": options}
    return body


def unknown_extras(protocol: str | None) -> tuple[str, ...]:
    """The extras of a call for which a node with this *protocol* would close the connection."""
    if protocol == NEWEST_PROTOCOL:
        return ()
    return ("baggage", "tracestate") if protocol == PROTOCOL else ("baggage",)


def without_fields(name: str, body: Body, by_call: _FieldsByCall) -> Body:
    """Return *body* without the fields that *by_call* lists. A batch loses those of `submit`."""
    if name == "submit_batch":
        tasks = [without_fields("submit", task, by_call) for task in body["tasks"]]
        return body if tasks == list(body["tasks"]) else {**body, "tasks": tasks}
    return _without(body, by_call.get(name, frozenset()))


def _without(body: Body, dropped: set[str] | frozenset[str]) -> Body:
    if dropped.isdisjoint(body):
        return body
    return {field: value for field, value in body.items() if field not in dropped}
