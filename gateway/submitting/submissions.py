"""Turn submissions into new tasks. Invalid ones are refused, so they never get into the log.

Most submissions differ only in their data and in the options that are not shared, such as `id`,
`key` and `meta`. So the other fields are checked and converted only once, and the result is cached
as a template for later submissions.

For idempotency keys and unique tasks, the state machine compares only digests. Two bodies have the
same digest if they are equal after defaults are filled in. The encoding (JSON or msgpack) and the
order of the fields do not affect the digest.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from hashlib import blake2b
from typing import Any

from quorate.base.values.constants import BATCH_TASKS_MAX, PAYLOAD_BYTES_MAX
from quorate.base.values.new_task import (
    DIGEST_BYTES,
    EXTRAS_COMPARED_FROM,
    NO_EXTRAS,
    POLICY,
    Debounce,
    Extras,
    Idempotency,
    NewTask,
    Policy,
    TaskSpec,
    TypeOptions,
    Unique,
    spec_as_submitted,
    with_origin_tenant,
    without_defaults,
)
from quorate.base.values.payloads import read_ticket
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.gateway.schema import problems
from quorate.gateway.schema.problems import FieldError, Problem, invalid
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, Invalid
from quorate.protocol.validation.fields import ERRORS_MAX, Field, FieldValues, Shape
from quorate.protocol.validation.task_options import (
    ALIASES,
    BATCHING,
    DATA,
    OF_TYPE,
    OPTIONS,
    SUBMISSION,
    TYPE,
    is_wait_too_short,
)
from quorate.protocol.validation.tickets import UPLOAD
from quorate.protocol.wire import debounce, trace_context
from quorate.protocol.wire.encoding import Format, canonical, encode, pack, plain
from quorate.protocol.wire.ids import new_id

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

IDEMPOTENCY_KEY = OPTIONS["idempotency_key"]
HEADER = "Idempotency-Key"
_QUOTED = re.compile(r'"((?:[^"\\]|\\["\\])*)"')  # A string of RFC 8941, §3.3.3.
# The options that may differ in any repeated submission, and those that never may.
_NEVER_COMPARED = frozenset(
    {"id", "idempotency_key", "argument", "origin", "origin_tenant", "debounce_at", "implicit"}
)
_ALWAYS_COMPARED = frozenset({"queue", "tenant", "key", "unique_key"})

REQUEST_DEPENDENCIES_MAX = 10_000  # Of all tasks, which one log entry has to add.

TEMPLATES_MAX = 1_024
TEMPLATE_BYTES_MAX = 1_024  # A template is not cached if its packed fields exceed this size.

# The checks of the options that each submission validates for itself.
_UNSHARED_CHECKS = {name: opt.check.read for name, opt in OPTIONS.items() if not opt.is_shared}
_UNSHARED_CHECKS[UPLOAD.name] = UPLOAD.check.read
_TYPE_BITS = sum(option.bit for option in OF_TYPE)
_FIELDS_MAX = len(SUBMISSION.fields)
_LEFT_OUT = TaskSpec._fields.index("left_out")
_TRACEPARENT = Extras._fields.index("traceparent")
_SUBMITTED_BY = Extras._fields.index("submitted_by")

_new = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


class _Template:
    """What submissions have in common if they differ only in the values of unshared options."""

    __slots__ = ("body_format", "in_extras", "in_spec", "is_plain", "spec")

    def __init__(self, fields: FieldValues, defaults: SubmitDefaults, body_format: Format) -> None:
        self.spec = _spec_of(fields, defaults, body_format)
        if fields.has(UPLOAD):
            self.spec = self.spec._replace(is_large=True)
        self.body_format = body_format
        unshared = [
            OPTIONS[name]
            for name in fields.values
            if name in _UNSHARED_CHECKS and name not in ("id", UPLOAD.name)
        ]
        if "tenant" in fields.values:  # `origin_tenant` applies only without a `tenant`.
            unshared = [option for option in unshared if option.name != "origin_tenant"]
        self.is_plain = not unshared  # Then `task` has no options to fill in.
        # The names of the unshared options that each record stores, with their indexes in it.
        self.in_spec = [(opt.name, opt.place) for opt in unshared if opt.record is TaskSpec]
        self.in_extras = [(opt.name, opt.place) for opt in unshared if opt.record is Extras]

    def task(
        self,
        options: dict[str, Any],
        data: object,
        key: str | None,
        trace: str | None,
        by: str | None,
    ) -> NewTask:
        """Build a task. The caller must check the size of the payload.

        *options* has the validated unshared options. *key* and *trace* are from headers, and
        *by* is the name of the submitter's token.
        """
        task_id = options.get("id") or new_id()
        payload = encode(data, self.body_format)
        spec = self.spec
        if spec.is_large:
            check_null(DATA.name, data)
            payload = options[UPLOAD.name]
            _, data = read_ticket(payload)  # Its digest stands for the data in comparisons.
        if self.is_plain and key is None and trace is None and by is None:
            # No delay, start time, extras or idempotency key.
            return _new(NewTask, (task_id, payload, spec, 0, None, None, None))
        for name, place in self.in_spec:
            spec = _with_value(spec, place, options[name])
        extras = None
        if self.in_extras or trace is not None or by is not None:
            if "unique" in options:
                options = options | {"unique": _unique_of(options, spec.type, data)}
            values: list[Any] = [*NO_EXTRAS]
            values[_TRACEPARENT], values[_SUBMITTED_BY] = trace, by
            for name, place in self.in_extras:
                values[place] = options[name]
            extras = _new(Extras, values)
            if extras == NO_EXTRAS:
                extras = None
        delay_ms, run_at_ms = options.get("delay", 0), options.get("run_at")
        new = _new(NewTask, (task_id, payload, spec, delay_ms, run_at_ms, extras, None))
        key = options.get("idempotency_key", key)
        if "debounce" in options:
            return _with_debounce(new, options, key, data)
        return new if key is None else _with_key(new, key, data)


# The cached templates. The cache key consists of the msgpack-encoded fields and all other inputs of
# a template. The fields are encoded because a Python dict would treat `True` and 1 as the same key.
_templates: dict[tuple[bytes, SubmitDefaults, Format], _Template] = {}


def new_task(
    body: object,
    headers: Mapping[str, str],
    defaults: SubmitDefaults,
    body_format: Format,
    *,
    trace: str | None = None,
    by: str | None = None,
) -> NewTask:
    """The task that a submission describes, with defaults filled in.

    *trace* replaces the trace context in *headers*. With the token's name in *by*, signing need not
    copy the task.

    Raises:
        Problem: 422 naming each invalid field, or 413 if the data is too large.
    """
    key = _key_of(body, headers[HEADER]) if HEADER in headers else None
    if trace is None and "traceparent" in headers:
        trace = trace_context.read(headers)
    new = _read(body, key, trace, by, defaults, body_format)
    if new is None:
        raise invalid([FieldError(*error) for error in SUBMISSION.read(body).errors])
    bounded(new.payload, "data")
    return new


def new_tasks(
    body: object, headers: Mapping[str, str], defaults: SubmitDefaults, body_format: Format
) -> tuple[NewTask, ...]:
    """The tasks of a batch, in order. Each task has its own idempotency key.

    Raises:
        Problem: 422 naming each invalid field with its task's index, or 413 for too much data.
    """
    batch = BATCH.read(body)
    if HEADER in headers:
        batch.refuse(HEADER, "cannot be used with a batch: give each task its own idempotency_key")
    problems.raise_errors(batch)
    items = enumerate(batch[TASKS])
    return listed_tasks(items, headers, defaults, body_format, path="tasks[{}]")


def listed_tasks(
    items: Iterable[tuple[int, object]],
    headers: Mapping[str, str],
    defaults: SubmitDefaults,
    body_format: Format,
    *,
    path: str,
) -> tuple[NewTask, ...]:
    """The tasks of one request. Errors name an item by *path*, with the item's index in it.

    Raises:
        Problem: as `new_tasks`.
    """
    trace = trace_context.read(headers)
    tasks: list[NewTask] = []
    errors: list[FieldError] = []
    for place, item in items:
        new = _read(item, None, trace, None, defaults, body_format)
        if new is None:
            for name, message in SUBMISSION.read(item).errors:
                suffix = f".{name}" if name else ""
                errors.append(FieldError(path.format(place) + suffix, message))
            if len(errors) >= ERRORS_MAX:
                break
        elif len(new.payload) > PAYLOAD_BYTES_MAX:
            raise _too_large(new.payload, f"{path.format(place)}.data", PAYLOAD_BYTES_MAX)
        else:
            tasks.append(new)
    count = sum([len(new.extras.depends_on) for new in tasks if new.extras is not None])
    if count > REQUEST_DEPENDENCIES_MAX:
        message = f"has {count:,} ids in all tasks, the limit is {REQUEST_DEPENDENCIES_MAX:,}"
        errors.append(FieldError("depends_on", message))
    if errors:
        raise invalid(errors)
    return tuple(tasks)


def scheduled_task(
    fields: FieldValues, defaults: SubmitDefaults, body_format: Format, *, where: str
) -> NewTask:
    """Build a schedule's task from the fields in *fields*. *where* is their path in the body."""
    template = _Template(fields, defaults, body_format)
    new = template.task(fields.values, fields[DATA], key=None, trace=None, by=None)
    bounded(new.payload, where + "data")
    return new


def check_null(field: str, value: object) -> None:
    """Raise a 422 problem if a body with `upload` has the *value* as well."""
    if plain(value) is not None:
        raise invalid([FieldError(field, f"must be null if {UPLOAD.name} is given")])


def bounded(payload: bytes, field: str, *, bytes_max: int = PAYLOAD_BYTES_MAX) -> bytes:
    """Return *payload* if it is within the size limit.

    Raises:
        Problem: 413 naming the field, its size and the limit.
    """
    if len(payload) > bytes_max:
        raise _too_large(payload, field, bytes_max)
    return payload


def type_options_of(
    by_type: Mapping[str, FieldValues | None], defaults: SubmitDefaults
) -> SetTypeOptions:
    """The command that replaces the options of the types in *by_type*. None changes nothing."""
    named = {type_: fields for type_, fields in by_type.items() if fields is not None}
    options = (_of_type(type_, fields, defaults) for type_, fields in named.items())
    return SetTypeOptions(tuple(named), tuple(o for o in options if o != TypeOptions(o.type)))


def _of_type(type_: str, fields: FieldValues, defaults: SubmitDefaults) -> TypeOptions:
    values = {
        OPTIONS[name].attribute: _with_defaults(name, value, defaults)
        for name, value in fields.values.items()
        if name in OPTIONS
    }
    aliases = tuple(fields.get(ALIASES, ()))
    return TypeOptions(type_, **values, batch=fields.get(BATCHING, None), aliases=aliases or None)


def _too_large(payload: bytes, field: str, bytes_max: int) -> Problem:
    detail = f"{field} has {len(payload):,} bytes, the limit is {bytes_max:,}"
    return Problem("too_large", detail, errors=[FieldError(field, detail)])


def _read(
    body: object,
    key: str | None,
    trace: str | None,
    by: str | None,
    defaults: SubmitDefaults,
    body_format: Format,
) -> NewTask | None:
    """Return the task of a submission, or None if the submission is invalid.

    If the result is None, the caller gets the list of errors by validating the body with
    `SUBMISSION`.
    """
    if not isinstance(body, dict) or len(body) > _FIELDS_MAX:
        return None
    # The cache key keeps the names of the unshared options, because some depend on each other.
    shared = body.copy()
    data = shared.pop("data", None)
    if None in shared.values():
        shared = SUBMISSION.without_nulls(shared)
    unshared = {}
    try:
        for name in shared:
            if name in _UNSHARED_CHECKS:
                unshared[name] = _UNSHARED_CHECKS[name](body[name])
                shared[name] = None
    except Invalid:
        return None
    if "debounce" in unshared and is_wait_too_short(unshared):
        return None
    packed = pack(shared)
    template = _templates.get((packed, defaults, body_format))
    if template is None:
        fields = SUBMISSION.read(body)
        if fields.errors:
            return None
        template = _Template(fields, defaults, body_format)
        if len(_templates) >= TEMPLATES_MAX:
            _templates.clear()
        if len(packed) <= TEMPLATE_BYTES_MAX:
            _templates[packed, defaults, body_format] = template
    new = template.task(unshared, data, key, trace, by)
    if new.idempotency is None or new.spec.implicit is None:
        return new
    # Implicit options may differ in a repetition, so a second digest leaves them out.
    key, digest = new.idempotency
    digest += _chosen_digest(new, shared.keys(), unshared, data)
    return new._replace(idempotency=Idempotency(key, digest))


def _chosen_digest(
    new: NewTask, names: Iterable[str], unshared: Mapping[str, Any], data: object
) -> bytes:
    """A digest of the task without its implicit options."""
    ignored = _NEVER_COMPARED.union(new.spec.implicit or ()) - _ALWAYS_COMPARED
    chosen = {
        name: unshared[name] if name in unshared else OPTIONS[name].stored_in(new.spec, NO_EXTRAS)
        for name in names
        if name in OPTIONS and ("run_at" if name == "delay" else name) not in ignored
    }
    meta = [entry for entry in chosen.pop("meta", ()) if f"meta.{entry[0]}" not in ignored]
    data = read_ticket(new.payload)[1] if new.spec.is_large else plain(data)
    return _digest([new.spec.type, data, chosen, meta])


def _spec_of(fields: FieldValues, defaults: SubmitDefaults, body_format: Format) -> TaskSpec:
    """The record of the shared options in *fields*, with defaults filled in."""
    values: list[Any] = [*TaskSpec(fields[TYPE], body_format.value)]
    policy: list[Any] = [*Policy(defaults.max_attempts, defaults.backoff)]
    left_out = _TYPE_BITS  # The options that the task's type may set: those not given.
    for name, value in fields.values.items():
        if option := OPTIONS.get(name):
            left_out &= ~option.bit
            if option.is_shared:
                record = policy if option.record is Policy else values
                record[option.place] = _with_defaults(name, value, defaults)
    values[POLICY], values[_LEFT_OUT] = _new(Policy, policy), left_out
    return _new(TaskSpec, values)


def _with_defaults(name: str, value: Any, defaults: SubmitDefaults) -> Any:
    """An option's value, with the node's defaults for the fields that it omits."""
    return defaults.backoff._replace(**value) if name == "backoff" else value


# Equal records are reused, because packing a command is faster if its tasks have the same one.
@lru_cache(maxsize=4 * TEMPLATES_MAX)
def _with_value(spec: TaskSpec, place: int, value: object) -> TaskSpec:
    return _new(TaskSpec, (*spec[:place], value, *spec[place + 1 :]))


def _key_of(body: object, header: str) -> str:
    """The idempotency key in the header. If the body has a key too, both must be equal.

    Raises:
        Problem: 422 with the errors of the body and of the header.
    """
    fields = SUBMISSION.read(body)
    try:
        key = _check_header(header)
        if fields.get(IDEMPOTENCY_KEY, key) != key:
            message = f"differs from {IDEMPOTENCY_KEY.name} in the body: send only one of them"
            fields.refuse(HEADER, message)
    except Invalid as error:
        fields.refuse(HEADER, error.errors[0][1])
    problems.raise_errors(fields)
    return key


def _with_key(new: NewTask, key: str, data: object) -> NewTask:
    """Add *key* and a digest of the task to *new*. The digest ignores its id and its source."""
    extras = with_origin_tenant(new.extras or NO_EXTRAS, None)
    type_, _content_type, *rest = spec_as_submitted(new.spec)
    described = [type_, "", *rest]  # The encoding must not affect the digest.
    body = [plain(data), described, new.delay_ms, new.run_at_ms, extras.meta]
    newer = without_defaults(extras, NO_EXTRAS, keep=EXTRAS_COMPARED_FROM)[EXTRAS_COMPARED_FROM:]
    if extras.key is not None or extras.unique is not None or newer:
        # Add these fields only if they are set, so that other digests stay equal to those that
        # earlier releases have stored.
        body += (extras.key, extras.unique, *newer)
    return _new(NewTask, (*new[:-1], Idempotency(key, _digest(body))))


def _with_debounce(
    new: NewTask, options: Mapping[str, Any], key: str | None, data: object
) -> NewTask:
    """Complete the option `debounce`. *key* is the idempotency key."""
    settings = Debounce(
        options["debounce"], options.get("debounce_max"), options.get("debounce_version")
    )
    ordering_key = debounce.ordering_key(new.spec.type, options, data)
    extras = (new.extras or NO_EXTRAS)._replace(key=ordering_key, debounce=settings)
    made_us = options.get("debounce_at")
    if key is None and "id" in options and made_us is None and settings.version is None:
        key = debounce.KEY_PREFIX + new.id  # Nothing else would tell a repetition from a change.
    if key is not None:  # A repeated call sends a later time, and may have another origin.
        shared_key = debounce.ordering_key(new.spec.type, {**options, "origin_tenant": None}, data)
        new = _with_key(new._replace(extras=extras._replace(key=shared_key)), key, data)
    extras = extras._replace(debounce=settings._replace(made_us=made_us))
    return new._replace(delay_ms=settings.wait_ms, extras=extras)


def _unique_of(unshared: Mapping[str, Any], type_: str, data: object) -> Unique:
    """Complete the option `unique` of a submission. Equal tasks get the same digest."""
    among, period_ms = unshared["unique"]
    if "unique_key" in unshared:
        return Unique(_digest(unshared["unique_key"]), among, period_ms, in_queue=False)
    # The digest leaves out the queue, because the default options of the task's type may still
    # change it. The state machine compares the queues itself.
    return Unique(_digest([type_, plain(data)]), among, period_ms)


def _digest(value: object) -> bytes:
    return blake2b(canonical(value).encode(), digest_size=DIGEST_BYTES).digest()


def _check_header(value: str) -> str:
    """Validate the `Idempotency-Key` header. HTTP itself does not limit its length or content.

    The value may be in quotes, because draft-ietf-httpapi-idempotency-key-header requires them.
    """
    if not value.isprintable():
        raise field_types.refused("must be printable UTF-8 text")
    if quoted := _QUOTED.fullmatch(value):
        value = re.sub(r"\\(.)", r"\1", quoted[1])
    key: str = IDEMPOTENCY_KEY.check(value)
    return key
