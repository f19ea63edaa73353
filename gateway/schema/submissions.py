"""Turn submissions into new tasks. Invalid ones are refused, so they never get into the log.

Most submissions differ only in their id, data and idempotency key. So the other fields are checked
and converted only once, and the result is cached as a template for later submissions.

For idempotency keys and unique tasks, the state machine compares only digests. Two bodies have the
same digest if they are equal after defaults are filled in. The encoding (JSON or msgpack) and the
order of the fields do not affect the digest.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from hashlib import blake2b

from msgspec import Struct

from quorate.cluster.state_machine.model import PAYLOAD_BYTES_MAX
from quorate.cluster.state_machine.new_task import (
    NO_EXTRAS,
    Backoff,
    Extras,
    Idempotency,
    Kind,
    NewTask,
    Policy,
    TypeOptions,
    Unique,
    kind_as_submitted,
)
from quorate.cluster.state_machine.scheduling.workers import (
    OPTIONS_KEPT_FROM,
)
from quorate.gateway.schema import field_types, request_bodies, trace_context, worker_bodies
from quorate.gateway.schema.field_types import Invalid
from quorate.gateway.schema.fields import Members
from quorate.gateway.schema.problems import ERRORS_MAX, FieldError, Problem, invalid
from quorate.gateway.schema.request_bodies import (
    DATA,
    ID,
    IDEMPOTENCY_KEY,
    SUBMISSION,
    TYPE,
    UNIQUE,
    UNIQUE_KEY,
)
from quorate.gateway.schema.submit_defaults import SubmitDefaults
from quorate.gateway.wire.encoding import Format, canonical, encode, pack
from quorate.gateway.wire.ids import new_id

HEADER = "Idempotency-Key"
# From this state machine version on, all nodes remove the quotes around an `Idempotency-Key`.
UNQUOTED_FROM = 3
_QUOTED = re.compile(r'"((?:[^"\\]|\\["\\])*)"')  # A string of RFC 8941, §3.3.3.
_DIGEST_BYTES = 16  # Enough to rule out accidental collisions.

TEMPLATES_MAX = 1_024
TEMPLATE_BYTES_MAX = 1_024  # A template is not cached if its packed fields exceed this size.

_ALL_LEFT_OUT = (1 << len(worker_bodies.TYPE_OPTIONS)) - 1
_WITHOUT = {field.name: ~(1 << place) for place, field in enumerate(worker_bodies.TYPE_OPTIONS)}


class _Template(Struct, frozen=True):
    """The validated fields of a submission, except for its id, data and idempotency key."""

    kind: Kind
    delay_ms: int
    run_at_ms: int | None
    extras: Extras | None
    unique: Members | None  # The submission's fields, kept only if it has the `unique` option.
    written_in: Format

    def task(self, task_id: str, data: object, key: str | None, trace: str | None) -> NewTask:
        """Build a task from this template. The caller must check the size of the payload."""
        extras = self.extras
        if trace is not None or self.unique is not None:
            unique = None if self.unique is None else _unique_of(self.unique, data)
            extras = (extras or NO_EXTRAS)._replace(traceparent=trace, unique=unique)
        payload = encode(data, self.written_in)
        new = NewTask(task_id, payload, self.kind, self.delay_ms, self.run_at_ms, extras)
        return new if key is None else _keyed(new, key, data)


# The cached templates. The cache key consists of the msgpack-encoded fields and all other inputs of
# a template. The fields are encoded because a Python dict would treat `True` and 1 as the same key.
_templates: dict[tuple[bytes, SubmitDefaults, Format, int], _Template] = {}


def new_task(
    body: object,
    headers: Mapping[str, str],
    standard: SubmitDefaults,
    written_in: Format,
    *,
    rules: int = 0,
) -> NewTask:
    """The task that a submission describes, with defaults filled in.

    *rules* is the state machine version that the cluster currently uses.

    Raises:
        Problem: 422 naming each invalid field, or 413 if the data is too large.
    """
    key = _key_of(body, headers[HEADER], rules) if HEADER in headers else None
    trace = trace_context.read(headers, rules) if "traceparent" in headers else None
    new = _read(body, key, trace, standard, written_in, rules)
    if new is None:
        raise invalid([FieldError(*error) for error in SUBMISSION.read(body).errors])
    bounded(new.payload, "data")
    return new


def new_tasks(
    body: object,
    headers: Mapping[str, str],
    standard: SubmitDefaults,
    written_in: Format,
    *,
    rules: int = 0,
) -> tuple[NewTask, ...]:
    """The tasks of a batch, in order. Each task has its own idempotency key.

    Raises:
        Problem: 422 naming each invalid field with its task's index, or 413 for too much data.
    """
    batch = request_bodies.BATCH.read(body)
    if HEADER in headers:
        batch.refuse(HEADER, "cannot be used with a batch: give each task its own idempotency_key")
    batch.close()
    trace = trace_context.read(headers, rules)
    tasks: list[NewTask] = []
    errors: list[FieldError] = []
    for place, item in enumerate(batch[request_bodies.TASKS]):
        new = _read(item, None, trace, standard, written_in, rules)
        if new is None:
            for name, message in SUBMISSION.read(item).errors:
                errors.append(FieldError(f"tasks[{place}]{'.' if name else ''}{name}", message))
            if len(errors) >= ERRORS_MAX:
                break
        elif len(new.payload) > PAYLOAD_BYTES_MAX:
            raise _too_large(new.payload, f"tasks[{place}].data", PAYLOAD_BYTES_MAX)
        else:
            tasks.append(new)
    if errors:
        raise invalid(errors)
    return tuple(tasks)


def scheduled_task(
    members: Members, standard: SubmitDefaults, written_in: Format, rules: int, *, where: str
) -> NewTask:
    """Build a schedule's task from the fields in *members*. *where* is their path in the body."""
    template = _template_of(members, standard, written_in, rules)
    new = template.task(new_id(), members[DATA], None, None)
    bounded(new.payload, where + "data")
    return new


def bounded(payload: bytes, field: str, *, bytes_max: int = PAYLOAD_BYTES_MAX) -> bytes:
    """Return *payload* if it is within the size limit.

    Raises:
        Problem: 413 naming the field, its size and the limit.
    """
    if len(payload) > bytes_max:
        raise _too_large(payload, field, bytes_max)
    return payload


def type_options_of(type_: str, members: Members, standard: SubmitDefaults) -> TypeOptions:
    """Build the default options that a worker registers for tasks of one type."""
    requires = members.get(request_bodies.REQUIRES, None)
    return TypeOptions(
        type_,
        queue=members.get(request_bodies.QUEUE, None),
        priority=members.get(request_bodies.PRIORITY, None),
        max_attempts=members.get(request_bodies.MAX_ATTEMPTS, None),
        backoff=_backoff(members[request_bodies.BACKOFF], standard.backoff)
        if members.has(request_bodies.BACKOFF)
        else None,
        timeout_ms=members.get(request_bodies.TIMEOUT, None),
        ttl_ms=members.get(request_bodies.TTL, None),
        retention_ms=members.get(request_bodies.RETENTION, None),
        requires=None if requires is None else tuple(sorted(set(requires))),
        meta=members.get(request_bodies.META, None),
        limits=members.get(request_bodies.LIMITS, None),
    )


def _too_large(payload: bytes, field: str, bytes_max: int) -> Problem:
    detail = f"{field} has {len(payload):,} bytes, the limit is {bytes_max:,}"
    return Problem("too_large", detail, errors=[FieldError(field, detail)])


def _read(
    body: object,
    key: str | None,
    trace: str | None,
    standard: SubmitDefaults,
    written_in: Format,
    rules: int,
) -> NewTask | None:
    """Return the task of a submission, or None if the submission is invalid.

    If the result is None, the caller gets the list of errors by validating the body with
    `SUBMISSION`.
    """
    if not isinstance(body, dict) or "data" not in body:
        return None
    fields = body.copy()
    fields["data"] = None
    try:
        task_id = ID.check.read(fields.pop("id")) if "id" in fields else new_id()
        if "idempotency_key" in fields:
            key = IDEMPOTENCY_KEY.check.read(fields.pop("idempotency_key"))
    except Invalid:
        return None
    packed = pack(fields)
    template = _templates.get((packed, standard, written_in, rules))
    if template is None:
        members = SUBMISSION.read(fields)
        if members.errors:
            return None
        template = _template_of(members, standard, written_in, rules)
        if len(_templates) >= TEMPLATES_MAX:
            _templates.clear()
        if len(packed) <= TEMPLATE_BYTES_MAX:
            _templates[packed, standard, written_in, rules] = template
    return template.task(task_id, body["data"], key, trace)


def _template_of(
    members: Members, standard: SubmitDefaults, written_in: Format, rules: int
) -> _Template:
    is_known = rules >= OPTIONS_KEPT_FROM
    kind = Kind(
        type=members[TYPE],
        content_type=written_in.value,
        queue=members[request_bodies.QUEUE],
        priority=members[request_bodies.PRIORITY],
        policy=_policy(members, standard),
        requires=tuple(sorted(set(members[request_bodies.REQUIRES]))),
        left_out=_left_out(members) if is_known else 0,
        argument=members.get(request_bodies.ARGUMENT, None) if is_known else None,
        tenant=members.get(request_bodies.TENANT, None),
        limits=members[request_bodies.LIMITS],
        holds_key=members[request_bodies.KEY_ON_FAILURE],
    )
    extras = Extras(members[request_bodies.META], key=members.get(request_bodies.KEY, None))
    return _Template(
        kind,
        delay_ms=members[request_bodies.DELAY],
        run_at_ms=members.get(request_bodies.RUN_AT, None),
        extras=None if extras == NO_EXTRAS else extras,
        unique=members if members.has(UNIQUE) else None,
        written_in=written_in,
    )


def _left_out(members: Members) -> int:
    """Return the bit mask for `Kind.left_out`: which of the `TYPE_OPTIONS` a submission omits."""
    left_out = _ALL_LEFT_OUT
    for name in members.values:
        left_out &= _WITHOUT.get(name, -1)
    return left_out


def _policy(members: Members, standard: SubmitDefaults) -> Policy:
    return Policy(
        max_attempts=members.get(request_bodies.MAX_ATTEMPTS, standard.max_attempts),
        backoff=_backoff(members.get(request_bodies.BACKOFF, None), standard.backoff),
        timeout_ms=members.get(request_bodies.TIMEOUT, None),
        ttl_ms=members.get(request_bodies.TTL, None),
        retention_ms=members[request_bodies.RETENTION],
    )


def _backoff(members: Members | None, standard: Backoff) -> Backoff:
    if members is None:
        return standard
    return Backoff(
        members.get(request_bodies.INITIAL, standard.initial_ms),
        members.get(request_bodies.MULTIPLIER, standard.multiplier_thousandths),
        members.get(request_bodies.MAX, standard.max_ms),
        members.get(request_bodies.JITTER, standard.jitter_thousandths),
    )


def _key_of(body: object, header: str, rules: int) -> str:
    """The idempotency key in the header. If the body has a key too, both must be equal.

    Raises:
        Problem: 422 with the errors of the body and of the header.
    """
    members = SUBMISSION.read(body)
    try:
        key = _check_header(header, rules)
        if members.get(IDEMPOTENCY_KEY, key) != key:
            said = f"differs from {IDEMPOTENCY_KEY.name} in the body: send only one of them"
            members.refuse(HEADER, said)
    except Invalid as error:
        members.refuse(HEADER, error.errors[0][1])
    members.close()
    return key


def _keyed(new: NewTask, key: str, data: object) -> NewTask:
    """Add *key* and a digest of the task to *new*. The digest ignores id, sender and trace."""
    extras = new.extras or NO_EXTRAS
    type_, _content_type, *rest = kind_as_submitted(new.kind)
    described = [type_, "", *rest]
    body = [data, described, new.delay_ms, new.run_at_ms, extras.meta]
    if extras.key is not None or extras.unique is not None:
        # Add these fields only if they are set, so that other digests stay equal to those of
        # earlier versions, which lack the fields.
        body += (extras.key, extras.unique)
    return new._replace(idempotency=Idempotency(key, _digest(body)))


def _unique_of(members: Members, data: object) -> Unique:
    """Read the field `unique` of a submission. Equal tasks get the same digest."""
    among, period_ms = members[UNIQUE]
    key = members.get(UNIQUE_KEY, None)
    if key is not None:
        return Unique(_digest(key), among, period_ms, in_queue=False)
    # The digest leaves out the queue, because the default options of the task's type may still
    # change it. The state machine compares the queues itself.
    return Unique(_digest([members[TYPE], data]), among, period_ms)


def _digest(value: object) -> bytes:
    return blake2b(canonical(value).encode(), digest_size=_DIGEST_BYTES).digest()


def _check_header(value: str, rules: int) -> str:
    """Validate the `Idempotency-Key` header. HTTP itself does not limit its length or content.

    The value may be in quotes, because draft-ietf-httpapi-idempotency-key-header requires them.
    """
    if not value.isprintable():
        raise field_types.refused("must be printable UTF-8 text")
    if rules >= UNQUOTED_FROM and (quoted := _QUOTED.fullmatch(value)):
        value = re.sub(r"\\(.)", r"\1", quoted[1])
    return IDEMPOTENCY_KEY.check(value)
