"""Keeps content from the role `monitor`: in responses, in searches and in metrics.

Content is user data, such as arguments, results and error messages. A response is rebuilt from its
type. A value is copied only if its type declares a number, a boolean, a fixed word, an id or a
time, or if `harmless.py` lists its field. A monitor that has the role `read` in some queues gets
the records of those queues unredacted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NotRequired,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from prometheus_client.core import Metric

from quorate.cluster.state_machine.queue_patterns import matches
from quorate.gateway.access import harmless
from quorate.gateway.access.permits import current_caller, renewed_caller
from quorate.gateway.access.roles import READ, Role
from quorate.gateway.access.shared_settings import DEFAULT_SHARED, SharedSettings
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import dotted
from quorate.protocol.types.values import Id, Time
from quorate.protocol.validation.fields import Shape

Redactor = Callable[[Any], Any]

_FORMATS = (get_args(Id)[1], get_args(Time)[1])  # The annotations that mark ids and times.


def hides_content() -> bool:
    """Whether the request that is being answered must get no content.

    Raises:
        Problem: as `Permit.renew`.
    """
    caller = renewed_caller()
    return caller is not None and not caller.sees_content


def check_parameters(shape: Shape, query: Iterable[str], shared: SharedSettings) -> None:
    """Refuse a search for content, because its matches would confirm a guess.

    Raises:
        Problem: 403.
    """
    if name := searched_content(shape, query, shared):
        detail = f"the role monitor cannot search by {name[:64]!r}: that needs the role read"
        if shared.monitor_meta:
            detail += f"; it can search by meta.{', meta.'.join(shared.monitor_meta)}"
        raise Problem("forbidden", detail, extra_fields={"roles": ["read"]})


def searched_content(shape: Shape, query: Iterable[str], shared: SharedSettings) -> str | None:
    """The first parameter that the role `monitor` may not use."""
    refused = {field.name for field in shape.fields} - harmless.PARAMETERS
    listed = [f"meta.{name}" for name in shared.monitor_meta]
    for name in map(dotted, query):
        if name.partition(".")[0] in refused and name not in listed:
            return name
    return None


def readable_queues() -> tuple[str, ...]:
    """The patterns of the queues whose content the caller gets even if `hides_content()`."""
    caller = current_caller()
    if caller is None or caller.sees_content or Role.READ not in caller.roles:
        return ()
    return caller.acting_as(READ).queues or ()


def has_several_grants() -> bool:
    """Whether the caller needs to know the queues of a record, to tell what it may do with it."""
    caller = current_caller()
    return caller is not None and bool(caller.grants)


def has_harmless_labels(family: Metric) -> bool:
    """Whether the role `monitor` may see this metric."""
    return all(harmless.LABELS.issuperset(sample.labels) for sample in family.samples)


@lru_cache(maxsize=16_384)
def redactor(
    type_: Any, shared: SharedSettings = DEFAULT_SHARED, readable: tuple[str, ...] = ()
) -> Redactor:
    """The function that copies a value of this type with only the content of *readable* queues."""
    origin, arguments = get_origin(type_), get_args(type_)
    if type_ in (int, float, bool) or origin is Literal:
        return _keep
    if origin in (Annotated, NotRequired):
        is_id_or_time = any(argument in _FORMATS for argument in arguments)
        return _keep if is_id_or_time else redactor(arguments[0], shared, readable)
    if origin in (Union, UnionType):
        options = [option for option in arguments if option is not NoneType]
        return _union_redactor({redactor(option, shared, readable) for option in options})
    if origin in (list, Sequence):
        redact = redactor(arguments[0], shared, readable)
        return _keep if redact is _keep else lambda items: [redact(item) for item in items]
    if origin in (dict, Mapping):
        return lambda _mapping: {}  # Its keys are texts too.
    return _record_redactor(type_, shared, readable) if is_typeddict(type_) else _hide


def _union_redactor(choices: set[Redactor]) -> Redactor:
    """None stays. If the other options need different redactors, the value is hidden."""
    only = choices.pop() if len(choices) == 1 else _hide
    return _keep if only is _keep else lambda value: None if value is None else only(value)


def _record_redactor(type_: type, shared: SharedSettings, readable: tuple[str, ...]) -> Redactor:
    stand_ins = harmless.STAND_INS.get(type_)
    listed = harmless.FIELDS.get(type_, ())
    if readable:
        listed += harmless.FOR_READERS.get(type_, ())
    add_listed = harmless.ADDITIONS.get(type_)
    fields = {
        name: _keep if name in listed else redactor(hint, shared, readable)
        for name, hint in get_type_hints(type_, include_extras=True).items()
    }

    def redact(record: Mapping[str, object]) -> dict[str, object]:
        copy = {name: fields[name](value) for name, value in record.items() if name in fields}
        if stand_ins is not None:
            copy |= stand_ins(record)
        if add_listed is not None:
            add_listed(copy, record, shared)
        return copy

    if readable and type_ in harmless.QUEUE_RECORDS:
        return lambda record: record if _is_within(record, readable) else redact(record)
    return redact


def _is_within(record: Mapping[str, Any], patterns: tuple[str, ...]) -> bool:
    """Whether all queues of the record match. A record that names none stays redacted."""
    queues = record.get("queues") or [record.get("queue")]
    return all(queue is not None and matches(patterns, queue) for queue in queues)


def _keep(value: object) -> object:
    return value


def _hide(value: object) -> str | None:
    return None if value is None else harmless.HIDDEN
