"""Names and attributes of Quorate's spans.

They follow the semantic conventions for messaging (opentelemetry.io/docs/specs/semconv/messaging),
which may still change. One deviation: a span is named after the task's type, not after its queue,
because a queue can have tasks of many types.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

Attributes = dict[str, str | int]

SYSTEM = "messaging.system"
OPERATION = "messaging.operation.name"
OPERATION_TYPE = "messaging.operation.type"
DESTINATION = "messaging.destination.name"
MESSAGE_ID = "messaging.message.id"
BATCH_COUNT = "messaging.batch.message_count"
ERROR_TYPE = "error.type"
EXCEPTION = "exception"  # The name of the event that describes an exception.
EXCEPTION_TYPE = "exception.type"
EXCEPTION_MESSAGE = "exception.message"
EXCEPTION_STACKTRACE = "exception.stacktrace"

# Attributes for which there is no convention.
TASK_TYPE = "quorate.task.type"
ATTEMPT = "quorate.task.attempt"
DUPLICATE = "quorate.task.duplicate"
LOG_INDEX = "quorate.log.index"
NODE = "quorate.node.id"

_QUORATE: Attributes = {SYSTEM: "quorate"}


class RunContext(Protocol):
    """What the spans of a run need from its `Context`."""

    task_id: str
    type: str
    queue: str
    attempt: int
    traceparent: str | None
    tracestate: str | None
    baggage: str | None
    waited_seconds: float | None


def name_of(operation: str, types: Sequence[str]) -> str:
    """The name of a span for tasks of these *types*, such as `run greet`."""
    return f"{operation} {types[0]}" if len(set(types)) == 1 else operation


def submit(tasks: Sequence[Mapping[str, Any]]) -> Attributes:
    """The attributes of a submission with these request bodies."""
    attributes = _QUORATE | {OPERATION: "submit", OPERATION_TYPE: "send"}
    if len(tasks) != 1:
        return attributes | {BATCH_COUNT: len(tasks)}
    (task,) = tasks
    attributes |= {MESSAGE_ID: str(task["id"]), TASK_TYPE: str(task["type"])}
    return attributes | ({DESTINATION: str(task["queue"])} if "queue" in task else {})


def commit(node_id: str) -> Attributes:
    """The attributes of a commit by this node."""
    return _QUORATE | {OPERATION: "commit", NODE: node_id}


def committed(response: Mapping[str, Any], index: str | None) -> Attributes:
    """Further attributes of a commit, from the response and the log index in its headers."""
    attributes: Attributes = {} if index is None else {LOG_INDEX: int(index)}
    if "task_id" in response:
        attributes[MESSAGE_ID] = response["task_id"]
    if "count" in response:
        attributes[BATCH_COUNT] = response["count"]
    return attributes | ({DUPLICATE: 1} if "duplicate" in response else {})


def attempt(run: RunContext, operation: str) -> Attributes:
    """Return the attributes for a leased task's `wait` or `run` span."""
    attributes: Attributes = {
        **_QUORATE,
        OPERATION: operation,
        DESTINATION: run.queue,
        MESSAGE_ID: run.task_id,
        TASK_TYPE: run.type,
        ATTEMPT: run.attempt,
    }
    return attributes | ({OPERATION_TYPE: "process"} if operation == "run" else {})
