"""Decides whether a submission repeats the earlier task that has its id or its idempotency key.

A deployment may change the options that a declaration or a middleware adds to a submission. Clients
mark them as *implicit*, and a marked submission is compared without them. It is also compared
without the implicit options of the earlier task, unless it sets them itself.
"""

from __future__ import annotations

from typing import Any, Final

from quorate.base.values import payloads
from quorate.base.values.new_task import (
    EXTRAS_COMPARED_FROM,
    LEFT_OUT_BITS,
    NO_EXTRAS,
    Extras,
    Idempotency,
    NewTask,
    TaskSpec,
    replaceable_values,
    spec_as_submitted,
    with_origin_tenant,
)
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State


def conflict(new: NewTask, known: Task | NewTask, visible: Patterns) -> Refused | None:
    """Return a refusal unless *new* repeats *known*, an earlier task with the same id."""
    if not matches(visible, known.spec.queue):
        return Refused(Refusal.ID_CONFLICT, f"the id {new.id} is in use: use another id")
    if _is_same(new, known):
        return None
    field = _difference(new, known)
    if field is None and new.spec.implicit is not None:
        return None
    detail = f"task {new.id} is known with {_another_body(field)}: use another id"
    return Refused(Refusal.ID_CONFLICT, detail, ("id_conflict", new.id))


def key_conflict(state: State, new: NewTask, key: Idempotency, visible: Patterns) -> Refused | None:
    """Return a refusal for a known *key* with other digests, unless *new* repeats the key's task.

    The fields are compared too, because a digest does not tell what differs, and because an
    unmarked submission has no second digest without its implicit options.
    """
    remembered = idempotency_keys.find_key(state, key, visible)
    known = None if remembered is None else lookups.known_task(state, remembered.task_id)
    field = None
    if known is not None and matches(visible, known.spec.queue) and not _may_join(new, known):
        field = _difference(new, known)
        if field is None and new.spec.implicit is not None:
            return None
    detail = f"the idempotency key {key.key!r} stands for {_another_body(field)}: use another key"
    return Refused(Refusal.IDEMPOTENCY_CONFLICT, detail, ("key_conflict", key.key))


def _another_body(field: str | None) -> str:
    return "another body" if field is None else f"another body, in which `{field}` differs"


def _may_join(new: NewTask, known: Task) -> bool:
    """Whether the task of a key may have come from another submission, with another body."""
    extras, other = new.extras or NO_EXTRAS, known.extras or NO_EXTRAS
    return (extras.unique or extras.debounce or other.unique or other.debounce) is not None


def _difference(new: NewTask, known: Task | NewTask) -> str | None:
    """The first field that counts, and in which *new* differs from *known*."""
    if isinstance(known, Task):
        spec, now_ms, run_at_ms = known.spec.plain, known.created.wall_ms, known.run_at_ms
    else:
        # Neither task exists yet, so both delays count from the same arbitrary time.
        spec, now_ms, run_at_ms = known.spec, 0, _run_at_ms(known, 0)
    earlier = _fields(spec, known.extras or NO_EXTRAS, run_at_ms)
    submitted = _fields(new.spec, new.extras or NO_EXTRAS, _run_at_ms(new, now_ms))
    ignored = _ignored(new, submitted, spec)
    for name in earlier | submitted:
        if earlier.get(name) != submitted.get(name) and name not in ignored:
            is_delay = name == "run_at" and new.delay_ms > 0
            return "delay" if is_delay else name.partition(".")[0]
    return None if payloads.is_same(known.payload, new.payload) else "data"


def _ignored(new: NewTask, submitted: dict[str, Any], earlier: TaskSpec) -> list[str]:
    """The implicit options of *new*, and those of the *earlier* task that *new* leaves out."""
    if new.spec.implicit is None:
        return []
    omitted = [
        name
        for name in earlier.implicit or ()
        if submitted.get(name) == _UNSET.get(name) or new.spec.left_out & LEFT_OUT_BITS.get(name, 0)
    ]
    return [name for name in (*new.spec.implicit, *omitted) if name not in _ALWAYS_COMPARED]


def _fields(spec: TaskSpec, extras: Extras, run_at_ms: int | None) -> dict[str, Any]:
    """The values of `_body`, by their names in a request. A `delay` is part of `run_at`."""
    queue, priority, policy, requires, limits, *newer = spec.submitted or replaceable_values(spec)
    later = _UNSET_LATER | dict(zip(_LATER, newer, strict=False))
    fields: dict[str, Any] = {
        "type": spec.type,
        "queue": queue,
        "tenant": spec.tenant,
        "key": extras.key,
        "priority": priority,
        "requires": requires,
        "limits": limits,
        "notify": later.pop("notify"),
        "key_on_failure": spec.holds_key,
        "run_at": run_at_ms,
        "depends_on": extras.depends_on,
        "on_dependency": extras.runs_anyway,
        "parent": (extras.parent, extras.step, extras.forwards_output, extras.debounce),
        "data": (spec.content_type, later.pop("is_large")),
    }
    # A newer option is stored under its own name.
    fields.update(later)
    fields.update(zip(Extras._fields[_NEWER_EXTRAS:], extras[_NEWER_EXTRAS:], strict=True))
    fields.update(zip(_OF_POLICY, policy, strict=True))
    # Each metadata key can be implicit by itself. `_difference` reports them all as `meta`.
    fields.update({f"meta.{name}": text for name, text in extras.meta})
    return fields


def _is_same(new: NewTask, known: Task | NewTask) -> bool:
    """Whether *new* has the same body as *known*, an earlier task with the same id."""
    if isinstance(known, Task):
        is_alike = _body_of(known) == _body(new, created_at_ms=known.created.wall_ms)
    else:
        is_alike = _body(known) == _body(new)
    return is_alike and payloads.is_same(known.payload, new.payload)


def _body(new: NewTask, *, created_at_ms: int = 0) -> tuple[object, ...]:
    """What must be equal in a repeated submission, besides the payload. All else may differ."""
    spec = spec_as_submitted(new.spec)
    return spec, _run_at_ms(new, created_at_ms), _compared(new.extras or NO_EXTRAS)


def _body_of(task: Task) -> tuple[object, ...]:
    spec = spec_as_submitted(task.spec.plain)
    return spec, task.run_at_ms, _compared(task.extras or NO_EXTRAS)


def _compared(extras: Extras) -> tuple[object, ...]:
    return extras.meta, extras.key, with_origin_tenant(extras, None)[EXTRAS_COMPARED_FROM:]


def _run_at_ms(new: NewTask, now_ms: int) -> int | None:
    if new.run_at_ms is not None:
        return new.run_at_ms
    return now_ms + new.delay_ms if new.delay_ms > 0 else None


# These come last, because `_UNSET` calls `_fields`.
_ALWAYS_COMPARED: Final = ("type", "queue", "tenant", "key", "parent", "data")
_OF_POLICY: Final = ("max_attempts", "backoff", "timeout", "ttl", "retention")
_NEWER_EXTRAS: Final[int] = Extras._fields.index("debounce") + 1
# The fields at the end of `replaceable_values`, which omits them if they are not set.
_LATER: Final[tuple[str, ...]] = TaskSpec._fields[TaskSpec._fields.index("notify") :]
_UNSET_LATER: Final[dict[str, Any]] = {name: getattr(TaskSpec("", ""), name) for name in _LATER}
_UNSET: Final = _fields(TaskSpec("", ""), NO_EXTRAS, None)
