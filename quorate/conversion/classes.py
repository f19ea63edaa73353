"""Takes a value apart into a plain form and the names of its classes, and puts it together again.

It imports no module that a name mentions, except those of `_LAZY_PACKAGES`, and runs no validator
or `__post_init__`.

The *classes* mirror the form. They are null for a plain value. A list or a dict has an object with
those of its parts, by index or key, or under `*` if all items of a list have the same. Any other
value has a list of its class's name and the classes of its content. Workflows in flight depend on
this format, so it must never change.

Since version 6 of replays, values are taken apart *by fields*: a model is only its fields, a zone
that is no `ZoneInfo` is only its offset, and an object of Stripe is only its data. Among the
classes of a model's content, `$private` then lists the private attributes that are left out.
"""

from __future__ import annotations

import dataclasses
import importlib
import math
import sys
from collections import defaultdict, deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import cached_property
from pathlib import Path, PurePath
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

from quorate.conversion import model_parts
from quorate.conversion.annotations import Misfit
from quorate.conversion.shapes.base import SCALARS, is_equal
from quorate.conversion.shapes.members import is_model
from quorate.conversion.sorted_sets import SortedFrozenSet, SortedSet
from quorate.conversion.values import is_of_numpy, simplified
from quorate.protocol.wire.encoding import INTEGER_MAX, INTEGER_MIN

_COLLECTIONS = (list, tuple, set, frozenset, deque)
_FACTORIES = {f"defaultdict[{kind.__name__}]": kind for kind in (int, float, str, list, set, dict)}
_SHORT = (int, float, list, tuple, dict, bytearray, Decimal, UUID, datetime, date, time, timedelta)
_BY_NAME: dict[str, type] = {kind.__name__: kind for kind in (*_SHORT, Path)}
_BY_NAME |= {"set": SortedSet, "frozenset": SortedFrozenSet}
_NAMES = {kind: name for name, kind in _BY_NAME.items()} | {type(Path()): "Path"}
_PRIVATE = "$private"
# These import the class of an answer only with a request, which a replay skips.
_LAZY_PACKAGES = ("openai.", "stripe.")
# An object with this key raises before any request, as one that Stripe itself has unpickled.
_NO_STRIPE_KEY = "API_KEY_SERIALIZATION_CONSTANT"


class Unsavable(Exception):
    """A value would not come back as what it is. The message quotes no value."""


def name_of(kind: type) -> str:
    """The name that `find` takes, such as `shop.bank:Receipt`."""
    kind = _origin_of(kind)
    return _NAMES.get(kind) or f"{kind.__module__}:{kind.__qualname__}"


def find(name: str) -> type | None:
    """The class of this name, if its module is imported."""
    module, _, path = name.partition(":")
    if module.startswith(_LAZY_PACKAGES) and "__" not in module:
        with suppress(ImportError):
            importlib.import_module(module)
    found: Any = sys.modules.get(module)
    for part in path.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return _BY_NAME.get(name) or (found if isinstance(found, type) else None)


def taken_apart(value: Any, *, by_fields: bool) -> tuple[Any, Any]:
    """The plain form of *value*, and its classes. Raises `Unsavable` if a part has no form."""
    value = _without_numpy(value)
    kind = type(value)
    if kind is list:
        parts = [taken_apart(item, by_fields=by_fields) for item in value]
        classes = {str(at): inner for at, (_, inner) in enumerate(parts) if inner}
        is_uniform = len(classes) > 1 and all(inner == parts[0][1] for _, inner in parts)
        return [form for form, _ in parts], {"*": parts[0][1]} if is_uniform else classes or None
    if kind is dict and all(type(key) is str for key in value):
        entries = {key: taken_apart(item, by_fields=by_fields) for key, item in value.items()}
        classes = {key: inner for key, (_, inner) in entries.items() if inner}
        return {key: form for key, (form, _) in entries.items()}, classes or None
    is_huge = kind is int and not INTEGER_MIN <= value <= INTEGER_MAX
    if is_huge or (kind is float and not math.isfinite(value)):
        return str(value), [kind.__name__, None]
    if kind in SCALARS:
        return value, None
    content = _fields_of(value) if by_fields else _content_of(value)
    form, inner = taken_apart(content, by_fields=by_fields)
    if by_fields and model_parts.is_data(kind):
        inner = (inner or {}) | {_PRIVATE: model_parts.private_and_set(value)}
    is_default = kind is defaultdict and value.default_factory in _FACTORIES.values()
    name = f"defaultdict[{value.default_factory.__name__}]" if is_default else name_of(kind)
    return form, [name, inner]


def put_together(form: Any, classes: Any, known: Mapping[str, type]) -> Any:
    """Undo `taken_apart`, with the *known* classes first. Raises `Misfit`, and quotes no value."""
    if classes is None:
        return form
    if type(classes) is dict:
        if type(form) is dict:
            return {key: put_together(item, classes.get(key), known) for key, item in form.items()}
        each = classes.get("*")
        return [put_together(it, classes.get(str(at), each), known) for at, it in enumerate(form)]
    name, inner = classes
    content = put_together(form, inner, known)
    if name in _FACTORIES:
        return defaultdict(_FACTORIES[name], content)
    module, _, path = name.partition(":")
    kind: Any = _BY_NAME.get(name) or known.get(name) or find(name)
    if kind is None:
        advice = f"add `import {module}` to the handler's module"
        advice = f"define it at the top of {module}" if module in sys.modules else advice
        raise Misfit(f"needs the class {path}, which this worker has not found: {advice}")
    try:
        if is_model(kind) and _PRIVATE in (inner or ()):
            value = model_parts.made_of(kind, content, without=inner[_PRIVATE])
            return _complete(value, kind.model_fields)
        return _made_of(kind, content)
    except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
        why = error if isinstance(error, Unsavable) else f"it raises {type(error).__name__}"
        raise Misfit(f"does not fit the class {path or name}: {why}") from None


def differs(sent: Any, arrived: Any, *, converts: bool = False, by_fields: bool = False) -> bool:
    """Whether a part of *sent* has another class, zone or value in *arrived*.

    If an annotation *converts* it, only the loss of a subclass or a zone counts. But the fields
    of a model were converted before.
    """
    sent = _without_numpy(sent)
    kind = type(sent)
    if kind is not type(arrived) and _origin_of(kind) is not _origin_of(type(arrived)):
        return not converts or isinstance(sent, type(arrived))
    if kind in SCALARS:
        return not (converts or is_equal(sent, arrived))
    if by_fields:
        sent = _with_offset(sent)
        if model_parts.is_data(kind):
            return differs(model_parts.public(sent), model_parts.public(arrived), by_fields=True)
    if _traits_of(sent) != _traits_of(arrived):
        return True
    converts = converts and not is_model(kind)
    if converts and isinstance(sent, dict):  # A `TypedDict` reorders keys, and drops others.
        others = {key: (key, item) for key, item in arrived.items()}
        entries = (entry for entry in sent.items() if entry[0] in others)
        return any(differs(entry, others[entry[0]], converts=True) for entry in entries)
    before, after = _parts_of(sent), _parts_of(arrived)
    if before is None or len(before) != len(after):
        return not (converts or (before is None and is_equal(sent, arrived)))
    pairs = zip(before, after, strict=True)
    return any(differs(one, other, converts=converts, by_fields=by_fields) for one, other in pairs)


def _origin_of(kind: Any) -> Any:
    """The model `Page[int]` counts as `Page`, and a `set` as a sorted one."""
    origin = getattr(kind, "__pydantic_generic_metadata__", {}).get("origin")
    return origin or {set: SortedSet, frozenset: SortedFrozenSet}.get(kind, kind)


def _without_numpy(value: Any) -> Any:
    """A single number of numpy counts as that of Python."""
    return simplified(value) if is_of_numpy(type(value)) and not value.shape else value


def _with_offset(value: Any) -> Any:
    """A time whose zone has no name that could be saved gets the zone's present offset."""
    if not isinstance(value, datetime | time) or isinstance(value.tzinfo, ZoneInfo):
        return value
    offset = value.utcoffset()
    return value if offset is None else value.replace(tzinfo=timezone(offset))


def _is_of_stripe(kind: type) -> bool:
    return kind.__module__.startswith("stripe.") and hasattr(kind, "construct_from")


def _fields_of(value: Any) -> Any:
    """The content of *value* by fields."""
    if _is_of_stripe(type(value)):  # It also has the client, and so the API key.
        return value.to_dict()
    content = _content_of(value)
    for name in model_parts.excluded(value):
        content.pop(name, None)
    return content


def _content_of(value: Any) -> Any:
    kind: Any = type(value)
    if isinstance(value, Enum):
        return value.value
    if is_model(kind):  # What a model excludes or keeps private must not be stored.
        names = [name for name, field in kind.model_fields.items() if not field.exclude]
        return {name: vars(value)[name] for name in names} | (value.__pydantic_extra__ or {})
    if dataclasses.is_dataclass(kind):
        return _attributes_of(value)
    if isinstance(value, dict):
        has_text_keys = all(type(key) is str for key in value)
        return dict(value) if has_text_keys else [[key, item] for key, item in value.items()]
    if isinstance(value, _COLLECTIONS):
        return list(SortedFrozenSet(value) if isinstance(value, set | frozenset) else value)
    if isinstance(value, date | time):  # With the zone as in RFC 9557.
        zone = getattr(value, "tzinfo", None)
        return value.isoformat() + (f"[{zone.key}]" if isinstance(zone, ZoneInfo) else "")
    if isinstance(value, Decimal | UUID | PurePath):
        return value.as_posix() if isinstance(value, PurePath) else str(value)
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int | float | bytes | bytearray):
        base: Any = next((base for base in (int, float) if isinstance(value, base)), bytes)
        return base(value)
    from quorate.conversion.pydantic_types import dump_by_class  # noqa: PLC0415 - It is slow.

    try:
        return dump_by_class(value)
    except ValueError:
        raise Unsavable(f"{kind.__qualname__} has no form in JSON") from None


def _made_of(kind: Any, content: Any) -> Any:
    if issubclass(kind, Enum):
        return kind(content)
    if _is_of_stripe(kind):
        return kind.construct_from(content, _NO_STRIPE_KEY)
    if is_model(kind) or dataclasses.is_dataclass(kind):
        return _record_of(kind, content)
    if issubclass(kind, date | time):
        text, _, zone = content.removesuffix("]").partition("[")
        fixed = kind.fromisoformat(text)
        if not zone:
            return fixed
        first = fixed.replace(tzinfo=ZoneInfo(zone))  # The clocks may show this time twice.
        return first if first.utcoffset() == fixed.utcoffset() else first.replace(fold=1)
    if issubclass(kind, (Decimal, UUID, PurePath, bytearray, dict, *_COLLECTIONS, *SCALARS)):
        if hasattr(kind, "_fields"):
            return kind(*content)
        return kind(dict(content) if issubclass(kind, dict) else content)
    from quorate.conversion.pydantic_types import read_by_class  # noqa: PLC0415 - It is slow.

    return read_by_class(kind, content)


def _record_of(kind: Any, content: dict[str, Any]) -> Any:
    """A field that the class has gained since gets its default."""
    if is_model(kind):
        value, names = kind.model_construct(_fields_set=set(content), **content), kind.model_fields
    else:
        value, names = object.__new__(kind), [field.name for field in dataclasses.fields(kind)]
        for field in dataclasses.fields(kind):
            if field.name not in content and callable(field.default_factory):
                content[field.name] = field.default_factory()
            elif field.default is not dataclasses.MISSING:
                content.setdefault(field.name, field.default)
        for name in content if hasattr(value, "__dict__") else content.keys() & names:
            object.__setattr__(value, name, content[name])  # The class may be frozen.
    return _complete(value, names)


def _complete(value: Any, names: Iterable[str]) -> Any:
    attributes = _attributes_of(value)
    if missing := [name for name in names if name not in attributes]:
        raise Unsavable(f"its field {missing[0]} was not saved, and has no default")
    return value


def _attributes_of(value: Any) -> dict[str, Any]:
    """The fields and other attributes, without those that Python or the class can make again."""
    kind = type(value)
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    found = {it.name: getattr(value, it.name) for it in fields if hasattr(value, it.name)}
    return found | {
        name: item
        for name, item in getattr(value, "__dict__", {}).items()
        if not (name.startswith("__") or isinstance(getattr(kind, name, None), cached_property))
    }


def _traits_of(value: Any) -> Any:
    """What `==` ignores, but affects how a value acts."""
    if not isinstance(value, datetime | time) or (zone := value.tzinfo) is None:
        return getattr(value, "default_factory" if isinstance(value, dict) else "maxlen", None)
    return zone.key if isinstance(zone, ZoneInfo) else zone.utcoffset(None)


def _parts_of(value: Any) -> Any:
    """The parts to compare one by one, or None if `==` must decide."""
    kind = type(value)
    if kind is list or isinstance(value, Enum):
        return value if kind is list else None
    if is_model(kind):
        fields = _attributes_of(value) | (value.__pydantic_private__ or {})
        return [part for _, part in sorted((fields | (value.__pydantic_extra__ or {})).items())]
    if dataclasses.is_dataclass(kind):
        return [part for _, part in sorted(_attributes_of(value).items())]
    if isinstance(value, dict):
        return [*value, *value.values(), *_attributes_of(value).values()]
    if isinstance(value, (*_COLLECTIONS, *SCALARS)):
        content = _content_of(value)
        return [*(content if type(content) is list else [content]), *_attributes_of(value).values()]
    return None
