"""The fields of workers' requests: sessions, requests for tasks, and reports about attempts.

`requests.py` validates bodies against the `Shape` objects defined here, and `/openapi.json` is
generated from the same objects.
"""

from __future__ import annotations

import msgpack

from quorate.cluster.state_machine.model import AHEAD_TYPES_MAX, PAYLOAD_BYTES_MAX, SLOTS_MAX
from quorate.cluster.state_machine.new_task import DEFAULT_QUEUE
from quorate.gateway.resources.task_options import (
    OPTIONS_OF_TYPE,
    check_name,
    check_tags,
    check_type,
)
from quorate.gateway.schema import field_types
from quorate.gateway.schema.fields import Field, Shape
from quorate.gateway.schema.request_bodies import check_token

# The highest sequence number (epoch) that a worker's offer of slots may have. The gateway doubles
# this number before passing it to the state machine.
EPOCH_MAX = (1 << 62) - 1
# Maximum number of tokens in a heartbeat, including the tokens of lost leases.
LEASES_NAMED_MAX = 10 * SLOTS_MAX

_check_tokens = field_types.list_of(check_token, items_max=LEASES_NAMED_MAX)
_check_names = field_types.list_of(check_name, items_max=64, items_min=1)

WORKER_ID = Field(
    "id", field_types.uuid, "A UUID of your choice; with it, the request can be repeated safely."
)
QUEUES = Field("queues", _check_names, "Queues that the worker serves.", default=[DEFAULT_QUEUE])
TYPES = Field(
    *(
        "types",
        field_types.list_of(check_type, items_max=1_000),
        "Task types that the worker can run; all if omitted.",
    ),
    default=[],
)
TAGS = Field("tags", check_tags, "Tags that tasks can require.", default=[])
SLOTS = Field(
    "slots", field_types.integer(1, SLOTS_MAX), "How many tasks the worker runs at once.", default=1
)
NAME = Field("name", field_types.text(characters_max=128), "Display name; the id if omitted.")
CODE_VERSION = Field(
    "code_version",
    field_types.text(characters_max=128),
    "The version of your code that this worker runs, such as a commit. It is shown with the worker "
    "and with the tasks that it ran.",
)
CHILD_PROCESSES = Field(
    "child_processes",
    field_types.boolean,
    "Whether all handlers run in child processes. If so, a task is suspected of crashing this "
    "worker only when it has lost five workers in a row, instead of two.",
    default=False,
)
OPTIONS = Field(
    "options",
    field_types.object_of(check_type, OPTIONS_OF_TYPE.nested(), entries_max=1_000),
    "Default options for each task type. They apply when a submission omits an option. If a type "
    "is listed in `types` but not here, its previously stored defaults are removed.",
)
REGISTRATION = Shape(
    "Registration",
    *(WORKER_ID, QUEUES, TYPES, TAGS, SLOTS, NAME, CODE_VERSION, OPTIONS, CHILD_PROCESSES),
)

WANTED_MAX = Field("max", field_types.integer(1, SLOTS_MAX), "Maximum number of tasks.", default=1)
WAIT = Field("wait", field_types.wait_seconds, "Seconds to wait for a task; 60 at most.", default=0)
REQUEST_ID = Field(
    "request_id",
    field_types.text(characters_max=128),
    "A request repeated with the same id returns the same leases while they are valid.",
)
HELD = Field(
    "lease_tokens",
    _check_tokens,
    "Tokens of the leases that the worker holds. The node resends any lease not listed here.",
)
WISH = Shape("Wish", WANTED_MAX, WAIT, REQUEST_ID, HELD)

LEASE_TOKENS = Field(
    *("lease_tokens", _check_tokens),
    "Tokens of the leases that the worker still holds, and of those that have timed out while "
    "their handlers still run. Such a run keeps its key and its limits.",
    default=[],
)
BLOCKED_SLOTS = Field(
    *("blocked_slots", field_types.integer(0, SLOTS_MAX)),
    "How many slots cannot take tasks, because their handlers keep running after they were "
    "cancelled or timed out.",
    default=0,
)
HEARTBEAT = Shape("Heartbeat", LEASE_TOKENS, BLOCKED_SLOTS)

EPOCH = Field(
    *(
        "epoch",
        field_types.integer(1, EPOCH_MAX),
        "Sequence number of this offer. The worker must increase it with every offer.",
    ),
    is_required=True,
)
OFFERED_SLOTS = Field(
    *(
        "slots",
        field_types.integer(0, SLOTS_MAX),
        "How many tasks the worker can run at once, including those it has already leased.",
    ),
    is_required=True,
)
AHEAD = Field(
    "ahead",
    field_types.object_of(
        check_type, field_types.integer(1, SLOTS_MAX), entries_max=AHEAD_TYPES_MAX
    ),
    "For each task type, how many tasks the worker prefetches while its slots are busy.",
)
OFFER = Shape("Offer", EPOCH, OFFERED_SLOTS, HELD, AHEAD)

# What a worker reports about an attempt.

LEASE_TOKEN = Field(
    "lease_token", check_token, "Token of the lease under which the task ran.", is_required=True
)
RESULT = Field("result", field_types.anything, "The result; null if omitted; 1 MiB at most.")
ERROR = Field("error", field_types.string, "Error message; 1 MiB at most.", is_required=True)
RETRY = Field("retry", field_types.boolean, "Whether the task may be tried again.", default=True)
PROGRESS = Field("progress", field_types.anything, "Any value; 1 MiB at most.", is_required=True)
COMPLETION = Shape("Completion", LEASE_TOKEN, RESULT)
STARTED = Field(
    "started",
    field_types.boolean,
    "`false` if the handler never started because the task is incompatible with this worker's "
    "code. This does not count as an attempt. The task is retried for up to ten minutes, on "
    "another worker if one has a free slot.",
    default=True,
)
EXCEPTION_BYTES_MAX = 32 << 10
EXCEPTION_TYPE = Field(
    "type",
    field_types.text(characters_max=255),
    "Name of the exception's type, for example `billing.CardDeclined`.",
)
TRACEBACK = Field("traceback", field_types.string, "The traceback, as text of any form.")
ATTRIBUTES = Field(
    "attributes",
    field_types.object_of(
        field_types.text(characters_max=255), field_types.anything, entries_max=100
    ),
    "Further data about the exception, for example an error code.",
)
EXCEPTION = Field(
    "exception",
    Shape("Exception", EXCEPTION_TYPE, TRACEBACK, ATTRIBUTES, what="the exception").nested(),
    "The exception that ended the attempt; 32 KiB at most. It is shown with the task.",
)
FAILURE = Shape("Failure", LEASE_TOKEN, ERROR, RETRY, STARTED, EXCEPTION)
HAND_BACK = Shape("HandBack", LEASE_TOKEN)
REPORT = Shape("Report", LEASE_TOKEN, PROGRESS)


def _results(value: object) -> tuple[tuple[str, int, bytes], ...]:
    """Validate a batch of task completions, and encode each result as msgpack."""
    if type(value) is not list or not 1 <= len(value) <= SLOTS_MAX:
        given = f"{len(value)} items" if type(value) is list else field_types.shown(value)
        raise field_types.refused(f"must be a list of 1 to {SLOTS_MAX} items, not {given}")
    read_id, read_token, pack = field_types.uuid.read, check_token.read, msgpack.Packer().pack
    items: list[tuple[str, int, bytes]] = []
    for item in value:
        if type(item) is not list or len(item) != 3:
            given = field_types.shown(item)
            said = f"must be a list of task id, lease token and result, not {given}"
            raise field_types.Invalid((f"[{len(items)}]", said))
        try:
            items.append((read_id(item[0]), read_token(item[1]), pack(item[2])))
        except field_types.Invalid as error:
            raise field_types.Invalid((f"[{len(items)}]", error.errors[0][1])) from None
    size = sum([len(result) for _, _, result in items])
    if size > PAYLOAD_BYTES_MAX:
        raise field_types.refused(f"have {size:,} bytes, the limit is {PAYLOAD_BYTES_MAX:,}")
    return tuple(items)


RESULTS = Field(
    *("results", field_types.Check(_results, {"type": "array"})),
    "One `[task id, lease token, result]` list for each task.",
    is_required=True,
)
COMPLETIONS = Shape("Completions", RESULTS)
