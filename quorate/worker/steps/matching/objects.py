"""Finds what tells apart the objects that a digest leaves out, and the objects of methods.

Such an object is an *item*, such as a customer, if a loop gives it to the step. Any other may be a
service, whose state differs between the runs of a correct handler.
"""

from __future__ import annotations

import re
from types import ModuleType
from typing import Any, NamedTuple
from uuid import UUID

from quorate.worker.steps.matching import callers, inputs

_ID = re.compile(r"(^|_)(id|pk|key|no|number)$")  # An integer of another name may be a counter.


class Identity(NamedTuple):
    """The fields that may say which object it is."""

    fields: tuple[Any, ...] = ()  # They prove something only if two steps have swapped them.
    of_item: tuple[Any, ...] = ()  # These must be equal in each run.
    size: int = 0  # How many fields an item has in all.


class Objects:
    """The objects that the steps of one run have got."""

    def __init__(self) -> None:
        self._by_id: dict[int, tuple[Identity, Any]] = {}  # It keeps each, and so its id.

    def identity_of(self, value: Any) -> Identity:
        """As it was at the object's first step, because a replay lacks what functions change."""
        if id(value) not in self._by_id:
            self._by_id[id(value)] = _identity_of(value), value
        return self._by_id[id(value)][0]


def _identity_of(value: Any) -> Identity:
    fields = _fields_of(value)
    names = tuple(
        field
        for name, field in fields.items()
        if type(field) in (str, UUID) or (type(field) is int and _ID.search(str(name)))
    )
    if not names:
        return Identity(tuple(field for field in fields.values() if type(field) is int))
    in_loops = set(map(id, callers.loop_values()))
    of_item = names
    if id(value) not in in_loops:  # It may be made from an item, as in `Customer(name).charge`.
        of_item = tuple(name for name in names if type(name) is not int and id(name) in in_loops)
    return Identity(names, of_item, len(fields) if of_item else 0)


def _fields_of(value: Any) -> dict[str, Any]:
    kind = type(value)
    is_row = hasattr(kind, "__mapper__") or hasattr(kind, "_meta")  # Only its key counts.
    if is_row or issubclass(kind, type | ModuleType) or str(kind.__module__).startswith("quorate."):
        return {}
    if (fields := inputs.fields_of(value)) is not None:
        return fields
    try:
        state: Any = object.__getstate__(value)  # The `__dict__`, or a pair of that and the slots.
    except Exception:  # noqa: BLE001 - It is a proxy, or another thread changes it.
        return {}
    attributes, slots = state if type(state) is tuple else (state, None)
    return {**(attributes or {}), **(slots or {})}
