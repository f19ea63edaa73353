"""Chooses the rows of a block that may match a filter, without unpacking them.

It may choose too many, but never too few. It works on all rows at once where it can, because a
search of a million tasks has only a few microseconds for each.
"""

from __future__ import annotations

import re
from collections.abc import Container, Sequence
from contextlib import suppress
from itertools import repeat
from typing import Any, Final

import msgspec

from quorate.base.values import payloads
from quorate.cluster.state_machine.archive import terms
from quorate.cluster.state_machine.archive.records import Block
from quorate.cluster.state_machine.packing import STORED_TYPE
from quorate.cluster.state_machine.records.argument_search import Argument
from quorate.cluster.state_machine.records.task_filter import TaskFilter


def _reader(**places: int) -> Any:
    """Make a function that decodes only the items at these indexes from each of many arrays."""
    names = {at: name for name, at in places.items()}
    fields = [
        (names[at], Any) if at in names else (f"_{at}", msgspec.Raw) for at in range(max(names) + 1)
    ]
    record: Any = msgspec.defstruct("Record", fields, array_like=True, gc=False)
    decode = msgspec.msgpack.Decoder(record).decode
    return lambda packed: list(map(decode, packed))


# The places are those of `rows.pack` and of `TaskSpec`.
_heads: Final = _reader(spec=1, data=3)
_ends: Final = _reader(data=3, outcome=16)
_specs: Final = _reader(queue=2)
_decode: Final = msgspec.msgpack.Decoder().decode
_as_json: Final = msgspec.json.Encoder().encode
# JSON begins with a lower byte than this. A msgpack value does so only if it is a single byte.
_FIRST_OF_MSGPACK: Final = b"\x80"


class Prefilter:
    """Tests the packed bytes of rows and bodies against one filter."""

    def __init__(self, task_filter: TaskFilter, queues: Container[str] | None = None) -> None:
        """Rows of other *queues* are never chosen, so that no cursor reveals their content."""
        fields = task_filter.type, task_filter.queue, task_filter.status
        values = [*terms.of_filter(task_filter).values(), *fields]
        self._values = [msgspec.msgpack.encode(value) for value in values if value is not None]
        if task_filter.error is not None:
            self._values += [part.encode() for part in task_filter.error.literals()]
        self._queues = queues
        self._text = None if task_filter.arguments else task_filter.text
        self._needles: list[bytes] = []  # Content that matches has one of these, or the digits.
        self._digits: bytes | None = None
        if task_filter.arguments:
            longest = max(task_filter.arguments, key=lambda pair: len(pair[1]))
            self._needles = Argument(*longest).needles
        elif task_filter.text is not None:
            self._needles = payloads.literals(task_filter.text)
            if payloads.may_be_number(task_filter.text):
                # Encoders of floats differ in the place of the point, and in leading zeros.
                self._digits = max(re.findall(r"0*(\d*)", task_filter.text), key=len).encode()

    @property
    def unpacks(self) -> bool:
        """Whether contents must be decoded, which is slower than searching their bytes."""
        return self._digits is not None

    def choose(self, block: Block, rows: list[bytes]) -> dict[int, bytes]:
        """Map the position of each row that may match to packed references to bodies.

        The references are empty if the row itself may match. Otherwise the row matches only if
        one of those bodies does, and the caller must search them.
        """
        chosen: Sequence[int] = range(len(rows))
        if block.gone:
            chosen = [at for at in chosen if block.has(at)]
        for value in self._values:
            chosen = [chosen[at] for at in _containing([rows[at] for at in chosen], [value])]
        if self._queues is not None:
            specs = _specs([head.spec for head in _heads([rows[at] for at in chosen])])
            chosen = [chosen[at] for at, spec in enumerate(specs) if spec.queue in self._queues]
        if not self._needles:
            return dict.fromkeys(chosen, b"")
        found = self._by_content([rows[at] for at in chosen])
        return {chosen[at]: references for at, references in found.items()}

    def search(self, contents: list[bytes]) -> list[int]:
        """The positions of the data or results that may match."""
        found = _containing(contents, self._needles)
        if self._digits is not None:
            found += _with_packed_digits(contents, self._digits)
        return found

    def _by_content(self, rows: list[bytes]) -> dict[int, bytes]:
        """Like `choose`, for the needles alone. The keys are indexes into *rows*."""
        if self._text is None:  # Arguments are only in the data. A text may be in the result too.
            columns, likely = [[head.data for head in _heads(rows)]], []
        else:
            ends = _ends(rows)
            columns = [[end.data for end in ends], [end.outcome or b"" for end in ends]]
            likely = _containing(rows, [self._text.encode()])  # For the errors.
        stored: dict[int, bytes] = {}
        for values in columns:
            for at in [at for at, value in enumerate(values) if type(value) is not bytes]:
                if values[at].code == STORED_TYPE:
                    stored[at] = stored.get(at, b"") + values[at].data
                else:  # Another kind of value cannot be searched here, so it is not ruled out.
                    likely.append(at)
                values[at] = b""
            likely += self.search(values)
        return stored | dict.fromkeys(likely, b"")


def _containing(contents: list[bytes], needles: list[bytes]) -> list[int]:
    """The positions of the contents that have one of the *needles*. This is faster than `in`."""
    found = []
    for needle in needles:
        places = list(map(bytes.find, contents, repeat(needle)))
        if places.count(-1) < len(places):
            found += [at for at, place in enumerate(places) if place >= 0]
    return found


def _with_packed_digits(contents: list[bytes], digits: bytes) -> list[int]:
    """The positions of the msgpack values whose JSON has *digits*; of all, if decoding fails."""
    distinct = dict.fromkeys(contents)
    packed = [content for content in distinct if content >= _FIRST_OF_MSGPACK or len(content) == 1]
    with suppress(ValueError, TypeError, RecursionError):
        as_text = list(map(_as_json, map(_decode, packed)))
        packed = [packed[at] for at in _containing(as_text, [digits])]
    found = dict.fromkeys(packed)
    return [at for at, content in enumerate(contents) if content in found] if found else []
