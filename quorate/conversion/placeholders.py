"""The object that a handler gets in place of a step's result that could not be saved.

It must never pass for a value: all that Python lets an object notice ends the run.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import CellType, FunctionType, MethodType
from typing import Any, NoReturn

from quorate.conversion.encryption.places import entries_of
from quorate.conversion.shapes.members import has_members

_OPERATORS = "add sub mul matmul truediv floordiv mod divmod pow lshift rshift and or xor"
_USES = (
    "getattr setattr delattr bool str format bytes fspath hash eq ne lt le gt ge len iter next"
    " reversed contains getitem setitem delitem call enter exit aenter aexit aiter anext int float"
    " complex index round trunc floor ceil neg pos abs invert reduce_ex"
)


class Placeholder:
    """Calls *stop* when it is used. `isinstance` answers for the class *kind*, if that is known."""

    __slots__ = ("_kind", "_stop")

    _kind: type | None
    _stop: Callable[[], NoReturn]

    def __init__(self, kind: type | None, stop: Callable[[], NoReturn]) -> None:
        object.__setattr__(self, "_kind", kind)
        object.__setattr__(self, "_stop", stop)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return self._kind or self._stop()

    def __repr__(self) -> str:
        return "<placeholder for a result that was not saved>"


for _name in (*_USES.split(), *(side + name for name in _OPERATORS.split() for side in ("", "r"))):
    setattr(Placeholder, f"__{_name}__", lambda self, *_args, **_kwargs: self._stop())


def refuse_in(value: Any) -> None:
    """Use the first placeholder in *value*: in its items, fields or captured variables."""
    queue, seen = [value], {id(value)}
    for item in queue:  # The list grows.
        if type(item) is Placeholder:
            item._stop()
        new = {id(part): part for part in _parts_of(item) if id(part) not in seen}
        seen.update(new)
        queue += new.values()


def _parts_of(value: Any) -> Any:
    """It checks only classes, so no lazy object is evaluated."""
    kind = type(value)
    if issubclass(kind, list | tuple | deque):
        return list(value)
    if issubclass(kind, dict) or has_members(kind):
        return [part for _, part in list(entries_of(value))]
    if kind is partial:
        return value.func, value.args, value.keywords
    if kind is FunctionType:
        return value.__closure__, value.__defaults__, value.__kwdefaults__
    if kind is CellType:
        with suppress(ValueError):  # The variable has no value yet.
            return (value.cell_contents,)
    return (value.__self__, value.__func__) if kind is MethodType else ()
