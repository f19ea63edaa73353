"""Says which part of a value cannot be sent, and what to send instead.

It searches the value in Python, so call it only after an encoder or a node has refused the value.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from quorate.conversion.sizes import Oversized
from quorate.conversion.values import plain, simplified, will_encrypt, with_text_keys
from quorate.protocol.wire.encoding import DEPTH_MAX, INTEGER_MAX, INTEGER_MIN

UNSENDABLE = (TypeError, ValueError, OverflowError)  # What the encoders raise.

_STEPS_MAX = 12  # How many keys and indexes of a path a message shows.
_KEY_CHARACTERS_MAX = 40


def explained(
    error: Exception, value: object, prefix: str = "", *, converts_keys: bool = True
) -> Exception | None:
    """Return *error* with a message about the first part of *value* that cannot be sent.

    The error keeps its class, which programs may catch. None if there is no such part.
    """
    if isinstance(error, Oversized):  # The search would take long, and find nothing.
        return None
    path: list[object] = []
    try:
        _check(value, path, [], converts_keys=converts_keys)
    except UNSENDABLE as reason:
        # The keys of an encrypted dict are secret too.
        where = f"in {place_of(path)}, " if path and not will_encrypt.get() else ""
        text = f"{prefix}{where}{reason}"
    else:
        return None
    if isinstance(error, UnicodeEncodeError):  # Its message does not come from its arguments.
        error.reason = text
        return error
    error.args = (text,)
    return error


def placed_plain(value: object) -> Any:
    """Like `plain`, but an error names the place."""
    try:
        return plain(value)
    except UNSENDABLE as error:
        raise explained(error, value) or error from None


def place_of(path: Sequence[object]) -> str:
    """Write the keys and indexes that lead to a part, as in `items.0.price`."""
    steps = (repr(str(step)[:_KEY_CHARACTERS_MAX])[1:-1] for step in path[:_STEPS_MAX])
    return ".".join(steps) + ("…" if len(path) > _STEPS_MAX else "")


def _check(value: Any, path: list[object], parents: list[Any], *, converts_keys: bool) -> None:
    """If it raises, *path* leads to the cause. *parents* has the containers on that path."""
    simple = simplified(value)
    if not isinstance(simple, dict | list | tuple):
        _check_scalar(simple)
        return
    if any(parent is value for parent in parents):
        raise ValueError("the value contains itself: refer to it by an id")
    if len(parents) >= DEPTH_MAX - 1:
        raise ValueError(f"the value is nested deeper than {DEPTH_MAX - 1} levels")
    if isinstance(simple, dict):
        _check_keys([simplified(key) for key in simple], converts_keys=converts_keys)
    inside = [*parents, value]
    for step, part in simple.items() if isinstance(simple, dict) else enumerate(simple):
        path.append(step)
        _check(part, path, inside, converts_keys=converts_keys)
        path.pop()


def _check_keys(keys: list[Any], *, converts_keys: bool) -> None:
    with_text_keys([(key, None) for key in keys])
    for key in keys:
        _check_scalar(key)
        if not (converts_keys or isinstance(key, str)):
            kind = type(key).__name__
            raise TypeError(
                f"a dict's keys must be strings, not {kind}: convert them, or annotate the"
                f" handler's parameter with dict[{kind}, …]"
            )


def _check_scalar(value: object) -> None:
    if isinstance(value, int) and not INTEGER_MIN <= value <= INTEGER_MAX:
        bits = value.bit_length() + (value < 0)
        raise OverflowError(
            f"an integer of {bits} bits does not fit into 64 bits: send it as a str or a Decimal"
        )
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"the number {value} is not finite: send None or a str instead")
    if isinstance(value, str) and not value.isascii():
        try:
            value.encode()
        except UnicodeEncodeError as error:
            raise ValueError(
                f"a string has a lone surrogate at index {error.start}: send bytes instead"
            ) from None
