"""Turn the rows of a CSV file into the data that a handler takes. It runs no handler.

Import this module only when it is needed, because it imports pydantic.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from enum import Enum
from types import NoneType
from typing import Any, NamedTuple, get_args

from quorate.cli.commands import cells
from quorate.cli.commands.cells import Notation
from quorate.conversion.annotations import short_repr
from quorate.conversion.shapes.base import Composite, Constants, Shape, Simple, Validated
from quorate.conversion.shapes.making import shape_of
from quorate.conversion.shapes.records import Record
from quorate.conversion.shapes.unions import Choice
from quorate.conversion.values import Ambiguous, plain
from quorate.protocol.wire.encoding import INTEGER_MAX, INTEGER_MIN, Format, decode
from quorate.worker.handler import Handler
from quorate.worker.readings import may_be_object

_NOT_IN_NAMES = re.compile(r"[\s_-]+")


class Column(NamedTuple):
    """A parameter of the handler, or a field of the parameter that gets the whole row."""

    key: str  # Its name in the task's data.
    names: tuple[str, ...]  # What a header may call it.
    options: list[Shape]  # Its types, other than None.
    needs_none: bool  # It may be None, and has no default.


class Rows:
    """Converts CSV rows to the data of one handler's tasks."""

    def __init__(self, handler: Handler[..., Any], notation: Notation) -> None:
        reading = handler.reading
        self._name = handler.name
        self._notation = notation
        shapes = {key: shape_of(reading.annotation_of(key).hint) for key in reading.names}
        self.parameters = [
            _column(p.name, (), shapes[p.name], is_required=p.default is p.empty)
            for p in reading.parameters
        ]
        self._has_var_keyword = reading.var_keyword is not None
        self._fields: list[Column] | None = None  # The columns, if one parameter gets the row.
        self._takes_any = False  # Whether that parameter also takes other columns.
        if reading.object_parameter is not None:
            self._take_whole(shapes[reading.object_parameter])

    def data_of(self, row: Mapping[str, str]) -> dict[str, Any]:
        """Return the task's data.

        Raises:
            ValueError: a column is unknown, or a cell is not clear. The message names the column.
        """
        columns, takes_any = self.parameters, self._has_var_keyword
        # As in a worker, one parameter gets the whole row, unless a column names a parameter.
        if self._fields is not None and not self._names_parameter(row):
            columns, takes_any = self._fields, self._takes_any
        data: dict[str, Any] = {}
        headers: dict[str, str] = {}
        for header, text in row.items():
            column = _find_column(header, columns)
            if column is None and not takes_any:
                known = ", ".join(column.key for column in columns) or "no data"
                raise ValueError(f"column {header!r} is unknown: {self._name} takes {known}")
            key = header if column is None else column.key
            if (other := headers.setdefault(key, header)) != header:
                raise ValueError(f"columns {other!r} and {header!r} both mean {key}")
            if column is None or _takes_text(column.options):
                data[key] = text
            elif text.strip():
                data[key] = self._cell(header, text.strip(), column.options)
        return dict.fromkeys(column.key for column in columns if column.needs_none) | data

    def is_column(self, header: str) -> bool:
        """Whether *header* names a known column, which shows that its line is the header."""
        if self._takes_any or self._has_var_keyword:  # Then any first line may be the header.
            return False
        return any(_find_column(header, group) for group in (self.parameters, self._fields or []))

    def _names_parameter(self, row: Mapping[str, str]) -> bool:
        if len(self.parameters) == 1:
            return self.parameters[0].key in row
        return any(_find_column(header, self.parameters) for header in row)

    def _take_whole(self, shape: Shape) -> None:
        """Set `_fields` and `_takes_any` for the parameter that may get the whole row."""
        options = _options(shape)
        if len(options) == 1 and isinstance(record := options[0], Record):
            self._fields = [
                _column(
                    field.keys[0],
                    (field.name, field.written_as, *field.keys),
                    part,
                    is_required=field.is_required,
                )
                for field, part in record.members
                if field.keys
            ]
            self._takes_any = getattr(record.kind, "model_config", {}).get("extra") == "allow"
        elif any(
            not isinstance(option, Simple | Constants) and may_be_object(option.hint)
            for option in options
        ):
            self._fields, self._takes_any = [], True

    def _cell(self, header: str, text: str, options: list[Shape]) -> Any:
        reasons: list[ValueError] = []
        for option in options:
            try:
                return _read(text, option, self._notation)
            except ValueError as error:
                reasons.append(error)
                if isinstance(error, Ambiguous):  # Trying another type would be a guess.
                    break
        raise ValueError(f"column {header!r}: {short_repr(text)} {reasons[-1]}")


def _column(key: str, aliases: tuple[str, ...], shape: Shape, *, is_required: bool) -> Column:
    needs_none = is_required and isinstance(shape, Choice) and shape.holds(None)
    # Try `int` first, so that "5" does not become a float.
    options = sorted(_options(shape), key=lambda option: option.hint is not int)
    return Column(key, (key, *aliases), options, needs_none)


def _options(shape: Shape) -> list[Shape]:
    if isinstance(shape, Choice | Validated):
        return [option for part in shape.parts for option in _options(part)]
    return [] if shape.hint is NoneType else [shape]


def _takes_text(options: list[Shape]) -> bool:
    is_text = (type(option) is Shape or option.hint in (str, bytes) for option in options)
    return not options or any(is_text)


def _find_column(header: str, columns: list[Column]) -> Column | None:
    """The column of this name, or else the only one that differs just in case or in separators."""
    matches = [column for column in columns if header in column.names]
    if not matches:
        matches = [column for column in columns if _fold(header) in map(_fold, column.names)]
    return matches[0] if len(matches) == 1 else None


def _fold(name: str) -> str:
    return _NOT_IN_NAMES.sub("", name).casefold()


def _read(text: str, shape: Shape, notation: Notation) -> Any:
    """Return the plain form of a cell. Text of other types is left for the handler's check."""
    if isinstance(shape, Composite):
        if not text.startswith(("[", "{")):
            raise ValueError("is not a list or an object in JSON")
        return decode(text.encode(), Format.JSON)
    if isinstance(shape, Constants):
        return _constant(text, get_args(shape.hint))
    if issubclass(shape.hint, Enum):
        return _constant(text, tuple(shape.hint))
    if shape.hint is bool:
        return cells.boolean(text)
    if shape.hint in (int, float):
        return _number(text, shape.hint, notation)
    # Compare names, to include pydantic's own types, such as `AwareDatetime`.
    name = shape.hint.__name__.lower()
    if name == "decimal":
        return cells.number(text, notation)
    if name.endswith(("date", "datetime")):
        return cells.moment(text, notation)
    return cells.time_of_day(text) if name == "time" else text


def _number(text: str, kind: type, notation: Notation) -> float:
    value = cells.integer(text, notation) if kind is int else float(cells.number(text, notation))
    fits = INTEGER_MIN <= value <= INTEGER_MAX if kind is int else math.isfinite(value)
    if not fits:
        raise ValueError("does not fit into 64 bits")
    return value


def _constant(text: str, constants: tuple[Any, ...]) -> Any:
    """Find a constant by its value, then by its value in any case, then by an enum's name."""
    texts = {item: str(plain(item)) for item in constants}
    name = _fold(text)
    matches = (
        [item for item in constants if texts[item] == text]
        or [item for item in constants if texts[item].casefold() == text.casefold()]
        or [item for item in constants if name and _fold(getattr(item, "name", "")) == name]
    )
    if len(matches) != 1:
        raise ValueError(f"is not one of {', '.join(texts.values())}")
    return plain(matches[0])
