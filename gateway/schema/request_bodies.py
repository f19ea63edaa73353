"""The fields of request bodies, with their limits, defaults and descriptions.

`requests.py` validates bodies against the `Shape` objects defined here, and `/openapi.json` is
generated from the same objects. Workers' requests are in `worker_bodies.py`.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.state_machine.new_task import (
    DEFAULT_QUEUE,
    PRIORITY_MAX,
    PRIORITY_NORMAL,
    Policy,
    UniqueAmong,
)
from quorate.gateway.schema import field_types
from quorate.gateway.schema.field_types import (
    Check,
    Invalid,
    integer,
    thousandths,
)
from quorate.gateway.schema.fields import Field, Shape

ATTEMPTS_MAX = 1_000
DELAY_SECONDS_MAX = 315_360_000  # Ten years.
MULTIPLIER_MAX = 1_000

check_attempts = integer(1, ATTEMPTS_MAX)
check_delay = thousandths(0, DELAY_SECONDS_MAX)
check_multiplier = thousandths(1, MULTIPLIER_MAX)
check_jitter = thousandths(0, 1)

SECONDS_MAX = DELAY_SECONDS_MAX
BATCH_TASKS_MAX = 1_000

PRIORITIES: Mapping[str, int] = {"low": 1, "normal": PRIORITY_NORMAL, "high": 7, "critical": 9}


def _check_priority() -> Check[int]:
    words = ", ".join(PRIORITIES)
    number = field_types.integer(0, PRIORITY_MAX)

    def read(value: object) -> int:
        if isinstance(value, str) and value in PRIORITIES:
            return PRIORITIES[value]
        try:
            return number(value)
        except Invalid:
            known = f"must be one of {words}, or an integer from 0 to {PRIORITY_MAX}"
            raise field_types.refused(known) from None

    return Check(read, {"anyOf": [{"type": "string", "enum": list(PRIORITIES)}, number.schema]})


check_type = field_types.text(characters_max=255)
check_name = field_types.name()
check_token = field_types.integer(1, (1 << 63) - 1)
check_tags = field_types.list_of(field_types.text(characters_max=128), items_max=32)
_check_seconds = field_types.thousandths(0, SECONDS_MAX)
_check_some_seconds = field_types.thousandths(0.001, SECONDS_MAX)

# Delays between attempts.

INITIAL = Field("initial", check_delay, "Seconds before the first retry.")
MULTIPLIER = Field(
    "multiplier", check_multiplier, "Factor by which each delay is longer than the one before."
)
MAX = Field("max", check_delay, "Longest delay, in seconds.")
JITTER = Field("jitter", check_jitter, "Fraction by which each delay varies at random.")
BACKOFF_MEMBERS = Shape("Backoff", INITIAL, MULTIPLIER, MAX, JITTER, what="backoff")

# A submission.

ID = Field(
    "id",
    field_types.uuid,
    "A UUID of your choice. Resubmitting the same id and body returns the existing task.",
)
TYPE = Field("type", check_type, "Type of the task; it selects the handler.", is_required=True)
DATA = Field(
    "data", field_types.anything, "Input for the handler; 1 MiB at most.", is_required=True
)
QUEUE = Field("queue", check_name, "Queue of the task.", default=DEFAULT_QUEUE)
PRIORITY = Field(
    "priority",
    _check_priority(),
    "Tasks with a higher priority start first: 9 before 0.",
    default="normal",
)
DELAY = Field(
    "delay",
    _check_seconds,
    "Seconds to wait before the first run; cannot be combined with `run_at`.",
    default=0,
)
RUN_AT = Field(
    "run_at",
    field_types.instant,
    "Time before which the task does not start; cannot be combined with `delay`.",
)
MAX_ATTEMPTS = Field(
    "max_attempts",
    check_attempts,
    "Number of attempts before the task fails; 4 by default. If the node's environment sets "
    "`MAX_RETRIES`, the default is that value plus 1.",
)
BACKOFF = Field("backoff", BACKOFF_MEMBERS.nested(), "Delays between attempts.")
TIMEOUT = Field("timeout", _check_some_seconds, "Time limit for one attempt, in seconds.")
TTL = Field("ttl", _check_some_seconds, "Seconds that the task may wait before it expires.")
RETENTION = Field(
    *("retention", _check_seconds, "Seconds to keep the task after it has ended."),
    default=Policy().retention_ms // 1_000,
)
REQUIRES = Field("requires", check_tags, "Tags that the worker must have.", default=[])
META = Field(
    "meta",
    field_types.string_map(entries_max=64, name_characters_max=256, characters_max=1_024),
    "Your own key-value pairs of strings, stored with the task and sent to its worker.",
    default={},
)
IDEMPOTENCY_KEY = Field(
    "idempotency_key",
    field_types.text(characters_max=255),
    "Resubmitting the same key and body returns the existing task. By default, a key is "
    "remembered for 24 hours. It matches only in the queues that the token may see.",
)

ARGUMENT = Field(
    "argument",
    field_types.text(characters_max=255),
    "Name of the handler's parameter that gets `data`. If the value is `*`, `data` must be an "
    "object that maps parameter names to values. If omitted, the handler's signature determines "
    "how `data` is passed.",
)

# Flow control.

LIMIT_UNITS_MAX = 1_000
LIMITS_OF_TASK_MAX = 8


def _check_limits() -> Check[tuple[tuple[str, int], ...]]:
    units = field_types.object_of(
        check_name, field_types.integer(1, LIMIT_UNITS_MAX), entries_max=LIMITS_OF_TASK_MAX
    )
    return Check(lambda value: tuple(sorted(units(value).items())), units.schema)


def _check_unique() -> Check[tuple[UniqueAmong, int]]:
    """Read `unique`: which earlier tasks to compare, and how old they may be, in milliseconds."""
    words = {each.value: each for each in (UniqueAmong.WAITING, UniqueAmong.UNFINISHED)}
    seconds = field_types.thousandths(1, SECONDS_MAX)

    def read(value: object) -> tuple[UniqueAmong, int]:
        if isinstance(value, str) and value in words:
            return words[value], 0
        try:
            return UniqueAmong.RECENT, seconds(value)
        except Invalid:
            known = f"must be {', '.join(words)}, or a number of seconds from 1 to {SECONDS_MAX:,}"
            raise field_types.refused(f"{known}, not {field_types.shown(value)}") from None

    return Check(read, {"anyOf": [{"type": "string", "enum": list(words)}, seconds.schema]})


check_tenant = field_types.text(characters_max=128)
KEY = Field(
    "key",
    field_types.text(characters_max=255),
    "Tasks of a queue with the same key run one at a time, in the order in which they become due.",
)
KEY_ON_FAILURE = Field(
    "key_on_failure",
    field_types.one_of({"continue": False, "hold": True}),
    "What happens to later tasks with the same `key` if all attempts of this task fail. With "
    "`continue`, they run. With `hold`, they wait until this task is retried or deleted.",
    default="continue",
)
TENANT = Field(
    "tenant",
    check_tenant,
    "The tenant that the task belongs to, for example a customer. A queue starts its tenants' "
    "tasks in rotation.",
)
LIMITS = Field(
    "limits",
    _check_limits(),
    "Maps the name of each limit that applies to the task to the number of units that the task "
    "uses while it runs.",
    default={},
)
UNIQUE = Field(
    "unique",
    _check_unique(),
    "Skip the submission if an equal task exists. The value says which tasks count: `waiting` "
    "ones, `unfinished` ones, or those submitted within the given number of seconds. If the "
    "submission is skipped, the response shows the existing task. Tasks are equal if they have the "
    "same type, queue, tenant and data. A period ends when its task is cancelled or deleted.",
)
UNIQUE_KEY = Field(
    "unique_key",
    field_types.text(characters_max=255),
    "For `unique`, tasks with the same `unique_key` are equal, even if their type, queue, "
    "tenant or data differ. It matches only in the queues that the token may see.",
)

SUBMISSION = Shape(
    "Submission",
    *(TYPE, DATA, ID, QUEUE, PRIORITY, DELAY, RUN_AT, MAX_ATTEMPTS, BACKOFF, TIMEOUT, TTL),
    *(RETENTION, REQUIRES, META, IDEMPOTENCY_KEY, ARGUMENT),
    *(KEY, KEY_ON_FAILURE, TENANT, LIMITS, UNIQUE, UNIQUE_KEY),
    # The public API reserves these names. This version refuses them instead of ignoring them.
    unserved={"depends_on", "on_dependency"},
    never_together=(DELAY, RUN_AT),
    only_with={KEY_ON_FAILURE.name: KEY.name, UNIQUE_KEY.name: UNIQUE.name},
)

TASKS = Field(
    "tasks",
    field_types.list_of(
        Check(field_types.anything.read, SUBMISSION.reference),
        items_min=1,
        items_max=BATCH_TASKS_MAX,
    ),
    "The tasks; either all are accepted or none.",
    is_required=True,
)
BATCH = Shape("Batch", TASKS)

# Dead letters.

DEAD_QUEUE = Field("queue", check_name, "Only dead letters of this queue.")
DEAD_TYPE = Field("type", check_type, "Only dead letters of this type.")
DEAD_FILTER = Shape("DeadFilter", DEAD_QUEUE, DEAD_TYPE)

NOTHING = Shape("Nothing")
