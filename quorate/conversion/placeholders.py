"""The object that a handler gets in place of a step's result that could not be saved.

It must never pass for a value: all that Python lets an object notice ends the run.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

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
