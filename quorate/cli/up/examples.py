"""Makes up a task that one of a program's handlers accepts, for the `curl` of `quorate up --app`.

It calls no handler.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection, Iterable, Iterator
from enum import Enum
from inspect import Parameter
from operator import itemgetter
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from quorate.worker.handler import Handler

_TEXT = "Hello World"
_DEPTH_MAX = 5
_ID = re.compile(r"(^|_)(id|pk|uuid)$|[a-z]Id$")
# By the name of a class, so that this module need not import it.
_SAMPLES: dict[str, object] = {
    "Any": _TEXT, "object": _TEXT, "str": _TEXT, "int": 1, "float": 1.5, "bool": True,
    "Decimal": "1.5", "UUID": "00000000-0000-4000-8000-000000000001", "date": "2030-01-31",
    "datetime": "2030-01-31T09:00:00Z", "time": "09:00:00", "timedelta": 60,
    "list": [], "set": [], "frozenset": [], "Sequence": [], "dict": {}, "Mapping": {},
}  # fmt: skip


def example_task(
    handlers: Iterable[Handler[..., Any]], *, scheduled: Collection[str] = ()
) -> dict[str, Any] | None:
    """The body of a request for the handler that needs the least data, or None if none fits.

    People paste the request without reading it, so these handlers are left out:

    - those whose types are *scheduled*, because they often delete or send something;
    - those that need an id, because a made-up one names either no record or somebody's real one;
    - those that require tags, because the workers of `quorate up` have none;
    - those with an `Encrypted` parameter, because `curl` would send it in clear.

    Those with limits come last, because they usually call another service.
    """
    fitting: list[tuple[tuple[bool, int, str], object]] = []  # Pairs of a rank and the data.
    for handler in handlers:
        if handler.name not in scheduled and not handler.options.get("requires"):
            has_limits = bool(handler.options.get("limits"))
            fitting += [
                ((has_limits, _size(data), handler.name), data) for data in _data_for(handler)
            ]
    if not fitting:
        return None
    (_, _, type_), data = min(fitting, key=itemgetter(0))
    return {"type": type_, "data": data}


def _data_for(handler: Handler[..., Any]) -> Iterator[object]:
    """Yield one value that the handler accepts, or nothing. None is valid data too."""
    is_single = len(handler.parameters) == 1
    params = handler.parameters
    needed = [param.name for param in params if is_single or param.default is param.empty]
    try:
        if handler.takes_encrypted:
            return
        hints = handler.annotations
        fields = {name: _sample(hints[name].hint, _DEPTH_MAX) for name in needed}
        data = fields[needed[0]] if is_single else (fields or None)
        handler.read(handler.bind(data))
    except Exception:  # noqa: BLE001 - Annotations and validators may raise anything.
        return
    if not _has_id(fields):
        yield data


def _has_id(data: object) -> bool:
    return isinstance(data, dict) and any(
        _ID.search(name) or _has_id(value) for name, value in data.items()
    )


def _sample(hint: Any, depth: int) -> object:
    """A JSON value of this type. Raises LookupError if it is not a known one."""
    origin, arguments = get_origin(hint), get_args(hint)
    if depth == 0:
        raise LookupError(hint)
    if hint is Parameter.empty:
        return _TEXT
    # *depth* counts down. An optional field gets None, but an optional parameter gets a value.
    if origin in (Union, UnionType) and NoneType in arguments and depth < _DEPTH_MAX:
        return None
    if origin in (Union, UnionType, Annotated) or hasattr(hint, "__supertype__"):  # Or a `NewType`.
        return _sample(arguments[0] if arguments else hint.__supertype__, depth)
    if origin is Literal or (isinstance(hint, type) and issubclass(hint, Enum)):
        first = next(iter(arguments or hint))
        return first.value if isinstance(first, Enum) else first
    if origin is tuple:
        return [_sample(item, depth - 1) for item in arguments if item is not ...]
    if (fields := _required_fields(hint)) is not None:
        return {name: _sample(item, depth - 1) for name, item in fields.items()}
    return _SAMPLES[getattr(origin or hint, "__name__", "")]


def _required_fields(hint: Any) -> dict[str, Any] | None:
    """The types of the fields that a record needs, or None if *hint* is not a record's class."""
    if not isinstance(hint, type):
        return None
    if hasattr(hint, "model_fields"):  # A model of pydantic.
        items = hint.model_fields.items()
        return {info.alias or name: info.annotation for name, info in items if info.is_required()}
    if is_typeddict(hint):
        return get_type_hints(hint)
    if not dataclasses.is_dataclass(hint):
        return None
    hints = get_type_hints(hint)
    return {
        field.name: hints[field.name]
        for field in dataclasses.fields(hint)
        if field.init and field.default is field.default_factory is dataclasses.MISSING
    }


def _size(data: object) -> int:
    if isinstance(data, dict):
        return 1 + sum(map(_size, data.values()))
    return int(data is not None)
