"""The records that describe a submitted task: its fields, options and deduplication settings.

Plain data. Logs and snapshots contain these records. So a new option is added at the end of
`TaskSpec` or `Extras`, with a default that means "not set". The `values_of_…` functions omit newer
fields that are not set, so that older releases can read the records.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, Final, NamedTuple

from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.base.values.step_values import FIRST_REPLAY

# Commands, snapshots and digests have a field for a namespace. It always has this value, and no
# rule reads it.
DEFAULT_NAMESPACE = "default"
UNKNOWN_CONTENT_TYPE = "application/octet-stream"
PRIORITY_NORMAL = 4

_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


class Backoff(NamedTuple):
    """Exponential backoff between retries.

    The delay is `initial * multiplier ** (failures - 1)`, capped at `max_ms`, plus or minus jitter.
    """

    initial_ms: int = 5_000
    multiplier_thousandths: int = 2_000
    max_ms: int = 3_600_000
    jitter_thousandths: int = 100


class Policy(NamedTuple):
    """The retry and time limits that a submitter may set. Equal policies are shared in memory."""

    max_attempts: int = 4
    backoff: Backoff = Backoff()
    timeout_ms: int | None = None  # How long one run may take.
    ttl_ms: int | None = None  # How long the task may wait before it expires.
    retention_ms: int = 86_400_000  # How long the task is kept after it has ended.


_DEFAULT_POLICY = Policy()


class Notify(NamedTuple):
    """The task that the cluster submits when another task ends."""

    type: str
    on: tuple[str, ...] = ("completed", "failed", "cancelled", "expired")
    queue: str | None = None  # None: the type's. Always set if the submitter's token is limited.


class TaskSpec(NamedTuple):
    """The fields that many tasks have in common, such as type, queue and priority.

    Equal `TaskSpec` records are decoded once and shared in memory.
    """

    type: str
    content_type: str  # The content type of the payload.
    queue: str = DEFAULT_QUEUE
    priority: int = PRIORITY_NORMAL
    policy: Policy = _DEFAULT_POLICY
    requires: tuple[str, ...] = ()  # The tags that a worker must have, sorted.
    namespace: str = DEFAULT_NAMESPACE
    # Older releases do not know the following fields, so `values_of_spec` omits them if unset.
    #
    # A bit mask of the options that the submitter did not set: see `LEFT_OUT_BITS`.
    left_out: int = 0
    # The handler parameter that receives the payload, if the submitter specified one.
    argument: str | None = None
    # The default metadata of the task type. It applies only if the task's `Extras.meta` is empty.
    meta: tuple[tuple[str, str], ...] = ()
    # The result of `replaceable_values` for the record as it was submitted. This is set only if the
    # task type's default options have changed the record.
    submitted: tuple[Any, ...] | None = None
    schedule: str | None = None  # The schedule that submitted the tasks.
    tenant: str | None = None  # A queue is shared fairly between its tenants.
    # How many units of each limit a running task uses, sorted by the limit's name.
    limits: tuple[tuple[str, int], ...] = ()
    # If true, a failed task keeps its ordering key locked. The later tasks with that key then wait
    # until the failed task is retried or removed.
    holds_key: bool = False
    # Only the state machine sets these two.
    is_child: bool = False
    has_steps: bool = False  # Whether a worker has added a step, or suspended or restarted a run.
    notify: Notify | None = None
    is_large: bool = False  # If true, `NewTask.payload` is the ticket of an upload.
    replay: int = FIRST_REPLAY  # The state machine sets it together with `has_steps`.
    is_urgent: bool = False  # Only the state machine sets it: see `workflows/steps/urgency.py`.
    # The names of the options that the caller did not choose, such as `timeout` or `meta.release`.
    # None: the submitter has not said.
    implicit: tuple[str, ...] | None = None
    is_at_most_once: bool = False  # Only the state machine sets it: see `tasks/at_most_once.py`.
    pauses: bool = False  # Only the state machine sets it: see `stated_attempts.py`.

    @classmethod
    def of_plain(cls, values: Iterable[Any]) -> TaskSpec:
        """Build a `TaskSpec` from unpacked *values*, in which the policy is a plain tuple."""
        fields: list[Any] = list(cls(*values))
        fields[POLICY] = _policy_of(fields[POLICY])
        if fields[_NOTIFY] is not None:
            fields[_NOTIFY] = Notify(*fields[_NOTIFY])
        spec: TaskSpec = _new(cls, fields)
        return spec


def _policy_of(values: tuple[Any, ...]) -> Policy:
    if values == _DEFAULT_POLICY:
        return _DEFAULT_POLICY
    max_attempts, backoff, *limits = values
    return Policy(max_attempts, Backoff(*backoff), *limits)


POLICY: Final = TaskSpec._fields.index("policy")
_NOTIFY: Final = TaskSpec._fields.index("notify")
_HAS_STEPS: Final = TaskSpec._fields.index("has_steps")
_REPLAY: Final = TaskSpec._fields.index("replay")
_IS_URGENT: Final = TaskSpec._fields.index("is_urgent")
_IS_AT_MOST_ONCE: Final = TaskSpec._fields.index("is_at_most_once")
_SPEC_FIELDS: Final[int] = 7  # The number of leading `TaskSpec` fields that every release can read.
SPEC_FIELDS_V3: Final[int] = 15  # The number of fields in state machine version 3.
_BLANK_SPEC: Final = TaskSpec("", "")
_LATER_DEFAULTS: Final = _BLANK_SPEC[_SPEC_FIELDS:]


def without_defaults(
    values: tuple[Any, ...], defaults: tuple[Any, ...], *, keep: int
) -> tuple[Any, ...]:
    """Return *values* without the trailing ones that equal *defaults*, but at least *keep*."""
    count = len(values)
    while count > keep and values[count - 1] == defaults[count - 1]:
        count -= 1
    return values[:count]


def values_of_spec(spec: TaskSpec) -> tuple[Any, ...]:
    """The values to serialize. Older releases can read them if no newer field is set."""
    if spec[_SPEC_FIELDS:] == _LATER_DEFAULTS:
        return spec[:_SPEC_FIELDS]
    return without_defaults(spec, _BLANK_SPEC, keep=SPEC_FIELDS_V3)


def with_steps(spec: TaskSpec, replay: int) -> TaskSpec:
    """*spec* with `has_steps` and `replay` set. A workflow may start any number of times."""
    values: list[Any] = list(spec)
    values[_HAS_STEPS], values[_REPLAY], values[_IS_AT_MOST_ONCE] = True, replay, False
    changed: TaskSpec = _new(TaskSpec, values)
    return changed


def with_urgency(spec: TaskSpec, *, is_urgent: bool) -> TaskSpec:
    """*spec* with `is_urgent` set."""
    values: list[Any] = list(spec)
    values[_IS_URGENT] = is_urgent
    changed: TaskSpec = _new(TaskSpec, values)
    return changed


def replaceable_values(spec: TaskSpec) -> tuple[Any, ...]:
    """The values that the default options of a task type may replace."""
    if spec.replay != FIRST_REPLAY or spec.is_urgent or spec.implicit is not None:
        spec = spec._replace(replay=FIRST_REPLAY, is_urgent=False, implicit=None)  # No options.
    if spec.is_at_most_once:
        spec = spec._replace(is_at_most_once=False)
    newer = without_defaults(spec, _BLANK_SPEC, keep=SPEC_FIELDS_V3)[_NOTIFY:]
    return spec.queue, spec.priority, spec.policy, spec.requires, spec.limits, *newer


def spec_as_submitted(spec: TaskSpec) -> tuple[Any, ...]:
    """The values as submitted, before the type's defaults were applied.

    They are compared to detect a repeated submission.
    """
    queue, priority, policy, requires, limits, *newer = spec.submitted or replaceable_values(spec)
    values: tuple[Any, ...] = (spec.type, spec.content_type, queue, priority, policy, requires)
    if spec.tenant is None and not limits and not spec.holds_key and not newer:
        return *values, spec.namespace  # Match the result of releases that lack the other fields.
    return *values, spec.namespace, spec.tenant, limits, spec.holds_key, *newer


class Batching(NamedTuple):
    """How the tasks of a type are put into batches: see `scheduling/batches.py`."""

    size: int
    wait_ms: int = 0  # How long a task waits for its batch to fill.
    is_per_tenant: bool = False


class TypeOptions(NamedTuple):
    """A worker's default options for tasks of a type. None: no default.

    Each option has the name of the field of `TaskSpec` or `Policy` that it replaces. Two
    replace none: `batch` says how many slots the tasks need, also while there is no worker, and
    `aliases` are the other names of a renamed type.
    """

    type: str
    queue: str | None = None
    priority: int | None = None
    max_attempts: int | None = None
    backoff: Backoff | None = None
    timeout_ms: int | None = None
    ttl_ms: int | None = None
    retention_ms: int | None = None
    requires: tuple[str, ...] | None = None
    meta: tuple[tuple[str, str], ...] | None = None
    limits: tuple[tuple[str, int], ...] | None = None
    notify: Notify | None = None
    batch: Batching | None = None
    aliases: tuple[str, ...] | None = None

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> TypeOptions:
        """Build the options from unpacked *values*."""
        options = cls(*values)
        if options.notify is not None:
            options = options._replace(notify=Notify(*options.notify))
        if options.batch is not None:
            options = options._replace(batch=Batching(*options.batch))
        if options.backoff is None:
            return options
        return options._replace(backoff=Backoff(*options.backoff))

    @property
    def plain(self) -> tuple[Any, ...]:
        """The values to serialize. Older releases can read them if no newer field is set."""
        return without_defaults(self, _NO_TYPE_OPTIONS, keep=TYPE_OPTIONS_FIELDS_V3)


# The bit of each option in `TaskSpec.left_out`.
LEFT_OUT_BITS: Final = {
    name: 1 << position
    for position, name in enumerate(TypeOptions._fields[1:])
    if name not in ("batch", "aliases")
}
# If this entry of `meta` equals `max_attempts`, that is a framework's default, and states nothing.
# Unlike a field, nodes of all releases keep it wherever a task is described, and so do copies.
DEFAULT_ATTEMPTS_META: Final = "quorate_default_attempts"
TYPE_OPTIONS_FIELDS_V3: Final[int] = 11  # The number of fields that state machine version 3 has.
_NO_TYPE_OPTIONS: Final = TypeOptions("")


class UniqueAmong(StrEnum):
    """Which earlier tasks a unique task is compared with."""

    WAITING = "waiting"  # Unfinished tasks that are not running at present.
    UNFINISHED = "unfinished"
    RECENT = "recent"  # Tasks submitted in the last `Unique.period_ms`, with any status.


class Unique(NamedTuple):
    """How a unique task is compared with earlier tasks.

    If an earlier task is equal to it, the new task is not added.
    """

    digest: bytes  # A hash computed by the gateway. Tasks that count as equal have the same hash.
    among: UniqueAmong
    period_ms: int = 0  # For `UniqueAmong.RECENT`.
    in_queue: bool = True  # False for a `unique_key`, whose digest leaves out the type.


class Debounce(NamedTuple):
    """How a submission joins the others of its key. It needs `Extras.key` and `delay_ms` too."""

    wait_ms: int
    max_ms: int | None = None  # The longest wait, from the submission that added the task.
    version: int | None = None
    made_us: int | None = None  # From the submitter. None: the order of arrival counts.


class Extras(NamedTuple):
    """Fields that few tasks use. If a task uses none of them, its `extras` is None."""

    meta: tuple[tuple[str, str], ...] = ()
    traceparent: str | None = None
    submitted_by: str | None = None
    # Older releases do not know the following fields, so `values_of_extras` omits them if unset.
    #
    # Tasks with the same key in the same queue run one at a time, in order.
    key: str | None = None
    unique: Unique | None = None
    origin: str | None = None  # The id of the task whose handler submitted this task.
    # Only the state machine sets these two: the id of a child's parent, and the name of its step.
    parent: str | None = None
    step: str | None = None
    depends_on: tuple[str, ...] = ()
    runs_anyway: bool = False  # Whether the task runs even if a dependency does not complete.
    # The tenant from which a task without one of its own is derived: see `origins.py`.
    origin_tenant: str | None = None
    forwards_output: bool = False  # Whether a child's output is copied into its parent's.
    debounce: Debounce | None = None

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> Extras:
        """Build the extras from unpacked *values*."""
        if len(values) == EXTRAS_FIELDS_V3 and values[_UNIQUE] is None:
            usual: Extras = _new(cls, values + NO_NEWER_EXTRAS)
            return usual
        if len(values) > _DEBOUNCE and values[_DEBOUNCE] is not None:
            values = (*values[:_DEBOUNCE], Debounce(*values[_DEBOUNCE]), *values[_DEBOUNCE + 1 :])
        if len(values) <= _UNIQUE or values[_UNIQUE] is None:
            return cls(*values)
        digest, among, *others = values[_UNIQUE]
        fields = list(values)
        fields[_UNIQUE] = Unique(digest, UniqueAmong(among), *others)
        return cls(*fields)


NO_EXTRAS = Extras()
_UNIQUE: Final = Extras._fields.index("unique")
_DEBOUNCE: Final = Extras._fields.index("debounce")
_TRACEPARENT: Final = Extras._fields.index("traceparent")
_PARENT: Final = Extras._fields.index("parent")
_ORIGIN_TENANT: Final = Extras._fields.index("origin_tenant")
_EXTRAS_FIELDS: Final[int] = 3  # The number of leading `Extras` fields that every release can read.
EXTRAS_FIELDS_V3: Final[int] = 5  # The number of fields in state machine version 3.
# A repeated submission may have another origin, but must be equal in all fields after it.
EXTRAS_COMPARED_FROM: Final[int] = Extras._fields.index("origin") + 1
NO_NEWER_EXTRAS: Final[tuple[Any, ...]] = NO_EXTRAS[EXTRAS_FIELDS_V3:]
_LATER_EXTRAS: Final = NO_EXTRAS[_EXTRAS_FIELDS:]


def values_of_extras(extras: Extras | None) -> tuple[Any, ...] | None:
    """The values to serialize. Older releases can read them if no newer field is set."""
    if extras is None:
        return None
    if extras[_EXTRAS_FIELDS:] == _LATER_EXTRAS:
        return extras[:_EXTRAS_FIELDS]
    if extras[EXTRAS_FIELDS_V3:] == NO_NEWER_EXTRAS:
        return extras[:EXTRAS_FIELDS_V3]
    return without_defaults(extras, NO_EXTRAS, keep=EXTRAS_FIELDS_V3)


def with_origin_tenant(extras: Extras, tenant: str | None) -> Extras:
    """*extras* with another `origin_tenant`."""
    if extras.origin_tenant == tenant:
        return extras
    values: list[Any] = list(extras)
    values[_ORIGIN_TENANT] = tenant
    changed: Extras = _new(Extras, values)
    return changed


def forwarding_output(new: NewTask) -> NewTask:
    """The child *new* with `forwards_output` set."""
    return new._replace(extras=(new.extras or NO_EXTRAS)._replace(forwards_output=True))


def as_child(extras: Extras, parent: str, step: str, traceparent: str | None) -> Extras:
    """*extras* for the child of a step. It continues its parent's trace unless it has its own."""
    values: list[Any] = list(extras)
    values[_TRACEPARENT] = extras.traceparent or traceparent
    values[_UNIQUE] = None
    values[_PARENT], values[_PARENT + 1] = parent, step
    child: Extras = _new(Extras, values)
    return child


class Idempotency(NamedTuple):
    """Identifies a repeated submission, even if it has another task id."""

    key: str
    # A digest from the gateway. Equivalent bodies have the same digest. With `TaskSpec.implicit`, a
    # second digest follows, of the body without those options.
    body: bytes


DIGEST_BYTES: Final[int] = 16  # Enough to rule out accidental collisions.


def is_same_body(stored: bytes, submitted: bytes) -> bool:
    """Whether two values of `Idempotency.body` agree in one of their digests."""
    if stored[:DIGEST_BYTES] == submitted[:DIGEST_BYTES]:
        return True
    return len(submitted) > DIGEST_BYTES and stored[DIGEST_BYTES:] == submitted[DIGEST_BYTES:]


class NewTask(NamedTuple):
    """A task as submitted. The gateway has validated it and filled in the defaults."""

    id: str  # A lower-case UUID, from the submitter or the gateway.
    payload: bytes
    spec: TaskSpec
    # The start delay, counted from the wall time of the log entry that submits the task.
    delay_ms: int = 0
    run_at_ms: int | None = None  # Calendar time. It takes precedence over `delay_ms`.
    extras: Extras | None = None
    idempotency: Idempotency | None = None

    @classmethod
    def of(
        cls,
        id: str,  # noqa: A002 - the field's own name.
        type: str,  # noqa: A002 - the field's own name.
        payload: bytes,
        content_type: str,
        *,
        queue: str = DEFAULT_QUEUE,
        priority: int = PRIORITY_NORMAL,
        delay_ms: int = 0,
        run_at_ms: int | None = None,
        policy: Policy = _DEFAULT_POLICY,
        requires: tuple[str, ...] = (),
        meta: tuple[tuple[str, str], ...] = (),
        traceparent: str | None = None,
        submitted_by: str | None = None,
        idempotency: Idempotency | None = None,
        left_out: int = 0,
        argument: str | None = None,
        tenant: str | None = None,
        limits: tuple[tuple[str, int], ...] = (),
        key: str | None = None,
        holds_key: bool = False,
        unique: Unique | None = None,
        origin: str | None = None,
        depends_on: tuple[str, ...] = (),
        runs_anyway: bool = False,
        notify: Notify | None = None,
    ) -> NewTask:
        """Build a task from individual options."""
        spec = TaskSpec(
            type, content_type, queue, priority, policy, requires, DEFAULT_NAMESPACE, left_out,
            argument,
        )  # fmt: skip
        if tenant is not None or limits or holds_key or notify:
            spec = spec._replace(tenant=tenant, limits=limits, holds_key=holds_key, notify=notify)
        all_extras = Extras(
            meta, traceparent, submitted_by, key, unique, origin, None, None, depends_on,
            runs_anyway,
        )  # fmt: skip
        extras = None if all_extras == NO_EXTRAS else all_extras
        return cls(id, payload, spec, delay_ms, run_at_ms, extras, idempotency)
