"""The table of task options, and the request shapes and version checks derived from it.

The command line and clients import this module, so it must not import the server.

After a change, run `make reference`. It writes the options into the typed classes of the clients
and of Django, and into the dashboard (`scripts/typed_options.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol, TypeVar

from quorate.base.values.constants import (
    BATCH_SIZE_MAX,
    BATCH_WAIT_SECONDS_MAX,
    DEFAULT_QUEUE,
    LIMITS_OF_TASK_MAX,
    PRIORITY_MAX,
)
from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    NO_EXTRAS,
    PRIORITY_NORMAL,
    Backoff,
    Batching,
    Extras,
    Notify,
    Policy,
    TaskSpec,
    Unique,
    UniqueAmong,
)
from quorate.base.values.rule_versions import (
    OLDEST_SERVED_VERSION,
)
from quorate.base.values.step_values import DEPENDENCIES_MAX
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import (
    Check,
    Invalid,
    boolean,
    integer,
    number,
    text,
    thousandths,
)
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.tickets import UPLOAD, replacing

T = TypeVar("T")

ATTEMPTS_MAX = 1_000
SECONDS_MAX = 315_360_000  # Ten years.
MULTIPLIER_MAX = 1_000
LIMIT_UNITS_MAX = 1_000
VERSION_MAX = (1 << 63) - 1

ENDINGS = Notify("").on  # The default of `on` has all statuses in which a task ends.
PRIORITIES: Mapping[str, int] = {"low": 1, "normal": PRIORITY_NORMAL, "high": 7, "critical": 9}

# The records that store options, by their paths in a task.
_RECORDS: Mapping[str, Any] = {"spec": TaskSpec, "spec.policy": Policy, "extras": Extras}


class Option(Field[T]):
    """One option of a task: its field in a submission, and where the state machine stores it.

    A task type may set the option if `TypeOptions` has an attribute of the same name.
    """

    def __init__(
        self,
        name: str,
        check: Check[T],
        path: str | None,
        *,
        description: str,
        default: object = None,
        since: int = OLDEST_SERVED_VERSION,
        needs: str | None = None,
        show: Callable[[Any], object] = lambda value: value,
        is_shared: bool = True,
        is_returned: bool = True,
    ) -> None:
        """Declare an option.

        Args:
            name: the field in requests and responses.
            check: validates a value, and converts it to the stored form.
            path: the attribute of a task that stores the value. None if the option only controls
                the submission: `submissions.py` must then handle it, and schedules refuse it.
            description: for `/openapi.json`, the manual, `--help` and the clients' types.
            default: as a client would write it. It must equal the attribute's default.
            since: the version of the rules that a request with the option needs.
            needs: the option without which this one must not be given.
            show: converts a stored value back to the form that clients use.
            is_shared: False for an attribute of `TaskSpec` that has too many values to be cached.
            is_returned: whether responses show the option with its task.
        """
        super().__init__(name, check, description, default=default)
        self.since = since
        self.needs = needs
        self.show = show
        # Where the value is stored: the record's class, the field's index there, and its default.
        # An option without a *path* has None, -1 and None.
        owner, _, self.attribute = (path or "").rpartition(".")
        self.record = None if path is None else _RECORDS[owner]
        self.place = -1 if self.record is None else self.record._fields.index(self.attribute)
        self.unset = None if self.record is None else self.record._field_defaults[self.attribute]
        self.is_shared = is_shared and self.record in (TaskSpec, Policy)
        self.is_returned = is_returned and self.record is not None
        # Marks the option as omitted in a submission. 0 if a task type cannot set the option.
        self.bit = LEFT_OUT_BITS.get(self.attribute, 0)

    @property
    def schema(self) -> field_types.Schema:
        """The option as JSON Schema, with its default only in the description.

        Sending the default would override that of the task's type, or conflict with other options.
        """
        description = self.description
        if self.default:
            unless = ", unless the task's type has another" if self.bit else ""
            description += f" The default is `{self.default}`{unless}."
        return {**self.check.schema, "description": description}

    def stored_in(self, spec: TaskSpec, extras: Extras) -> Any:
        """This option's stored value in a task with these records."""
        if self.record is Extras:
            return extras[self.place]
        return (spec if self.record is TaskSpec else spec.policy)[self.place]


class StoredOptions(Protocol):
    """A record with the options of a task: a new task, its view, or a schedule's definition."""

    @property
    def spec(self) -> TaskSpec: ...

    @property
    def extras(self) -> Extras | None: ...


check_type = text(characters_max=255)
check_name = field_types.name()
check_tags = field_types.list_of(text(characters_max=128), items_max=32)
check_tenant = text(characters_max=128)
check_seconds = thousandths(0, SECONDS_MAX)
check_multiplier = thousandths(1, MULTIPLIER_MAX)
_check_some_seconds = thousandths(0.001, SECONDS_MAX)
_check_key = text(characters_max=255)
_check_requires = Check(lambda value: tuple(sorted(set(check_tags(value)))), check_tags.schema)
_check_meta = field_types.string_map(entries_max=64, name_characters_max=256, characters_max=1_024)
_check_holds_key = field_types.one_of({"continue": False, "hold": True})
_check_dependencies = field_types.list_of(field_types.uuid, items_max=DEPENDENCIES_MAX)
_check_runs_anyway = field_types.one_of({"cancel": False, "run": True})

# The fields of `backoff`, by the attributes that store them.
_BACKOFF_FIELDS = {
    "initial_ms": Field("initial", check_seconds, "Seconds before the first retry."),
    "multiplier_thousandths": Field(
        "multiplier", check_multiplier, "Factor by which each delay is longer than the one before."
    ),
    "max_ms": Field("max", check_seconds, "Longest delay, in seconds."),
    "jitter_thousandths": Field(
        "jitter", thousandths(0, 1), "Fraction by which each delay varies at random."
    ),
}


def _check_backoff() -> Check[dict[str, int]]:
    """Read `backoff` as changes to the node's default `Backoff`."""
    nested = Shape("Backoff", *_BACKOFF_FIELDS.values(), what="backoff").nested()

    def read(value: object) -> dict[str, int]:
        fields = nested(value)
        return {key: fields[field] for key, field in _BACKOFF_FIELDS.items() if fields.has(field)}

    return Check(read, nested.schema)


check_backoff = _check_backoff()


def _check_priority() -> Check[int]:
    words = ", ".join(PRIORITIES)
    level = integer(0, PRIORITY_MAX)

    def read(value: object) -> int:
        if isinstance(value, str) and value in PRIORITIES:
            return PRIORITIES[value]
        try:
            return level(value)
        except Invalid:
            message = f"must be one of {words}, or an integer from 0 to {PRIORITY_MAX}"
            raise field_types.refused(message) from None

    return Check(read, {"anyOf": [{"type": "string", "enum": list(PRIORITIES)}, level.schema]})


def _check_limits() -> Check[tuple[tuple[str, int], ...]]:
    units = field_types.object_of(
        check_name, integer(1, LIMIT_UNITS_MAX), entries_max=LIMITS_OF_TASK_MAX
    )
    return Check(lambda value: tuple(sorted(units(value).items())), units.schema)


def _check_unique() -> Check[tuple[UniqueAmong, int]]:
    """Read `unique`: which earlier tasks to compare, and how old they may be, in milliseconds."""
    words = {among.value: among for among in (UniqueAmong.WAITING, UniqueAmong.UNFINISHED)}
    seconds = thousandths(1, SECONDS_MAX)

    def read(value: object) -> tuple[UniqueAmong, int]:
        if isinstance(value, str) and value in words:
            return words[value], 0
        try:
            return UniqueAmong.RECENT, seconds(value)
        except Invalid:
            rule = f"must be {', '.join(words)}, or a number of seconds from 1 to {SECONDS_MAX:,}"
            raise field_types.refused(f"{rule}, not {field_types.format_value(value)}") from None

    return Check(read, {"anyOf": [{"type": "string", "enum": list(words)}, seconds.schema]})


def _check_notify() -> Check[Notify]:
    ending = field_types.one_of({status: status for status in ENDINGS})
    type_ = Field("type", check_type, "Type of the task to submit.", is_required=True)
    on = Field(
        "on",
        field_types.list_of(ending, items_max=len(ENDINGS)),
        "The statuses that cause it. `[]` turns off the default of the task's type.",
        default=list(ENDINGS),
    )
    queue = Field("queue", check_name, "Its queue, instead of that of its type.")
    nested = Shape("Notify", type_, on, queue, what="notify").nested()

    def read(value: object) -> Notify:
        fields = nested(value)
        endings = tuple(status for status in ENDINGS if status in fields[on])
        return Notify(fields[type_], endings, fields.get(queue, None))

    return Check(read, nested.schema)


def _check_batching() -> Check[Batching]:
    size = Field("size", integer(1, BATCH_SIZE_MAX), "The most tasks in a batch.", is_required=True)
    seconds = thousandths(0, BATCH_WAIT_SECONDS_MAX)
    wait = Field("wait", seconds, "Seconds that a task waits for its batch to fill.", default=0)
    per_tenant = Field("per_tenant", boolean, "One tenant in each batch.", default=False)
    nested = Shape("Batching", size, wait, per_tenant, what="batch").nested()

    def read(value: object) -> Batching:
        fields = nested(value)
        return Batching(fields[size], fields[wait], fields[per_tenant])

    return Check(read, nested.schema)


def _check_implicit() -> Check[tuple[str, ...]]:
    names = field_types.list_of(text(characters_max=len("meta.") + 256), items_max=128)

    def read(value: object) -> tuple[str, ...]:
        """A `delay` is stored as `run_at`."""
        return tuple(sorted({"run_at" if name == "delay" else name for name in names(value)}))

    return Check(read, names.schema)


def _serialize_notify(notify: Notify | None) -> dict[str, object] | None:
    if notify is None:
        return None
    queue = {"queue": notify.queue} if notify.queue else {}
    return {"type": notify.type, "on": list(notify.on), **queue}


def _serialize_backoff(backoff: Backoff) -> dict[str, object]:
    return {field.name: number(getattr(backoff, key)) for key, field in _BACKOFF_FIELDS.items()}


def _serialize_unique(unique: Unique | None) -> str | float | None:
    if unique is None:
        return None
    return number(unique.period_ms) if unique.among is UniqueAmong.RECENT else unique.among.value


_TABLE: tuple[Option[Any], ...] = (
    Option("id", field_types.uuid, None,
        description="A UUID of your choice. Resubmitting the same id and body returns the existing "
        "task."),
    Option("queue", check_name, "spec.queue", default=DEFAULT_QUEUE,
        description="Queue of the task."),
    Option("priority", _check_priority(), "spec.priority", default="normal",
        description="Tasks with a higher priority start first: each level is a head start of "
        "five minutes. `low` is 1, `normal` 4, `high` 7 and `critical` 9."),
    Option("delay", check_seconds, None, default=0,
        description="Seconds to wait before the first run; cannot be combined with `run_at`."),
    Option("run_at", field_types.instant, None,
        description="Time before which the task does not start; cannot be combined with `delay`."),
    Option("max_attempts", integer(1, ATTEMPTS_MAX), "spec.policy.max_attempts",
        description="Number of attempts before the task fails; 4 by default. If the node's "
        "environment sets `MAX_RETRIES`, the default is that value plus 1."),
    Option("backoff", check_backoff, "spec.policy.backoff", show=_serialize_backoff,
        description="Exponential backoff between attempts. By default, the `initial` delay is "
        "5 s, the `multiplier` 2, the `max` 3,600 s and the `jitter` 0.1."),
    Option("timeout", _check_some_seconds, "spec.policy.timeout_ms", show=number,
        description="Time limit for one attempt, in seconds."),
    Option("ttl", _check_some_seconds, "spec.policy.ttl_ms", show=number,
        description="Seconds that the task may wait before it expires."),
    Option("retention", check_seconds, "spec.policy.retention_ms", default=86_400, show=number,
        description="Seconds to keep the task after it has ended."),
    Option("requires", _check_requires, "spec.requires", default=[], show=list,
        description="Tags that the worker must have."),
    Option("meta", _check_meta, "extras.meta", default={}, show=dict,
        description="Your own key-value pairs of strings, stored with the task and sent to its "
        "worker."),
    Option("idempotency_key", _check_key, None,
        description="Resubmitting the same key and body returns the existing task. By default, a "
        "key is remembered for 24 hours. It matches only in the queues that the token may see."),
    Option("argument", text(characters_max=255), "spec.argument", is_returned=False,
        description="Name of the handler's parameter that gets `data`. If the value is `*`, `data` "
        "must be an object that maps parameter names to values. If omitted, the handler's "
        "signature determines how `data` is passed."),
    Option("key", _check_key, "extras.key",
        description="Ordering key. Tasks of a queue with the same key run one at a time, in the "
        "order in which they become due."),
    Option("key_on_failure", _check_holds_key, "spec.holds_key", default="continue",
        needs="key", show=lambda holds_key: "hold" if holds_key else "continue",
        description="What happens to later tasks with the same `key` if all attempts of this task "
        "fail. With `continue`, they run. With `hold`, they wait until this task is retried or "
        "deleted."),
    Option("tenant", check_tenant, "spec.tenant", is_shared=False,
        description="The tenant that the task belongs to, for example a customer. A queue starts "
        "its tenants' tasks in rotation."),
    Option("limits", _check_limits(), "spec.limits", default={}, show=dict,
        description="Maps the name of each limit that applies to the task to the number of units "
        "that the task uses while it runs."),
    Option("unique", _check_unique(), "extras.unique", show=_serialize_unique,
        description="Skip the submission if an equal task exists. The value says which tasks "
        "count: `waiting` ones, `unfinished` ones, or those submitted within the given number of "
        "seconds. If the submission is skipped, the response shows the existing task. Tasks are "
        "equal if they have the same type, queue, tenant and data. A period ends when its task is "
        "cancelled or deleted."),
    Option("unique_key", _check_key, None,
        description="For `unique` and `debounce`, compare this text instead of the data. It counts "
        "within one type, queue and tenant."),
    Option("debounce", _check_some_seconds, "extras.debounce",
        show=lambda debounce: debounce and number(debounce.wait_ms),
        description="Run once, this many seconds after the last submission with the same "
        "`unique_key`, with the newest data. Without that key, submissions with equal data share a "
        "task. A submission during the run adds a task that runs afterwards."),
    Option("debounce_max", _check_some_seconds, None, needs="debounce",
        description="For `debounce`, the longest wait in seconds after the first submission."),
    Option("debounce_version", integer(0, VERSION_MAX), None, needs="debounce",
        description="For `debounce`, a number that grows with each change. Only a higher version "
        "replaces data that has a version."),
    Option("debounce_at", field_types.instant_us, None, needs="debounce",
        description="For `debounce`, when the change was made. Quorate's clients set it; "
        "otherwise the order of arrival counts."),
    Option("origin", field_types.uuid, "extras.origin",
        description="Id of the task whose handler submits this task. A repeated submission may "
        "have another origin; the task keeps the first."),
    Option("origin_tenant", check_tenant, "extras.origin_tenant", is_returned=False,
        description="The `origin_tenant` in the lease of the task whose handler submits this task. "
        "Unless this task has a `tenant`, it is erased with that tenant, and a `unique_key` "
        "counts within that tenant."),
    Option("depends_on", _check_dependencies, "extras.depends_on", default=[], show=list,
        description="The task is blocked until the tasks with these ids have completed. They must "
        "exist, or come earlier in the same batch."),
    Option("on_dependency", _check_runs_anyway, "extras.runs_anyway", default="cancel",
        needs="depends_on", show=lambda runs: "run" if runs else "cancel",
        description="What happens if a task in `depends_on` does not complete. With `cancel`, this "
        "task is cancelled. With `run`, it runs when all of them have ended."),
    Option("notify", _check_notify(), "spec.notify", show=_serialize_notify,
        description="Each time the task ends, the cluster submits a task of the given type, whose "
        "data describes the outcome."),
    Option("implicit", _check_implicit(), "spec.implicit", show=list, is_returned=False,
        description="Names of the options that the caller did not choose, such as those of "
        "`@task`; `meta.NAME` for an entry of `meta`. They may differ in a repeated submission. "
        "Type, queue, tenant, key and data must always be equal."),
)  # fmt: skip

OPTIONS: Mapping[str, Option[Any]] = {option.name: option for option in _TABLE}
STORED = tuple(option for option in _TABLE if option.record is not None)
OF_TYPE = tuple(option for option in _TABLE if option.bit)
# The options that people set. Clients set the others themselves.
OF_USERS = tuple(
    option for option in _TABLE if option.name not in ("argument", "origin_tenant", "implicit")
)
# The fields that a copy takes from its original. It is neither deduplicated nor blocked.
_NOT_COPIED = ("unique", "debounce", "depends_on", "on_dependency", "implicit")
COPIED = ("type", *(option.name for option in STORED if option.name not in _NOT_COPIED))

TYPE = Field("type", check_type, "Type of the task; it selects the handler.", is_required=True)
DATA = Field(
    "data",
    field_types.anything,
    "Input for the handler; null if omitted; 64 MiB at most in `POST /tasks`, otherwise 1 MiB.",
)
# Only a child has this option, so it is not in the table.
FORWARD_OUTPUT = Field(
    "forward_output",
    boolean,
    "Whether the values that the child emits are also added to its parent's output.",
    default=False,
)
DEBOUNCE_OPTIONS = ("debounce", "debounce_max", "debounce_version", "debounce_at")
_NOT_WITH_DEBOUNCE = {
    "delay": "which decides when the task starts",
    "run_at": "which decides when the task starts",
    "depends_on": "which decides when the task starts",
    "unique": "which keeps the newest submission instead of the first",
    "key": "whose tasks run one at a time for each unique_key",
}


def _check_debounce(body: Mapping[str, object], fields: FieldValues) -> None:
    if "debounce" not in body:
        if "unique_key" in body and "unique" not in body:
            fields.refuse("unique_key", "can only be given together with unique or debounce")
        return
    for name, why in _NOT_WITH_DEBOUNCE.items():
        if name in body:
            fields.refuse(name, f"cannot be combined with debounce, {why}")
    if is_wait_too_short(fields.values):
        message = f"must be at least debounce ({body['debounce']}), not {body['debounce_max']}"
        fields.refuse("debounce_max", message)


def is_wait_too_short(values: Mapping[str, Any]) -> bool:
    """Whether the validated `debounce_max` contradicts `debounce`."""
    return "debounce_max" in values and values["debounce_max"] < values.get("debounce", 0)


_SUBMISSION_RULES: dict[str, Any] = {**replacing(DATA.name)}
_SUBMISSION_RULES["dependentSchemas"] |= {
    "unique_key": {"anyOf": [{"required": ["unique"]}, {"required": ["debounce"]}]},
    "debounce": {"not": {"anyOf": [{"required": [name]} for name in _NOT_WITH_DEBOUNCE]}},
}
SUBMISSION = Shape(
    "Submission",
    TYPE,
    DATA,
    UPLOAD,
    *_TABLE,
    rule=_SUBMISSION_RULES,
    check=_check_debounce,
    never_together=(OPTIONS["delay"], OPTIONS["run_at"]),
    only_with={option.name: option.needs for option in _TABLE if option.needs},
    misplaced={
        FORWARD_OUTPUT.name: "can only be given for a child task, in a step of its parent",
        "debounce_key": "unknown field; the key of a debounced task is unique_key",
    },
)
NOT_OF_CHILD = frozenset(
    {"id", "idempotency_key", "unique", "unique_key", "key_on_failure", "origin_tenant", "implicit"}
).union(DEBOUNCE_OPTIONS)
_OF_CHILD = [option for option in _TABLE if option.name not in NOT_OF_CHILD]
CHILD_TASK = Shape(
    "ChildTask",
    *(TYPE, DATA, UPLOAD, *_OF_CHILD, FORWARD_OUTPUT),
    rule=replacing(DATA.name),
    never_together=(OPTIONS["delay"], OPTIONS["run_at"]),
    only_with={option.name: option.needs for option in _OF_CHILD if option.needs},
)
NOT_OF_RECIPIENT = frozenset({"id", "idempotency_key", "implicit", UPLOAD.name, *DEBOUNCE_OPTIONS})
_OF_RECIPIENT = [option for option in _TABLE if option.name not in {*NOT_OF_RECIPIENT, "unique"}]
RECIPIENT = Shape(
    "Recipient",
    TYPE,
    DATA,
    *_OF_RECIPIENT,
    Field("unique", field_types.one_of({"unfinished": True}), "Always `unfinished`, if given."),
    never_together=(OPTIONS["delay"], OPTIONS["run_at"]),
    only_with={option.name: option.needs for option in _OF_RECIPIENT if option.needs},
)
_NOT_SCHEDULED = ("origin", "origin_tenant", "depends_on", "on_dependency", "debounce", "implicit")
_OF_SCHEDULE = [option for option in STORED if option.name not in _NOT_SCHEDULED]
SCHEDULED_TASK = Shape(
    "ScheduledTask",
    TYPE,
    DATA,
    *_OF_SCHEDULE,
    what="the task",
    misplaced=dict.fromkeys(DEBOUNCE_OPTIONS, "cannot be given for the task of a schedule"),
    only_with={option.name: option.needs for option in _OF_SCHEDULE if option.needs},
)
BATCHING = Field(
    "batch",
    _check_batching(),
    "How workers batch the tasks. It only serves to count the slots that they need.",
)
ALIASES = Field(
    "aliases",
    field_types.list_of(check_type, items_max=100),
    "The other names of a renamed type. A `unique_key` also matches their tasks.",
)
OPTIONS_OF_TYPE = Shape(
    "TypeOptions",
    *(Field(option.name, option.check, option.description) for option in OF_TYPE),
    BATCHING,
    ALIASES,
    what="the options of a type",
)


def rules_needed(tasks: Sequence[StoredOptions], rules: int) -> tuple[int, str] | None:
    """The state machine version that the options of *tasks* need, if it is later than *rules*.

    The result also says what needs this version: these are the arguments of `Service.check_rules`.
    """
    used = [
        (option.since, f"tasks with {option.name}")
        for option in STORED
        if option.since > rules
        for task in tasks
        if option.stored_in(task.spec, task.extras or NO_EXTRAS) != option.unset
    ]
    return max(used, default=None)
