"""Finds the global variables that a run changes. A kill would lose that, but a crash keeps it.

It only reads, and calls no code of the values. It does not look into the objects of libraries,
whose pools and caches change all the time.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import islice
from types import ModuleType, SimpleNamespace
from typing import Any

from quorate.testing.crashes.sources import Sources

_CALLS_MAX = 3  # How many calls of each handler and step are watched. Each reads all variables.
_PARTS_MAX = 1_000  # How many parts of a variable's value are compared.
_SCALARS = {id(kind) for kind in (str, bytes, int, float, bool, type(None))}
_COLLECTIONS: tuple[Any, ...] = (list, tuple, set, deque)


class Variables:
    """The global variables of the project's modules in one trial."""

    def __init__(self, sources: Sources) -> None:
        self.changed: set[str] = set()
        self._sources = sources
        self._calls: Counter[tuple[str, str | None]] = Counter()

    @contextmanager
    def watching(self, task_type: str, step: str | None) -> Iterator[None]:
        """Enclose a call of a handler, or of its *step*: a later step may undo the change."""
        self._calls[task_type, step] += 1
        before = self._read() if self._calls[task_type, step] <= _CALLS_MAX else {}
        try:
            yield
        finally:
            after = self._read() if before else {}
            self.changed.update(
                f"{module}.{name}"
                for module in before.keys() & after.keys()
                for name in before[module].keys() | after[module].keys()
                if after[module].get(name) != before[module].get(name)
            )

    def _read(self) -> dict[str, dict[str, list[object]]]:
        """The state of each variable. An object belongs to the first module that has it."""
        modules = list(self._sources.modules())
        own = {module for module, _names, is_fake in modules if not is_fake}
        states, earlier = {}, set[int]()
        for module, names, is_fake in modules:
            variables = _variables(names)
            if not is_fake:
                states[module] = {
                    name: _state(value, own)
                    for name, value in variables.items()
                    if _is_scalar(value) or id(value) not in earlier
                }
            earlier.update(map(id, variables.values()))
        return states


def _is_scalar(value: object) -> bool:
    return id(type(value)) in _SCALARS  # A metaclass may compare and hash as it likes.


def _variables(names: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out what Python itself sets, such as `__warningregistry__` and imported modules."""
    return {
        name: value
        for name, value in list(names.items())
        if not (name.startswith("__") or issubclass(type(value), ModuleType))
    }


def _state(value: Any, modules: Container[str]) -> list[object]:
    """What differs if *value* changes. It keeps no object alive, besides strings and numbers."""
    state: list[object] = []
    values, seen = [value], set()
    for each in values:  # The list grows by the parts.
        if _is_scalar(each):
            state.append(each)
        elif id(each) in seen:
            state.append(id(each))
        else:
            seen.add(id(each))
            size, parts = 0, list[Any]()
            # It has only slots, or another thread has just changed it.
            with suppress(AttributeError, RuntimeError):
                size, parts = _parts(each, modules)
            state.append((id(each), size))
            values += parts[: _PARTS_MAX - len(values)]
    return state


def _parts(value: Any, modules: Container[str]) -> tuple[int, list[Any]]:
    """The size and the parts of a collection, or of a class of *modules* or its instance."""
    kind = type(value)  # `isinstance` would evaluate lazy objects.
    if issubclass(kind, dict):
        return dict.__len__(value), _first(dict.keys(value)) + _first(dict.values(value))
    for collection in _COLLECTIONS:
        if issubclass(kind, collection):
            return collection.__len__(value), _first(collection.__iter__(value))
    owner = value if issubclass(kind, type) else kind
    if kind is SimpleNamespace or type.__getattribute__(owner, "__module__") in modules:
        base: Any = type if owner is value else object
        attributes = _variables(base.__getattribute__(value, "__dict__"))
        return len(attributes), list(attributes.values())
    return 0, []


def _first(parts: Iterable[Any]) -> list[Any]:
    return list(islice(parts, _PARTS_MAX // 2))
