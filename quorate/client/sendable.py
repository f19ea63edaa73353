"""The types that may be sent as data and results. Only type checkers import this module."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any, ClassVar, Protocol, TypeAlias
from uuid import UUID


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _PydanticModel(Protocol):
    def model_dump_json(self) -> str: ...


class _TypedDict(Protocol):
    __total__: ClassVar[bool]
    __required_keys__: ClassVar[frozenset[str]]


class _NumpyScalar(Protocol):
    @property
    def dtype(self) -> Any: ...
    def __hash__(self) -> int: ...  # This excludes arrays, which are not hashable.


_Simple: TypeAlias = (
    bool | int | float | str | bytes | date | time | timedelta | Decimal | UUID | Enum | PurePath
)
_Object: TypeAlias = _Dataclass | _PydanticModel | _TypedDict | _NumpyScalar

# `list[object]` and `dict[str, object]` are for containers whose items have an unknown type.
Sendable: TypeAlias = (
    _Simple
    | _Object
    | Sequence["Sendable"]
    | Set["Sendable"]
    | Mapping[Any, "Sendable"]
    | list[object]
    | dict[str, object]
    | None
)
