"""The table of the fixed limits that users can meet. Each value comes from its constant."""

import pkgutil
from collections.abc import Iterator

from scripts.manual.reference.markup import number, size, table

MACHINE = "cluster.state_machine"
# By heading: what is limited, and the constant in the package `quorate`. Its name gives the unit.
LIMITS = {
    "Tasks": {
        "payload of a task: its data, and likewise its result": (
            "base.values.constants:LARGE_BYTES_MAX"
        ),
        "data of a task in a schedule or an outbox": "base.values.constants:PAYLOAD_BYTES_MAX",
        "error of a task, and likewise its progress": "base.values.constants:PAYLOAD_BYTES_MAX",
        "newest output that a task keeps": "base.values.constants:OUTPUT_BYTES_MAX",
        "newest logs that a task keeps": "base.values.constants:LOGS_BYTES_MAX",
        "newest exceptions that a task keeps": f"{MACHINE}.tasks.exceptions:ATTEMPTS_MAX",
        "size of each exception": "gateway.resources.diagnostics:EXCEPTION_BYTES_MAX",
        "events that a task keeps": f"{MACHINE}.event_history:ENTRIES_MAX",
        "rate and concurrency limits of one task": "base.values.constants:LIMITS_OF_TASK_MAX",
        "items in one call of a batch handler": "base.values.constants:BATCH_SIZE_MAX",
    },
    "Workflows": {
        "steps of a workflow": "base.values.step_values:STEPS_MAX",
        "budget for all its steps (see below)": "base.values.step_values:STEPS_BYTES_MAX",
        "copies of the data of its local steps at one time": (
            "base.values.step_values:COPIES_BYTES_MAX"
        ),
        "result of one step": "base.values.constants:LARGE_BYTES_MAX",
        "data of one signal": "base.values.constants:PAYLOAD_BYTES_MAX",
        "names of steps in one wait": "gateway.resources.steps:UNTIL_NAMES_MAX",
        "ancestors of a task": "base.values.step_values:ANCESTORS_MAX",
    },
    "Workers": {
        "slots of a worker": "base.values.constants:SLOTS_MAX",
        "queues of a worker": "base.values.constants:WORKER_QUEUES_MAX",
        "task types of a worker": "base.values.constants:WORKER_TYPES_MAX",
    },
    "The cluster": {
        "idempotency keys that are not yet on disk": f"{MACHINE}.idempotency.records:KEYS_MAX",
        "paused queues": f"{MACHINE}.scheduling.paused_queues:PAUSED_MAX",
        "queues with settings": f"{MACHINE}.flow_control.changes:SET_QUEUES_MAX",
        "rate and concurrency limits": f"{MACHINE}.flow_control.changes:LIMITS_MAX",
        "schedules": f"{MACHINE}.schedules.changes:SCHEDULES_MAX",
        "unfinished bulk operations": f"{MACHINE}.operations.records:OPEN_MAX",
        "characters in a store key": "base.values.constants:KEY_CHARACTERS_MAX",
        "value of a store key": f"{MACHINE}.store.commands:VALUE_BYTES_MAX",
        "tokens": "gateway.access.tokens:TOKENS_MAX",
        "queue patterns in a token's grant": "gateway.access.grants:PATTERNS_MAX",
    },
    "HTTP requests": {
        "characters in a URL": "protocol.wire.headers:HEADER_CHARACTERS_MAX",
        "query parameters in a URL": "gateway.routing.calls:PARAMETERS_MAX",
        "tasks in a batch request": "base.values.constants:BATCH_TASKS_MAX",
        "values in a batch request, including nested ones": "gateway.schema.bulk:VALUES_MAX",
        "dependencies in one request": "gateway.submitting.submissions:REQUEST_DEPENDENCIES_MAX",
        "body with a batch of tasks or steps": "gateway.server.bodies:BODY_BYTES_MAX",
        "streamed body with a large value": "gateway.server.bodies:STREAMED_BYTES_MAX",
        "any other body, without whitespace and escapes": "gateway.routing.calls:CONTENT_BYTES_MAX",
        "`submit -`, or a line or an array of `--batch`": "cli.commands.records:TEXT_BYTES_MAX",
        "levels of nesting": "protocol.wire.encoding:DEPTH_MAX",
        "time to send a body or a WebSocket message": "gateway.server.bodies:BODY_SECONDS_MAX",
        "a node's memory for bodies and messages": "gateway.server.bodies:HELD_BYTES_MAX",
        "`wait` in one request": "gateway.schema.queries:WAIT_SECONDS_MAX",
        "entries on a page of a list": "gateway.schema.queries:LIST_LIMIT_MAX",
        "size of a page": "gateway.schema.response_sizes:RESPONSE_BYTES_MAX",
        "readers of `/events` on a node": "gateway.pages.events:READERS_MAX",
    },
    "WebSocket connections": {
        "size of a message": "protocol.wire.frames:MESSAGE_BYTES_MAX",
        "frames in a message": "protocol.wire.frames:MESSAGE_FRAMES_MAX",
        "query parameters and options of a call": "gateway.routing.calls:PARAMETERS_MAX",
        "calls in flight on a connection": "gateway.websocket_calls:CALLS_MAX",
        "data, result, error or progress in one call": "base.values.constants:PAYLOAD_BYTES_MAX",
        "replies that the client has not read": "protocol.wire.send_buffer:QUEUED_BYTES_MAX",
    },
}


def limits(*heading: str) -> Iterator[str]:
    """List the limits under the heading with these words."""
    rows = LIMITS[" ".join(heading)].items()
    yield table(("what", "maximum"), ((what, _value(constant)) for what, constant in rows))


def _value(constant: str) -> str:
    value = pkgutil.resolve_name(f"quorate.{constant}")
    if "BYTES" in constant:
        return size(value)
    return f"{number(value)} s" if "SECONDS" in constant else number(value)
