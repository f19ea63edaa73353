"""Plain data: what a step's function gets a copy of, and what a replay compares. It does no I/O.

Only types decide. Containers are plain, and so are the dataclasses and models that hold no other
objects. All else is shared, such as a client, a row of an ORM, or a subclass of `list`.
"""

from __future__ import annotations

import dataclasses
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Set
from datetime import tzinfo
from functools import lru_cache
from itertools import chain
from types import FunctionType
from typing import Any

from quorate.conversion.copies import SCALARS
from quorate.conversion.placeholders import Placeholder
from quorate.conversion.sorted_sets import SortedSet
from quorate.worker.steps.versions import Rules

_DICTS = frozenset({dict, defaultdict, OrderedDict, Counter})
_SETS = frozenset({set, SortedSet})
CONTAINERS = _DICTS | _SETS | {list, deque}
_Test = Callable[[type], bool]
_by_class: Callable[[_Test], _Test] = lru_cache(maxsize=1_024)


class Copier:
    """Copies the plain data in values. What they have in common, the copies have in common too."""

    size = 0  # The bytes of all copies. They share their texts and numbers with the originals.
    unstored: type | None = None  # The class of a row that it has met, and that is in no database.

    def __init__(self, resources: Set[int], rules: Rules) -> None:
        """*resources* has the ids of values that are shared whatever their type is."""
        self._resources, self._rules = resources, rules
        self._copies: dict[int, Any] = {}
        self._originals: list[Any] = []  # They must stay alive, because their ids are keys.
        self._unfilled: list[Any] = []  # Copies that still hold originals. Data may be very deep.

    def copy(self, value: Any) -> Any:
        """A copy of *value*, or else *value* itself if nothing in it is copied."""
        other = self._begin(value)
        while self._unfilled:
            self._fill(self._unfilled.pop())
        return other

    def _begin(self, value: Any) -> Any:
        kind, key = type(value), id(value)
        if kind in SCALARS or key in self._resources:
            return value
        if key in self._copies:
            return self._copies[key]
        if kind in CONTAINERS:
            other = value.copy()
            members = other.values() if kind in _DICTS else other
            if not (SCALARS.issuperset(map(type, members)) or kind in _SETS):
                self._unfilled.append(other)
        elif is_tuple(kind):
            parts = list(map(self._begin, value))
            is_same = all(part is member for part, member in zip(parts, value, strict=True))
            other = value if is_same else tuple.__new__(kind, parts)
        elif is_plain_record(value, self._rules):
            other = self._begin_record(value)
        else:
            if kind is Placeholder:
                value._stop()  # To pass it to a step is to use it.
            if is_row(kind) and key_of_row(value) is None:
                self.unstored = kind
            return value
        self._copies[key] = other
        self._originals.append(value)
        self.size += other.__sizeof__()
        return other

    def _begin_record(self, record: Any) -> Any:
        """No code of its class runs, so a frozen record is copied like any other."""
        attributes, slots = _state_of(record)
        parts = (*attributes.values(), *slots.values())
        if is_unchangeable(record) and SCALARS.issuperset(map(type, parts)):
            return record  # It may be a constant that the function compares with `is`.
        other = object.__new__(type(record))
        _set_state(other, attributes, slots)
        self._unfilled.append(other)
        self.size += attributes.__sizeof__()
        return other

    def _fill(self, other: Any) -> None:
        kind, begin = type(other), self._begin
        if kind is list:
            other[:] = self._flat_dicts(other) or map(begin, other)
        elif kind in CONTAINERS:
            for key, member in list(other.items() if kind in _DICTS else enumerate(other)):
                if type(member) not in SCALARS:
                    other[key] = begin(member)
        else:
            state = ({name: begin(part[name]) for name in part} for part in _state_of(other))
            _set_state(other, *state)

    def _flat_dicts(self, members: list[Any]) -> list[Any] | None:
        """Copy the rows of a table at once, which takes a third of the time."""
        if not {dict}.issuperset(map(type, members)):
            return None
        ids, values = set(map(id, members)), chain.from_iterable(map(dict.values, members))
        is_new = ids.isdisjoint(self._resources) and self._copies.keys().isdisjoint(ids)
        if not (is_new and len(ids) == len(members) and SCALARS.issuperset(map(type, values))):
            return None
        copies = list(map(dict.copy, members))
        self._copies.update(zip(map(id, members), copies, strict=True))
        self._originals += members
        self.size += sum(map(dict.__sizeof__, copies))
        return copies


def differs(copy: Any, original: Any) -> bool:
    """Whether *copy* was changed. The fields of a record count as they do in its comparisons."""
    try:
        if copy is original or copy == original:
            return False
        kind = type(original)
        if type(copy) is not kind:
            return True
        if is_record(kind):  # Its class may compare by identity.
            copy, original = fields_of(copy), fields_of(original)
        if isinstance(original, dict):
            is_alike = copy.keys() == original.keys()
            return not is_alike or any(differs(copy[key], original[key]) for key in original)
        if isinstance(original, list | tuple):
            return len(copy) != len(original) or any(map(differs, copy, original))
    except Exception:  # noqa: BLE001 - The data are cyclic, or a member cannot be compared.
        return False
    return True


def is_tuple(kind: type) -> bool:
    """Whether it is `tuple`, or a named tuple."""
    return kind is tuple or (issubclass(kind, tuple) and hasattr(kind, "_fields"))


def is_unchangeable(value: Any) -> bool:
    """Whether its class has a hash of its own, as strings, tuples and frozen records have."""
    hashing: object = type(value).__hash__
    return value is not None and hashing not in (None, object.__hash__)


@_by_class
def is_record(kind: type) -> bool:
    """Whether it is a dataclass or a pydantic model, and not also a row, an enum or the like."""
    has_fields = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__pydantic_validator__")
    creating: object = kind.__new__
    return has_fields and creating is object.__new__ and not is_row(kind)


def is_plain_record(value: Any, rules: Rules) -> bool:
    """Whether it is a record without other objects. One with a connection or a lock is a client."""
    if not is_record(type(value)):
        return False
    attributes, slots = _state_of(value)
    states = [attributes, slots]
    if rules.shares_objects:
        states += (slots.get(name) or {} for name in ("__pydantic_private__", "__pydantic_extra__"))
    return all(_may_be_held(part) for state in states for part in state.values())


def fields_of(value: Any) -> dict[str, Any] | None:
    """The compared fields of a dataclass or a pydantic model. None for any other value."""
    kind = type(value)
    if dataclasses.is_dataclass(kind):
        names: Iterable[str] = [field.name for field in dataclasses.fields(kind) if field.compare]
    elif hasattr(kind, "__pydantic_validator__"):
        names = getattr(kind, "model_fields", ())
    else:
        return None
    return {name: getattr(value, name, None) for name in names}


@_by_class
def is_row(kind: type) -> bool:
    """Whether it is a model of Django or SQLAlchemy."""
    django = sys.modules.get("django.db.models")
    is_mapped = hasattr(kind, "__mapper__") and hasattr(kind, "_sa_class_manager")
    return is_mapped or (django is not None and issubclass(kind, django.Model))


def key_of_row(row: Any) -> tuple[Any, ...] | None:
    """The primary key of a model's row, or None if the row is not stored yet."""
    if hasattr(type(row), "__mapper__"):
        identity: tuple[Any, ...] | None = sys.modules["sqlalchemy"].inspect(row).identity
        return identity
    return None if row._state.adding else (row.pk,)


def _may_be_held(value: Any) -> bool:
    kind = type(value)
    if kind in SCALARS or kind in CONTAINERS or is_unchangeable(value) or is_record(kind):
        return True
    return issubclass(kind, FunctionType | type | tzinfo)  # They have a hash only by identity.


def _state_of(record: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """The attributes in its `__dict__`, and those in its slots."""
    state: Any = object.__getstate__(record)
    attributes, slots = state if type(state) is tuple else (state, None)
    return dict(attributes or {}), slots or {}


def _set_state(record: Any, attributes: dict[str, Any], slots: dict[str, Any]) -> None:
    if attributes:
        vars(record).update(attributes)
    for name, value in slots.items():
        object.__setattr__(record, name, value)
