"""Read the `error` and the `exception` of a failure, whatever their size and shape.

No value is refused: after a refused report, the task would run again and nobody would learn why.
"""

from __future__ import annotations

import json
import math
from typing import Any

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check
from quorate.protocol.wire.encoding import (
    INTEGER_MAX,
    INTEGER_MIN,
    Format,
    Undecodable,
    decode,
    encode,
    pack,
)
from quorate.protocol.wire.shortening import shortened

EXCEPTION_BYTES_MAX = 32 << 10
ATTRIBUTES_BYTES_MAX = 8 << 10  # In an exception that is too large as a whole.
TYPE_CHARACTERS_MAX = 255
NO_MESSAGE = "the worker has reported no error message"

_EXCEPTION_SCHEMA = {
    "type": "object",
    "properties": {
        "type": {"type": "string", "description": "The class, such as `billing.CardDeclined`."},
        "traceback": {"type": "string", "description": "The traceback, as text of any form."},
        "attributes": {
            "type": "object",
            "additionalProperties": {},
            "description": "Further data, such as an error code.",
        },
    },
}


def decode_leniently(content: bytes) -> object:
    """Decode a JSON report that the strict rules refuse, such as one with a cut-off character.

    Invalid characters are replaced, and numbers that no client could read become text.

    Raises:
        Undecodable: it is not JSON at all.
    """
    try:
        report = json.loads(
            content.decode("utf-8-sig", "replace"),
            strict=False,
            parse_constant=str,
            parse_float=lambda text: float(text) if math.isfinite(float(text)) else text,
            parse_int=lambda text: int(text) if _fits_64_bits(text) else text,
        )
        if isinstance(report, dict):
            for name in ("error", "exception"):
                report[name] = _make_decodable(report.get(name))
        return decode(_encode_json(report), Format.JSON)
    except (ValueError, RecursionError):
        return decode(content, Format.JSON)  # Its error says where the mistake is.


def _fits_64_bits(digits: str) -> bool:
    return len(digits) <= len(str(INTEGER_MAX)) and INTEGER_MIN <= int(digits) <= INTEGER_MAX


def _make_decodable(value: object) -> object:
    """*value*, or its JSON as text if it is nested too deeply."""
    try:
        # `around` leaves two levels of nesting for the objects that will contain the value.
        return decode(_encode_json(value), Format.JSON, around=-2)
    except Undecodable:
        return _encode_json(value).decode()


def _encode_json(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False).encode(errors="replace")


def _read_error(value: object) -> str:
    if value is None:
        raise field_types.refused("must be a string")  # So null counts as omitted.
    return shortened(_to_text(value), PAYLOAD_BYTES_MAX)


def _read_exception(value: object) -> bytes:
    if value is None:
        raise field_types.refused("must be an object")  # So null counts as omitted.
    exception = _normalize(value)
    if len(pack(exception)) <= EXCEPTION_BYTES_MAX:
        return pack(exception)
    exception["attributes"] = _trim_attributes(exception.get("attributes", {}))
    if traceback := exception.pop("traceback", None):
        overhead = len(pack({"traceback": ""})) + 2  # A long text has two bytes for its length.
        bytes_left = EXCEPTION_BYTES_MAX - len(pack(exception)) - overhead
        exception["traceback"] = shortened(traceback, bytes_left)
    return pack(exception)


def _normalize(value: object) -> dict[str, Any]:
    """The stored form. A text or a list is the traceback, and unknown fields are attributes."""
    if not isinstance(value, dict):  # Some languages send `[]` for an empty object.
        value = {} if value == [] else {"traceback": value}
    others: dict[str, Any] = {name: inner for name, inner in value.items() if inner is not None}
    exception: dict[str, Any] = {}
    if type_ := _to_text(others.pop("type", "")):
        is_long = len(type_) > TYPE_CHARACTERS_MAX
        exception["type"] = shortened(type_, TYPE_CHARACTERS_MAX) if is_long else type_
    if "traceback" in others:
        exception["traceback"] = _to_text(others.pop("traceback"))
    if isinstance(others.get("attributes"), dict) or others.get("attributes") == []:
        exception["attributes"] = dict(others.pop("attributes"))
    if others:
        exception["attributes"] = others | exception.get("attributes", {})
    return exception


def _trim_attributes(attributes: dict[str, object]) -> dict[str, object]:
    """The attributes that fit into their limit, plus one that says how many were omitted."""
    kept: dict[str, object] = {}
    bytes_left = ATTRIBUTES_BYTES_MAX
    for name, value in attributes.items():
        if (size := len(pack((name, value)))) <= bytes_left:
            kept[name] = value
            bytes_left -= size
    if omitted := len(attributes) - len(kept):
        kept["…"] = f"{omitted:,} of {len(attributes):,} attributes omitted"
    return kept


def _to_text(value: object) -> str:
    """*value* as text. A list, such as the frames of a backtrace, has a line for each item."""
    if isinstance(value, list):
        return "\n".join(map(_to_text, value))
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return value if isinstance(value, str) else encode(value, Format.JSON).decode()


check_error = Check(_read_error, field_types.string.schema)
check_exception = Check(_read_exception, _EXCEPTION_SCHEMA)
