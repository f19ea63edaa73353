"""NaN and the infinities in results and reports. JSON has none, so they are text.

A checkpoint must come back as it was, also without a type. So it has `{"$float": text}`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from types import UnionType
from typing import Any, Union, get_args, get_origin

_MARK = "$float"
_TEXTS = {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}


def as_text(value: Any) -> Any:
    """A copy of a plain value, with text in the place of such numbers."""
    if type(value) is dict:
        return {key: as_text(item) for key, item in value.items()}
    if type(value) is list:
        return list(map(as_text, value))
    return _TEXTS[str(value)] if type(value) is float and not math.isfinite(value) else value


def marked(value: Any) -> Any:
    """Like `as_text`, with a mark around each text."""
    if type(value) is dict:
        return {key: marked(item) for key, item in value.items()}
    if type(value) is list:
        return list(map(marked, value))
    return value if (text := as_text(value)) is value else {_MARK: text}


def unmarked(value: Any) -> Any:
    """Undo `marked`."""
    if type(value) is list:
        return list(map(unmarked, value))
    if type(value) is not dict:
        return value
    if len(value) == 1 and value.get(_MARK) in _TEXTS.values():
        return float(value[_MARK])
    return {key: unmarked(item) for key, item in value.items()}


def places(value: Any, path: tuple[object, ...] = ()) -> Iterator[tuple[object, ...]]:
    """The keys and indexes that lead to each such number in a plain value."""
    if type(value) in (dict, list):
        for key, item in value.items() if type(value) is dict else enumerate(value):
            yield from places(item, (*path, key))
    elif type(value) is float and not math.isfinite(value):
        yield path


def has_floats(hint: Any) -> bool:
    """Whether an annotation that has only JSON's types names `float`."""
    return hint is float or any(map(has_floats, get_args(hint)))


def restored(value: Any, hint: Any) -> Any:
    """Undo `as_text` where *hint*, which has only JSON's types, asks for a float and no string."""
    options = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    if type(value) is str:
        is_number = value in _TEXTS.values() and float in options and str not in options
        return float(value) if is_number else value
    containers = [get_args(option) for option in options if get_origin(option) is type(value)]
    if len(containers) != 1 or not containers[0]:  # The type of the items is not certain.
        return value
    item_hint = containers[0][-1]
    if {str, list, dict}.isdisjoint(map(type, value.values() if type(value) is dict else value)):
        return value  # This is quick, even for a long vector.
    if type(value) is dict:
        return {key: restored(item, item_hint) for key, item in value.items()}
    return [restored(item, item_hint) for item in value]
