"""Finds objects that were read as one class of a union, but may be faulty ones of another.

Pydantic ignores unknown fields, so it reads a `Partial(charge, cents)` with invalid cents as a
`Full(charge)`. clients/typescript/src/undeclared.ts has this rule for TypeScript.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from difflib import get_close_matches
from functools import lru_cache
from typing import Any, NamedTuple, get_args

from quorate.conversion.dropped_fields import (
    handles_extra_keys,
    has_custom_init,
    may_take,
    shapes_by_key,
)
from quorate.conversion.shapes.base import Shape, Validated
from quorate.conversion.shapes.containers import Entries, Items
from quorate.conversion.shapes.records import Record
from quorate.conversion.shapes.unions import Choice

_RESEMBLANCE_MIN = 0.75
# These validators get the plain data first, so they may use keys that the class lacks.
_READING_FIRST = ("BeforeValidator", "WrapValidator", "PlainValidator")


class Doubt(NamedTuple):
    """A key that the chosen class drops, although another class may have been meant."""

    chosen: Record
    rival: Record
    data: dict[str, Any]
    key: str
    is_strong: bool  # Whether the rival has such a field, or lacks one with a similar name.

    def __str__(self) -> str:
        chosen, rival = self.chosen.kind.__name__, self.rival.kind.__name__
        text = f"{chosen} would drop {self.key!r:.100}, which may be meant for {rival}"
        reason = self.rival.refusal_of(self.data)
        return f"{text}: {reason}" if reason else text


@lru_cache(maxsize=4_096)
def has_rivals(shape: Shape) -> bool:
    """Whether `doubts` can find anything in values of this shape."""
    return any(
        sum(any(isinstance(part, Record) for part in option.walk()) for option in union.options) > 1
        for union in shape.walk()
        if isinstance(union, Choice)
    )


def doubts(shapes: Iterable[Shape | None], data: Any, value: Any) -> Iterator[Doubt]:
    """Compare the plain *data* with the *value* that was read from it as one of the *shapes*."""
    if type(data) is not dict and type(data) is not list:
        return
    options = _options(*shapes)
    while options and getattr(type(value), "__pydantic_root_model__", False):
        value = value.root
    if options and type(data) is dict:
        yield from _in_object(options, data, value)
    elif options and isinstance(value, list | tuple | deque) and len(value) == len(data):
        lists = [part.parts for part in options if isinstance(part, Items) and part.parts]
        # A list has one shape for all items, and a tuple has one for each. `%` serves both.
        for at, pair in enumerate(zip(data, value, strict=True)):
            yield from doubts([parts[at % len(parts)] for parts in lists], *pair)


@lru_cache(maxsize=4_096)
def _options(*shapes: Shape | None) -> list[Shape]:
    """The classes and containers among *shapes*, unless they leave nothing to confuse."""
    found = list(dict.fromkeys(_unwrapped(shapes)))
    return found if len(found) > 1 or any(map(has_rivals, found)) else []


def _unwrapped(shapes: Iterable[Shape | None]) -> Iterator[Shape]:
    for shape in shapes:
        if isinstance(shape, Validated):
            if not any(type(note).__name__ in _READING_FIRST for note in get_args(shape.hint)):
                yield from _unwrapped(shape.parts)
        elif isinstance(shape, Choice) or (isinstance(shape, Record) and shape.is_root):
            yield from _unwrapped(shape.parts)
        elif isinstance(shape, Record | Items | Entries):
            yield shape


def _in_object(options: list[Shape], data: dict[str, Any], value: Any) -> Iterator[Doubt]:
    """Compare the class that was chosen for *data* with its rivals, then search its fields."""
    records = [option for option in options if isinstance(option, Record)]
    held = [
        record
        for record in records
        if (record.holds(value) if record.is_dict else record.kind is type(value))
    ]
    if not held:
        if isinstance(value, Mapping) and len(value) == len(data):
            inner = [option.parts[1] for option in options if isinstance(option, Entries)]
            for pair in zip(data.values(), value.values(), strict=True):
                yield from doubts(inner, *pair)
        return
    chosen = min(held, key=lambda record: len(record.members))  # Several TypedDicts may hold it.
    if handles_extra_keys(chosen) or has_custom_init(chosen):
        return
    chosen_shapes = shapes_by_key(chosen)
    if not data.keys() <= chosen_shapes.keys():
        for rival in records:
            if rival is not chosen:
                yield from _compare_with_rival(chosen, rival, data)
    for member, _ in chosen.members:
        key = next((path[0] for path in member.read_from if path[0] in data), member.written_as)
        if type(data.get(key)) in (dict, list) and chosen_shapes.get(key):
            rivals = (record for record in records if record is chosen or may_take(record, data))
            shapes = [shapes_by_key(rival).get(key) for rival in rivals]
            yield from doubts(shapes, data[key], chosen.fields_of(value).get(member.name))


def _compare_with_rival(chosen: Record, rival: Record, data: dict[str, Any]) -> Iterator[Doubt]:
    """Yield a doubt for each key that *chosen* drops, if *data* may be meant for *rival*."""
    chosen_shapes, rival_shapes = shapes_by_key(chosen), shapes_by_key(rival)
    used = data.keys() & {*chosen_shapes, *getattr(chosen.kind, "__dataclass_fields__", ())}
    for key in used:
        ours, theirs = chosen_shapes.get(key), rival_shapes.get(key)
        if ours and theirs and ours.choices and theirs.choices and data[key] not in theirs.choices:
            return  # A tag tells them apart.
    rival_has_all = used <= rival_shapes.keys()
    omitted = [key.lower() for key in rival_shapes if key not in data and key not in chosen_shapes]
    dropped = (key for key in data if key not in used)
    for key in dropped:
        if key in rival_shapes and (rival_has_all or may_take(rival, data)):
            yield Doubt(chosen, rival, data, key, is_strong=True)
        elif rival_has_all and omitted:  # The key may be a misspelt field of the rival.
            similar = get_close_matches(str(key).lower(), omitted, cutoff=_RESEMBLANCE_MIN)
            yield Doubt(chosen, rival, data, key, is_strong=bool(similar))
