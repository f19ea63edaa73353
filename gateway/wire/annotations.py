"""Convert plain values, which JSON and msgpack can represent, to annotated types."""

from __future__ import annotations

import inspect
import logging
import sys
from collections.abc import Callable, Mapping
from functools import cached_property
from types import NoneType, SimpleNamespace, UnionType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints

import msgpack

from quorate.gateway.wire.values import plain

VALUE_CHARACTERS_MAX = 100  # Longer values are shortened in error messages.

_OPEN = (Any, object, inspect.Parameter.empty, dict, dict[str, Any], Mapping[str, Any])
_SCALARS = (bool, int, float, str)
_JSON = (*_OPEN, *_SCALARS, NoneType, list)

_log = logging.getLogger(__name__)


class Misfit(ValueError):
    """A value does not fit its annotation. The message says what the value must be."""


class Annotation:
    """The annotated type of a parameter or a result.

    If the annotated type is one of JSON's types, no value is refused, because older programs may
    have inexact annotations. For example, if the annotation is `int`, `"5"` becomes 5, but 1.5
    stays 1.5. Values are never converted if the annotation is missing, is a container of JSON's
    types, or is not supported by pydantic.
    """

    def __init__(self, hint: Any, *, owner: str, is_optional: bool = False) -> None:
        """Take the type from *hint*. *owner* names the parameter or result in log messages."""
        self.hint = hint
        self._owner = owner
        self._is_optional = is_optional  # If true, None fits as well.
        self._is_of_json = _is_of_json(hint)
        self._scalars = _scalars_in(hint)

    def __repr__(self) -> str:
        is_detailed = get_origin(self.hint) is Annotated
        return inspect.formatannotation(get_args(self.hint)[0] if is_detailed else self.hint)

    def read(self, value: Any) -> Any:
        """Convert a plain value to the annotated type.

        Raises:
            Misfit: the value does not fit.
        """
        if self._fits(value) or self._convert is None:
            return value
        try:
            return self._convert(value)
        except ValueError as error:
            if self._is_of_json:
                return value
            raise Misfit(f"must be {self!r}, not {shown(value)}: {error}") from error.__cause__

    def write(self, value: Any) -> Any:
        """Convert a value to a plain value, which `read` converts back.

        Raises:
            Misfit: `read` would not accept the written value.
            TypeError, ValueError, OverflowError: the value has no plain form.
        """
        if self._is_of_json or self._fits(value):
            return value
        if self._convert is None:
            try:
                # The value must already be plain, because `read` cannot convert a plain value back
                # to this type.
                msgpack.packb(value)
            except TypeError as error:
                raise Misfit(f"cannot be sent as {self!r}, an unsupported type") from error
            return value
        written = plain(value)
        self.read(written)
        return written

    def _fits(self, value: Any) -> bool:
        """Whether *value* needs no conversion. This is quick, and does not need pydantic."""
        if self._is_of_json and not (self._scalars and type(value) in _SCALARS):
            return True
        return type(value) in self._scalars or (value is None and self._is_optional)

    @cached_property
    def _convert(self) -> Callable[[object], Any] | None:
        from quorate.gateway.wire.pydantic_types import converter  # noqa: PLC0415 - A slow import.

        try:
            return converter(self.hint)
        except Exception as error:  # noqa: BLE001 - An annotation may be any expression.
            reason = str(error).partition("\n")[0]
            _log.warning(
                "%s is not converted to %r, an unsupported type: %s", self._owner, self, reason
            )
            return None


def _is_of_json(hint: Any) -> bool:
    """Whether *hint* uses only JSON's types, as `list[str | None]` does."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in (Union, UnionType, list):
        return all(map(_is_of_json, arguments))
    if origin is dict:
        return arguments[0] is str and _is_of_json(arguments[1])
    return hint in _JSON


def _scalars_in(hint: Any) -> frozenset[type]:
    """The types of values that fit a *hint* such as `int | None`. Empty for other hints."""
    kinds = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    scalars = frozenset(kind for kind in kinds if kind in _SCALARS)
    if len(scalars) != 1 or any(kind not in (*scalars, NoneType) for kind in kinds):
        return frozenset()
    return scalars | {int} if float in scalars else scalars


def signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """Return the function's signature, even if its annotations use names that do not exist yet."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format  # noqa: PLC0415 - Older versions lack the module.

        return inspect.signature(function, annotation_format=Format.FORWARDREF)
    return inspect.signature(function)


def annotations_of(name: str, function: Callable[..., Any]) -> dict[str, Annotation]:
    """Return the annotations of the function's parameters, and of its result as `return`."""
    signature = signature_of(function)
    annotations = {
        parameter.name: Annotation(
            _evaluated(parameter.annotation, function),
            owner=f"the parameter {parameter.name!r} of {name!r}",
            is_optional=parameter.default is None,
        )
        for parameter in signature.parameters.values()
    }
    returned = _evaluated(signature.return_annotation, function)
    return annotations | {"return": Annotation(returned, owner=f"the result of {name!r}")}


def _evaluated(annotation: Any, function: Callable[..., Any]) -> Any:
    """Evaluate one annotation separately from the function's other annotations.

    Evaluating all of them together would fail if any one used a name that is imported only for type
    checking.
    """
    holder = SimpleNamespace(__annotations__={"it": annotation})
    try:
        return get_type_hints(holder, globalns=function.__globals__, include_extras=True)["it"]
    except Exception:  # noqa: BLE001 - An annotation may be any expression.
        return annotation


def shown(value: object) -> str:
    """The `repr` of *value*, shortened for a message."""
    text = repr(value)
    return text if len(text) <= VALUE_CHARACTERS_MAX else f"{text[:VALUE_CHARACTERS_MAX]}…"
