"""Saves the classes in a step's result beside it, if no annotation would bring them back.

Such a result is saved as `{"$value": plain form, "$types": types}`. The *types* mirror the value:

- for a single value, the name of its class;
- for a list or a dict, an object with the types of those parts that need any, by index or key;
- for a dict whose keys are not strings, a list of their class's name and that object.

A result with an annotation has that form if its models have unset fields. It then has no *types*,
and `"$unset"` has the marks of `unset_fields.py`.

Workflows in flight depend on this format, so it must never change.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from numbers import Real
from types import NoneType
from typing import Any
from uuid import UUID

from quorate.conversion import non_finite, unset_fields
from quorate.conversion.annotations import Misfit
from quorate.conversion.encryption.envelopes import encrypt
from quorate.conversion.results import ResultType, of_hint
from quorate.conversion.sizes import check_size
from quorate.conversion.values import plain

_VALUE, _TYPES, _UNSET = "$value", "$types", "$unset"
_UNCHANGED = frozenset({NoneType, bool, int, str, bytes})
_KEPT = (Decimal, UUID, datetime, date, time, timedelta)  # A datetime is a date too.
_READERS: dict[str, Callable[[Any], Any]] = {
    "Decimal": Decimal,
    "UUID": UUID,
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "time": time.fromisoformat,
    "timedelta": lambda text: of_hint(timedelta).read(text),
    "float": float,  # For NaN and the infinities, and for keys.
    "int": int,  # For keys, like the next.
    "bool": "true".__eq__,
}


def with_types(result: Any, returns: ResultType) -> dict[str, Any] | None:
    """The form in which to save *result*, or None if its plain form says enough.

    A result without a plain form is saved as its class alone, because the step has had its effect.

    Raises:
        ValueError, OverflowError: a part of *result* exceeds a limit.
    """
    looks_saved = isinstance(result, dict) and _TYPES in result
    if type(result) in _UNCHANGED or not (returns.is_loose or looks_saved):
        return None
    check_size(result)
    try:
        form = plain(result)  # It comes first, because it refuses a value that contains itself.
    except TypeError:
        if not returns.is_loose:
            raise
        return {_TYPES: _name(type(result))}
    types = _types_of(result, form) if returns.is_loose else None
    if types is None and not looks_saved:
        return None
    return {_VALUE: non_finite.as_text(form), _TYPES: types or {}}


def with_unset(form: Any, result: Any, returns: ResultType) -> dict[str, Any] | None:
    """What to save in place of the plain *form* of *result*, or None if no field is unset."""
    if not (marks := returns.annotation.unset_marks(result)):
        return None
    is_secret = returns.annotation.is_encrypted
    return {_VALUE: form, _TYPES: {}, _UNSET: encrypt(marks) if is_secret else marks}


def without_types(saved: Any) -> Any:
    """The plain form of a *saved* result."""
    return saved.get(_VALUE) if _has_types(saved) else saved


def restored(saved: Any, returns: ResultType, read: Callable[[Any], Any]) -> Any:
    """Convert a *saved* result, whose plain form *read* converts. Errors quote no value."""
    if not _has_types(saved):
        return read(saved)
    if _VALUE not in saved and returns.annotation.hint is not NoneType:
        raise Misfit(
            f"lacks its value, because this {saved[_TYPES]} had no form in JSON. The step has"
            " completed: to go on without its result, give it a `def` that is annotated `-> None`."
            " For new workflows, let the step return an id"
        )
    value = read(saved.get(_VALUE))
    if _UNSET in saved:
        unset_fields.unset(value, saved[_UNSET])
        return value
    return _of_types(value, saved[_TYPES]) if returns.is_loose else value


def _has_types(saved: Any) -> bool:
    return type(saved) is dict and _TYPES in saved


def _types_of(value: Any, form: Any) -> Any:
    """The types of *value*, or None. Its plain *form* has its parts in the same order."""
    if isinstance(value, list | tuple):
        return _of_parts(map(str, range(len(form))), value, form)
    if isinstance(value, dict):
        parts = _of_parts(form, (item for _, item in value.items()), form.values())
        keys = {"str" if isinstance(key, str) else _name(type(key)) for key in value}
        return parts if keys <= {"str"} else [" | ".join(sorted(keys)), parts or {}]
    if isinstance(value, str | bytes):
        return None
    is_number = isinstance(value, int | float) or hasattr(value, "dtype")  # As numpy's have.
    if is_number and isinstance(form, Real) and not isinstance(value, Enum):
        return None if math.isfinite(form) else "float"
    return _name(type(value))


def _of_parts(keys: Iterable[str], values: Iterable[Any], forms: Iterable[Any]) -> Any:
    found = (
        (key, _types_of(value, form))
        for key, value, form in zip(keys, values, forms, strict=True)
        if type(value) not in _UNCHANGED
    )
    return {key: types for key, types in found if types is not None} or None


def _name(kind: type) -> str:
    """A subclass of a kept class counts as that class, as it does for an annotation."""
    base = next((base for base in _KEPT if issubclass(kind, base)), kind)
    if base in _KEPT or base.__module__ == "builtins":
        return base.__name__
    return f"{base.__module__}.{base.__qualname__}"


def _of_types(form: Any, types: Any) -> Any:
    if type(types) is str:
        if types not in _READERS:
            raise Misfit(
                f"needs an annotation to bring back the type {types}. The step has completed: give"
                " it a `def` with that return annotation, or with None if you need no result"
            )
        return _READERS[types](form)
    if type(types) is list:
        name, parts = types
        return {_of_types(key, name): item for key, item in _of_types(form, parts).items()}
    copy = form.copy()
    for key, inner in types.items():
        place = int(key) if type(form) is list else key
        copy[place] = _of_types(form[place], inner)
    return copy
