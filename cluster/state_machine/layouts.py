"""How a snapshot stores the fields of a dataclass, as rows or as columns.

Fields are stored in the order of their declaration. A new field is appended, with a default.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import fields
from itertools import repeat, starmap
from operator import attrgetter
from typing import Any, Generic, TypeVar

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.parts import Loading, Row
from quorate.cluster.state_machine.state import State

R = TypeVar("R")
Convert = Callable[[Any], Any]  # Converts a field to a value that msgpack supports, or back.


class Layout(Generic[R]):
    """The stored fields of one class of records."""

    def __init__(
        self,
        record: type[R],
        *,
        last: Mapping[int, str],
        derived: tuple[str, ...] = (),
        shared: tuple[str, ...] = (),
        namespace_at: int | None = None,
    ) -> None:
        """Describe *record*.

        *last* names the last field that released programs can read, up to each state machine
        version. *derived* are the fields that are not stored; they must be declared last. *shared*
        fields have few distinct values: a column stores each only once, and loaded records with
        equal values share one object. The stored form has the namespace at index *namespace_at*.
        """
        declared: Any = record
        self._record = record
        self._names = tuple(field.name for field in fields(declared) if field.name not in derived)
        self._counts = {version: self._names.index(name) + 1 for version, name in last.items()}
        self._shared = shared
        self._namespace_at = namespace_at

    def rows(self, state: State, records: Iterable[R], **pack: Convert) -> list[Row]:
        """One row for each of *records*. *pack* converts the fields that it names."""
        names = self._stored(state)
        return [
            self._with_namespace(
                [
                    pack[name](value) if name in pack else value
                    for name, value in zip(names, values, strict=True)
                ],
                DEFAULT_NAMESPACE,
            )
            for values in map(attrgetter(*names), records)
        ]

    def columns(self, state: State, records: Sequence[R], **pack: Convert) -> tuple[Any, ...]:
        """One column for each field. If all values of a column are equal, only one is stored."""
        if not records:
            return ()
        names = self._stored(state)
        rows = map(attrgetter(*names), records)
        columns = []
        for name, values in zip(names, zip(*rows, strict=True), strict=True):
            column = values
            # The first comparison only saves the count for most columns that vary.
            if values[0] == values[-1] and values.count(values[0]) == len(values):
                column = values[:1]
            if name in pack:
                column = tuple(map(pack[name], column))
            columns.append(_numbered(column) if name in self._shared else column)
        return self._with_namespace(columns, _numbered((DEFAULT_NAMESPACE,)))

    def records(
        self, loading: Loading, columns: Sequence[Any], count: int, **unpack: Convert
    ) -> Iterator[R]:
        """The inverse of `columns`. Fields that the snapshot does not have get their defaults."""
        if count == 0:
            return iter(())
        if (at := self._namespace_at) is not None:
            columns = (*columns[:at], *columns[at + 1 :])
        read: list[Iterable[Any]] = []
        for name, column in zip(self._names[: len(columns)], columns, strict=True):
            values, convert = column, unpack.get(name)
            if name in self._shared:
                distinct = list(map(convert or loading.intern, column[0]))
                values, convert = [distinct[number] for number in column[1]], None
            if len(values) == 1:
                values = repeat(values[0], count)
            read.append(values if convert is None else map(convert, values))
        return starmap(self._record, zip(*read, strict=True))

    def _with_namespace(self, values: list[Any], namespace: object) -> tuple[Any, ...]:
        if self._namespace_at is not None:
            values.insert(self._namespace_at, namespace)
        return tuple(values)

    def _stored(self, state: State) -> tuple[str, ...]:
        counts = [count for last, count in self._counts.items() if state.machine_version <= last]
        return self._names[: min(counts, default=None)]


def _numbered(values: tuple[Any, ...]) -> tuple[tuple[Any, ...], bytes]:
    """The distinct values (256 at most), and for each record a byte with the index of its value."""
    distinct = tuple(dict.fromkeys(values))
    number_of = {value: number for number, value in enumerate(distinct)}
    return distinct, bytes(map(number_of.__getitem__, values))
