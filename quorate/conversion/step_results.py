"""The forms in which the result of a step's function is saved, if its plain form says too little.

Since version 5 of replays, it is `{"$value": plain form, "$classes": classes}`, as `classes.py`
makes them. A result that cannot be saved is `{"$placeholder": its class's name, "$reason": text}`,
which is never encrypted.

Version 4 has `{"$value": plain form, "$types": types}`. The *types* mirror the value:

- for a single value, the name of its class;
- for a list or a dict, an object with the types of those parts that need any, by index or key;
- for a dict whose keys are not strings, a list of their class's name and that object.

In both versions, a result that its annotation converts has that form without *types* if it looks
like one of these forms, or has unset fields. `"$unset"` has the marks of `unset_fields.py`.

Workflows in flight depend on this format, so it must never change.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from numbers import Real
from types import NoneType
from typing import Any
from uuid import UUID

from quorate.conversion import classes, non_finite, unset_fields
from quorate.conversion.annotations import Misfit
from quorate.conversion.encryption.envelopes import encrypt, opened
from quorate.conversion.results import ANYTHING, ResultType, of_hint
from quorate.conversion.sizes import check_size
from quorate.conversion.values import plain

_VALUE, _TYPES, _UNSET = "$value", "$types", "$unset"
_CLASSES, _PLACEHOLDER, _REASON = "$classes", "$placeholder", "$reason"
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


class Lost(Exception):
    """A saved step has no result to give. The arguments are the name of its class, and why."""


def placeholder(result: Any, reason: str) -> dict[str, str]:
    """What to save for a *result* that cannot be saved."""
    return {_PLACEHOLDER: classes.name_of(type(result)), _REASON: reason}


def check_present(saved: Any) -> None:
    """Raise `Lost` if a result that is *saved* since version 5 is a placeholder."""
    if type(saved) is dict and _PLACEHOLDER in saved:
        raise Lost(saved[_PLACEHOLDER], saved[_REASON])


def looks_saved(form: Any) -> bool:
    """Whether a plain *form* would be mistaken for one of these."""
    return type(form) is dict and (_TYPES in form or _CLASSES in form or _PLACEHOLDER in form)


def escaped(form: Any) -> Any:
    """A plain *form* that is not mistaken for one of these."""
    return {_VALUE: form, _TYPES: {}} if looks_saved(form) else form


def with_classes(result: Any, *, by_fields: bool) -> dict[str, Any]:
    """The form that brings *result* back without an annotation. Raises `Unsavable`."""
    check_size(result)
    form, names = classes.taken_apart(result, by_fields=by_fields)
    marks = unset_fields.marks_of(result)
    return {_VALUE: form, _CLASSES: names} | ({_UNSET: marks} if marks else {})


def has_classes(saved: Any) -> bool:
    """Whether `with_classes` has made a result that is *saved* since version 5."""
    return type(saved) is dict and _CLASSES in saved


def of_classes(saved: dict[str, Any], returns: ResultType) -> Any:
    """Undo `with_classes`. Raises `Misfit` if a class is missing, or has changed too much."""
    value = classes.put_together(saved[_VALUE], saved[_CLASSES], returns.classes)
    unset_fields.unset(value, saved.get(_UNSET))
    return value


def with_types(result: Any, returns: ResultType) -> dict[str, Any] | None:
    """The form in which to save *result*, or None if its plain form says enough.

    A result without a plain form is saved as its class alone, because the step has had its effect.

    Raises:
        ValueError, OverflowError: a part of *result* exceeds a limit.
    """
    is_alike = isinstance(result, dict) and _TYPES in result
    if type(result) in _UNCHANGED or not (returns.is_loose or is_alike):
        return None
    check_size(result)
    try:
        form = plain(result)  # It comes first, because it refuses a value that contains itself.
    except TypeError:
        if not returns.is_loose:
            raise
        return {_TYPES: _name(type(result))}
    types = _types_of(result, form) if returns.is_loose else None
    if types is None and not is_alike:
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
    return saved.get(_VALUE) if _has_types(saved) or has_classes(saved) else saved


def for_caller(saved: Any, returns: ResultType) -> Any:
    """Convert a *saved* result for a program that may lack its classes. Raises `Lost` too."""
    check_present(saved)
    clear = opened(saved)
    if returns is ANYTHING:
        return without_types(clear)
    if has_classes(clear):
        with suppress(Misfit):
            if returns.shape.holds(value := of_classes(clear, returns)):
                return value
    read = (
        returns.read
        if clear is saved
        else partial(returns.annotation.privately, returns.read_clear)
    )
    value = read(without_types(clear))
    if without_types(clear) is not clear:
        unset_fields.unset(value, clear.get(_UNSET))
    return value


def restored(saved: Any, returns: ResultType, read: Callable[[Any], Any]) -> Any:
    """Convert a *saved* result, whose plain form *read* converts. Raises `Lost` too."""
    if not _has_types(saved):
        return read(saved)
    if _VALUE not in saved and returns.annotation.hint is not NoneType:
        raise Lost(saved[_TYPES], "it has no form in JSON")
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
            raise Lost("", f"only a `def` with a return annotation brings back the type {types}")
        return _READERS[types](form)
    if type(types) is list:
        name, parts = types
        return {_of_types(key, name): item for key, item in _of_types(form, parts).items()}
    copy = form.copy()
    for key, inner in types.items():
        place = int(key) if type(form) is list else key
        copy[place] = _of_types(form[place], inner)
    return copy
