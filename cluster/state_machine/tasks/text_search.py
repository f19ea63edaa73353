"""Substring search in a task's payload, result and error.

A match can be inside a string value, a field name or a number. JSON and msgpack payloads give the
same results. A search does not change the state, and gives the same results on every node.
"""

from __future__ import annotations

import json
import re
from functools import lru_cache
from typing import NamedTuple

import msgpack

from quorate.cluster.state_machine.model import Task

WORK_MIN = 10
# Searching this many bytes takes about as long as checking one task against simple filters.
BYTES_A_LOOK = 200
_UNPACKED_BYTES_A_LOOK = 16  # The same for msgpack that has to be unpacked.
JSON = "application/json"
MSGPACK = "application/msgpack"
_PART_OF_A_NUMBER = re.compile(r"[-+.eE]*\d[-+.eE\d]*", re.ASCII)
# Before a search, each JSON escape sequence is replaced by a control byte that cannot occur in a
# JSON string. Otherwise a search for `n` would match `\n`.
_ESCAPES = (
    *((rb"\\", b"\x01"), (rb"\"", b"\x02")),
    *((rb"\n", b"\n"), (rb"\r", b"\r"), (rb"\t", b"\t"), (rb"\b", b"\b"), (rb"\f", b"\f")),
)


class _Needle(NamedTuple):
    """The search text, in each encoding in which it can appear in a payload."""

    plain: bytes
    in_json: bytes
    without_escapes: bytes
    may_be_number: bool


def has_text(task: Task, text: str) -> bool:
    """Whether *text* is in the data, the result or the error of *task*."""
    needle = _needle(text)
    if _is_in(needle, task.payload, task.kind.content_type):
        return True
    run = task.run
    if run is None:
        return False
    if run.error is not None and text in run.error:
        return True
    return run.result is not None and _is_in(needle, run.result, run.result_content_type or "")


def work_of(task: Task) -> int:
    """The cost of `has_text` for this task, relative to checking it against simple filters."""
    size = len(task.payload)
    run = task.run
    if run is not None:
        size += len(run.result or b"") + len(run.error or "")
    return WORK_MIN + size // BYTES_A_LOOK


def surcharge_of_text(task: Task, text: str) -> int:
    """What `has_text` may cost beyond `work_of`, because it unpacks msgpack."""
    needle, size, run = _needle(text), 0, task.run
    if task.kind.content_type == MSGPACK and _may_be_in(needle, task.payload):
        size += len(task.payload)
    result = run.result if run is not None and run.result_content_type == MSGPACK else None
    if result is not None and _may_be_in(needle, result):
        size += len(result)
    return size // _UNPACKED_BYTES_A_LOOK


def _may_be_in(needle: _Needle, packed: bytes) -> bool:
    return needle.may_be_number or needle.plain in packed


@lru_cache(maxsize=16)
def _needle(text: str) -> _Needle:
    in_json = json.dumps(text, ensure_ascii=False)[1:-1].encode()
    may_be_number = _PART_OF_A_NUMBER.fullmatch(text) is not None
    return _Needle(text.encode(), in_json, _without_escapes(in_json), may_be_number)


def _is_in(needle: _Needle, payload: bytes, content_type: str) -> bool:
    if content_type == JSON:
        return needle.in_json in payload and _is_in_json(needle, payload)
    if content_type != MSGPACK:
        return needle.plain in payload
    if not _may_be_in(needle, payload):
        return False
    # The matching bytes could be part of a msgpack header or number. Unpack the payload and search
    # its values to be sure.
    try:
        value = msgpack.unpackb(payload, strict_map_key=False)
        in_json = json.dumps(value, ensure_ascii=False, default=_nothing).encode()
    except (ValueError, TypeError):
        # This should not happen for a payload that the gateway wrote. Fall back to searching the
        # raw bytes.
        return needle.plain in payload
    return _is_in_json(needle, in_json)


def _is_in_json(needle: _Needle, payload: bytes) -> bool:
    """Whether the search text occurs in a JSON string or number. All other syntax is ignored."""
    parts = _without_escapes(payload).split(b'"')
    if needle.without_escapes in b'"'.join(parts[1::2]):
        return True
    return needle.may_be_number and needle.plain in b'"'.join(parts[::2])


def _without_escapes(payload: bytes) -> bytes:
    if b"\\" in payload:
        for escape, byte in _ESCAPES:
            payload = payload.replace(escape, byte)
    return payload


def _nothing(_value: object) -> None:
    """Replace a binary value by None, because binary values are not searched."""
