"""Copies the values that a handler reports, as the cluster will store them. It does no I/O."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import msgpack

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.conversion import non_finite
from quorate.conversion.annotations import Annotation
from quorate.conversion.encryption.envelopes import encrypt
from quorate.conversion.refusals import UNSENDABLE, explained
from quorate.conversion.scrubbing import OWN, RunSecrets
from quorate.conversion.sizes import Oversized, check_size
from quorate.conversion.values import plain, simplified
from quorate.protocol.wire.encoding import INTEGER_MAX, INTEGER_MIN, Format, Undecodable, decode


@dataclass(frozen=True, slots=True)
class Marked:
    """A result that is converted already, and the text that names its unset fields."""

    form: Any
    unset: str


def marked(form: Any, unset: str | None) -> Any:
    """What to return in place of a result whose *form* no longer shows its unset fields."""
    return form if unset is None else Marked(form, unset)


def kept(value: Any) -> Any:
    """Return a copy of *value* as the cluster will store it, without the worker's own secrets.

    Later changes that the handler makes to *value* do not affect the copy.

    Invalid values are rejected here, because one message can report several tasks, and an invalid
    value would break the whole message.

    Raises:
        TypeError, ValueError, OverflowError: the value cannot be serialized, or is too large.
    """
    return kept_with_size(value)[0]


def finite(kind: str, form: Any) -> Any:
    """The *form* of progress or a checkpoint, or if it has NaN or an infinity, one without them."""
    with suppress(Exception):  # The caller explains any other fault.
        try:
            kept(form)
        except Undecodable:
            return (non_finite.marked if kind == "checkpoint" else non_finite.as_text)(plain(form))
    return form


def kept_checkpoint(value: Any) -> Any:
    """Like `kept`, with an error that names the checkpoint."""
    try:
        return kept(value)
    except ValueError as error:
        raise ValueError(f"the checkpoint cannot be saved: {error}") from None


def kept_with_size(value: Any, bytes_max: int = PAYLOAD_BYTES_MAX) -> tuple[Any, int]:
    """Like `kept`, but also return the serialized size in bytes (0 for None and for integers)."""
    if value is None or (type(value) is int and INTEGER_MIN <= value <= INTEGER_MAX):
        return value, 0
    check_size(value, bytes_max)
    try:
        packed = OWN.overwritten(msgpack.packb(value, default=simplified))
        # The message to the cluster nests the value one level deeper, so `around` allows for that.
        if len(packed) <= bytes_max:
            try:
                return decode(packed, Format.MSGPACK, around=-1), len(packed)
            except Undecodable:  # It may have keys that are not strings, such as numbers.
                packed = OWN.overwritten(msgpack.packb(plain(value)))
        if len(packed) <= bytes_max:  # The second try, with the value that `plain` has converted.
            return decode(packed, Format.MSGPACK, around=-1), len(packed)
    except UNSENDABLE as error:
        raise explained(error, value) or error from None
    raise Oversized(f"the value has {len(packed):,} bytes, the limit is {bytes_max:,}")


def kept_plain(value: Any, bytes_max: int) -> tuple[Any, int] | None:
    """Like `kept_with_size`, or None unless *value* has only JSON's exact types, and fits."""
    if value is None or (type(value) is int and INTEGER_MIN <= value <= INTEGER_MAX):
        return value, 0
    try:
        check_size(value, bytes_max)
        packed = OWN.overwritten(msgpack.packb(value, strict_types=True))
        if len(packed) <= bytes_max:
            return decode(packed, Format.MSGPACK, around=-1), len(packed)
    except (*UNSENDABLE, RecursionError):
        pass
    return None


def kept_encrypted(copy: Any, secrets: RunSecrets, bytes_max: int) -> tuple[Any, int]:
    """Encrypt a *copy* that `kept` has made, as a whole. None stays, because it shows nothing."""
    return kept_with_size(None if copy is None else secrets.run(encrypt, copy), bytes_max)


def kept_result(
    result: Any, returns: Annotation, bytes_max: int, owner: str | None = None
) -> tuple[Any, int]:
    """Like `kept_with_size`, but in a form that the annotation *returns* can read back.

    If that form is lossy, a warning names the *owner*. An encrypted result is already converted.
    """
    kind = type(result)
    is_exact = result is None or kind in returns.exact_types or returns.is_encrypted
    is_checked = is_exact or (owner, kind) in returns.checked
    form = result
    if not is_checked:
        returns.check_size(result)
        form = returns.result_form(result, owner)
    try:
        copy = kept_with_size(form, bytes_max)
    except Undecodable:  # Work that is done must not fail for a NaN.
        copy = kept_with_size(returns.finite_form(form, owner), bytes_max)
    if not is_checked:
        returns.warn_of_losses(result, owner)
    return copy
