"""Converts the results of steps, and the data of signals, to their annotated types.

It is stricter than a lenient `Annotation`, which lets any value pass for one of JSON's types: a
signal with `{"approved": false}` must not pass as a `bool`, because the dict would count as true.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from functools import cached_property, lru_cache, partial
from types import FunctionType, MethodType, NoneType, UnionType
from typing import Any, Union, get_args, get_origin

from quorate.base.errors import EncryptionError
from quorate.conversion.annotations import (
    Annotation,
    Misfit,
    annotations_of,
    short_repr,
    signature_of,
)
from quorate.conversion.classes import name_of
from quorate.conversion.encryption.envelopes import is_envelope
from quorate.conversion.shapes.base import Shape
from quorate.conversion.shapes.making import shape_of

_CACHED_MAX = 4_096
_SCALARS = (bool, int, float, str, NoneType)


class ResultType:
    """An annotated type. Unless it *is_exact*, the items of JSON's containers are not checked."""

    def __init__(self, annotation: Annotation, *, is_exact: bool = False) -> None:
        self.annotation = annotation
        self._hint = annotation.hint
        self._is_exact = is_exact
        is_untyped = self._hint in (Any, inspect.Parameter.empty)
        # Whether it names no types but containers, as `list[dict]` does.
        self.is_loose = _is_loose(self._hint) and not annotation.is_encrypted
        self.is_none = self._hint is NoneType and not is_exact
        self._is_open = is_untyped or self.is_none  # All fit.
        self._fitting: set[type] = set()  # The classes whose values have passed the check.

    @cached_property
    def has_sets(self) -> bool:
        return self.annotation.has_sets

    @cached_property
    def shape(self) -> Shape:
        """The structure of the type, which says nothing if the type is not known."""
        return shape_of(self._hint if self.annotation.is_known else Any)

    @cached_property
    def classes(self) -> dict[str, type]:
        """The classes in the type, by name. They need not be at the top of a module."""
        kinds = (getattr(part, "kind", part.hint) for part in self.shape.walk())
        return {name_of(kind): kind for kind in kinds if isinstance(kind, type)}

    def read(self, value: Any) -> Any:
        """Convert a plain value. Raises `Misfit` if it does not fit, or `EncryptionError`."""
        annotation = self.annotation
        if annotation.is_encrypted:
            return annotation.privately(self.read_clear, annotation.decrypted(value))
        if self._is_open:
            return value
        if type(value) is dict and is_envelope(value):
            raise EncryptionError(f"the value is encrypted, but {annotation!r} is not Encrypted")
        return self.read_clear(value)

    def read_clear(self, value: Any) -> Any:
        """Like `read`, for a value that is not encrypted."""
        if self._is_open or type(value) is self._hint:
            return value
        converted = self.annotation.read_clear(value)
        if type(converted) not in self._fitting:
            if not self._fits(converted, self._hint):
                raise Misfit(f"must be {self.annotation!r}, not {short_repr(value)}")
            if not self._is_exact:
                self._fitting.add(type(converted))
        return converted

    def _fits(self, value: Any, hint: Any) -> bool:
        kind, arguments = get_origin(hint) or hint, get_args(hint)
        if kind in (Union, UnionType):
            return any(self._fits(value, option) for option in arguments)
        if kind is float or (kind is int and not self._is_exact):
            return isinstance(value, int | float)
        if kind not in (*_SCALARS, list, dict):
            return True  # `read_clear` checks the other types when it converts them.
        if not isinstance(value, kind):
            return False
        if not (arguments and self._is_exact):
            return True
        items = value.values() if kind is dict else value
        return all(self._fits(item, arguments[-1]) for item in items)


def _is_loose(hint: Any) -> bool:
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in (Union, UnionType):
        return all(option is NoneType or _is_loose(option) for option in arguments)
    if origin is list or (origin is dict and arguments[:1] in ((), (str,))):
        return not arguments or _is_loose(arguments[-1])
    return hint in (Any, object, inspect.Parameter.empty, list, dict)


ANYTHING = ResultType(Annotation(Any, owner="a step", is_result=True))

# By module and annotation, because a handler may define its functions anew in each run.
_of_functions: dict[tuple[str, object], ResultType] = {}
_of_parameters: dict[object, dict[str, Annotation]] = {}


def of_function(function: Callable[..., Any]) -> ResultType:
    """The return annotation of any callable."""
    if type(function) not in (FunctionType, MethodType):
        return _of_object(function)
    try:
        key = (function.__module__, function.__annotations__.get("return", Any))
        found = _of_functions.get(key)
    except (AttributeError, NameError, TypeError):  # It cannot be evaluated, or has no hash.
        return _evaluated(function)
    if found is None:
        if len(_of_functions) >= _CACHED_MAX:
            _of_functions.clear()
        found = _of_functions[key] = _evaluated(function)
    return found


def encrypted_parameters(function: Callable[..., Any]) -> dict[str, Annotation]:
    """The annotations of those parameters of any callable in which `Encrypted` occurs."""
    if isinstance(function, partial):
        return encrypted_parameters(function.func)
    # The key None means that the result cannot be cached: it is stored, but never looked up.
    try:
        key: object = (function.__module__, *function.__annotations__.items())
        if type(function) not in (FunctionType, MethodType):
            key = None  # The annotations of a class say nothing about its calls.
        elif key in _of_parameters:
            return _of_parameters[key]
    except (AttributeError, NameError, TypeError):  # It has none, or they have no hash.
        key = None
    try:
        hints = annotations_of("a step", function, signature_of(function).parameters.values())
    except (AttributeError, TypeError, ValueError):  # It has no signature.
        return {}
    if len(_of_parameters) >= _CACHED_MAX:
        _of_parameters.clear()
    del hints["return"]
    found = _of_parameters[key] = {name: hint for name, hint in hints.items() if hint.is_encrypted}
    return found


@lru_cache(maxsize=_CACHED_MAX)
def of_annotation(annotation: Annotation | None) -> ResultType:
    """The type of a submission's result."""
    return ANYTHING if annotation is None else ResultType(annotation)


def of_hint(hint: Any) -> ResultType:
    """The type of a signal's data."""
    try:
        return _of_hint(hint)
    except TypeError:  # It has no hash.
        return _of_hint.__wrapped__(hint)


@lru_cache(maxsize=_CACHED_MAX)
def _of_hint(hint: Any) -> ResultType:
    annotation = Annotation(NoneType if hint is None else hint, owner="a step", is_result=True)
    return ResultType(annotation, is_exact=True)


def _of_object(function: Callable[..., Any]) -> ResultType:
    if isinstance(function, partial):
        return of_function(function.func)
    if isinstance(function, type):
        return of_hint(function)
    inner = getattr(function, "__wrapped__", type(function).__call__)
    return of_function(inner) if type(inner) in (FunctionType, MethodType) else ANYTHING


def _evaluated(function: Callable[..., Any]) -> ResultType:
    try:
        return ResultType(annotations_of(function.__qualname__, function, ())["return"])
    except (AttributeError, ValueError):  # It wraps something that has no signature.
        return ANYTHING
