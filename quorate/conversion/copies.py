"""Copies a value that is sent later, so that its owner may change it meanwhile. It does no I/O.

The copy has the same types, and shares all texts and bytes with the original.
"""

from __future__ import annotations

from copy import deepcopy
from types import NoneType
from typing import Any

from quorate.conversion.sizes import check_size

SCALARS = frozenset({str, int, float, bool, bytes, NoneType})


def copied(value: Any) -> Any:
    """A deep copy of *value*, or else *value* itself: sending it gives the better message."""
    if type(value) in SCALARS:
        return value
    try:
        check_size(value)
        return _copy(value, {})
    except Exception:  # noqa: BLE001 - The user's class may raise any error.
        return value


def _copy(value: Any, memo: dict[int, Any]) -> Any:
    """Like `deepcopy`, but several times as fast for lists and dicts."""
    kind = type(value)
    if kind is not dict and kind is not list:
        return deepcopy(value, memo) if _may_change(kind) else value
    if id(value) not in memo:
        memo[id(value)] = other = value.copy()
        if not SCALARS.issuperset(map(type, value.values() if kind is dict else value)):
            for key, member in value.items() if kind is dict else enumerate(value):
                if type(member) not in SCALARS:
                    other[key] = _copy(member, memo)
    return memo[id(value)]


def _may_change(kind: type) -> bool:
    if hasattr(kind, "__mapper__"):  # The copy of a row of SQLAlchemy could not load its columns.
        return False
    is_record = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__pydantic_validator__")
    hashing: object = kind.__hash__
    return hashing is None or is_record or issubclass(kind, tuple)
