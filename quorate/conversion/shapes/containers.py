"""The shapes of lists, sets, tuples and dicts."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from functools import cached_property
from itertools import repeat
from typing import Any, get_args

from quorate.conversion.shapes.base import Changed, Composite, Shape, check_parts, passes
from quorate.conversion.shapes.members import members_of
from quorate.conversion.values import plain

COLLECTIONS = (list, tuple, Set, deque)


class Items(Composite):
    """A list, set, tuple or NamedTuple, or an abstract type such as `Sequence`."""

    @cached_property
    def parts(self) -> Sequence[Shape]:
        if hasattr(self.kind, "_fields"):
            return [self._shape_of(member.hint) for member in members_of(self.hint)]
        return [self._shape_of(arg) for arg in get_args(self.hint) or [Any] if arg is not ...]

    @cached_property
    def is_fixed(self) -> bool:
        """Whether each item has a type of its own."""
        return hasattr(self.kind, "_fields") or len(self.parts) > 1

    def _shapes(self) -> Iterable[Shape]:
        return self.parts if self.is_fixed else repeat(self.parts[0])

    def _fits(self, items: Collection[Any]) -> bool:
        return not self.is_fixed or len(items) == len(self.parts)

    def holds(self, value: Any) -> bool:
        if not (isinstance(value, self.kind) and isinstance(value, COLLECTIONS)):
            return False
        pairs = zip(self._shapes(), value, strict=False)
        return self._fits(value) and all(shape.holds(item) for shape, item in pairs)

    def may_be(self, data: Any) -> bool:
        return type(data) is list and self._fits(data)

    def prepared(self, data: Any) -> Any:
        if not (self.needs_preparing and self.may_be(data)):
            return data
        return [shape.prepared(item) for shape, item in zip(self._shapes(), data, strict=False)]

    def trimmed(self, value: Any, data: Any, *, keeps_unset: bool) -> Any:
        if not (self.has_models and isinstance(value, COLLECTIONS) and self.may_be(data)):
            return data
        if isinstance(value, Set):  # Its plain form has another order, which equal sets share.
            value = sorted(value, key=lambda item: repr(plain(item)))
            data = plain(value)
        if len(value) != len(data):
            return data
        return [
            shape.trimmed(item, form, keeps_unset=keeps_unset)
            for shape, item, form in zip(self._shapes(), value, data, strict=False)
        ]

    def check(self, sent: Any, arrived: Any) -> None:
        if not isinstance(sent, COLLECTIONS):
            return
        if isinstance(arrived, Iterator):  # Pydantic reads a field of the type `Iterable` lazily.
            arrived = list(arrived)
        is_of_type = isinstance(sent, self.kind)
        if not (isinstance(arrived, self.kind) and isinstance(arrived, COLLECTIONS)):
            if is_of_type:
                raise Changed(sent, arrived)
            return
        is_subclass = hasattr(self.kind, "_fields") and type(sent) is not type(arrived)
        if is_of_type and (is_subclass or len(sent) != len(arrived)):
            raise Changed(sent, arrived)
        if isinstance(sent, Set) or isinstance(arrived, Set):
            self._check_unordered(sent, arrived)
        else:
            check_parts(zip(range(len(sent)), self._shapes(), sent, arrived, strict=False))

    def _check_unordered(self, sent: Collection[Any], arrived: Collection[Any]) -> None:
        """Raise unless each sent item has arrived. An equal item is found without a search."""
        by_value: dict[Any, Any] = {}
        with suppress(TypeError):  # Items of a list need not be hashable.
            by_value = {item: item for item in arrived}
        for item in sent:
            others = arrived
            with suppress(TypeError, KeyError):
                others = [by_value[item]]
            if not any(passes(shape, item, other) for other in others for shape in self.parts):
                raise Changed(sent, arrived)


class Entries(Composite):
    """A dict, or another mapping."""

    @cached_property
    def parts(self) -> Sequence[Shape]:
        """The shapes of the keys and of the values. One that is not annotated is `Any`."""
        return [self._shape_of(arg) for arg in (*get_args(self.hint), Any, Any)[:2]]

    @cached_property
    def _keys_by_text(self) -> dict[str, int | None]:
        """Maps keys, which are sent as text, to the None or the number that pydantic expects."""
        keys = self.parts[0]
        if keys.holds(None) and not keys.holds("null") and not keys.choices:
            return {"null": None}
        choices = keys.choices
        return {str(key): key for key in choices if type(key) is int and str(key) not in choices}

    @property
    def is_irregular(self) -> bool:
        return bool(self._keys_by_text)

    def holds(self, value: Any) -> bool:
        keys, values = self.parts
        if not isinstance(value, self.kind):
            return False
        return all(keys.holds(key) and values.holds(item) for key, item in value.items())

    def may_be(self, data: Any) -> bool:
        return type(data) is dict

    def prepared(self, data: Any) -> Any:
        if not (self.needs_preparing and self.may_be(data)):
            return data
        keys, values = self.parts
        return {
            keys.prepared(self._keys_by_text.get(key, key)): values.prepared(item)
            for key, item in data.items()
        }

    def trimmed(self, value: Any, data: Any, *, keeps_unset: bool) -> Any:
        if not (self.has_models and isinstance(value, Mapping) and self.may_be(data)):
            return data
        if len(value) != len(data):
            return data
        return {
            key: self.parts[1].trimmed(item, data[key], keeps_unset=keeps_unset)
            for key, item in zip(data, value.values(), strict=True)
        }

    def check(self, sent: Any, arrived: Any) -> None:
        if not isinstance(sent, Mapping):
            return
        if not isinstance(arrived, Mapping) or len(sent) != len(arrived):
            raise Changed(sent, arrived)
        keys, values = self.parts
        if list(sent) != list(arrived) and sent.keys() == arrived.keys():  # They were sorted.
            # Restore the order, but keep the arrived keys: equal keys may differ in their type.
            arrived_keys = {key: key for key in arrived}
            arrived = {arrived_keys[key]: arrived[key] for key in sent}
        check_parts(zip(sent, repeat(keys), sent, arrived, strict=False))
        check_parts(zip(sent, repeat(values), sent.values(), arrived.values(), strict=False))
