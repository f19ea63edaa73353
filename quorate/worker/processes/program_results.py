"""Makes a task's result of a program's standard output.

The program has done its work by then, so no output may fail the task.
"""

from __future__ import annotations

import json
from codecs import BOM_UTF8
from typing import Any, cast

import msgspec

from quorate.base.values.constants import LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.conversion.scrubbing import OWN, scrubbed
from quorate.protocol.wire.encoding import Format, Undecodable, decode
from quorate.protocol.wire.repacking import packed_json
from quorate.protocol.wire.unreadable import UNREADABLE
from quorate.worker.context import Context
from quorate.worker.outcomes import Completed, UnreportableError
from quorate.worker.runs.calling import completed

_TOO_LARGE = f"exceeds the limit of a result, which is {LARGE_BYTES_MAX:,} bytes"


def result_of(content: bytearray | None, context: Context) -> Completed:
    """JSON if it parses, else text without its last line break, else bytes. None if it is empty.

    *content* is None if it was too large to keep.
    """
    if content is None:
        return _unreadable(_TOO_LARGE, context)
    try:
        packed = packed_json(content, around=-1)
    except Undecodable as error:
        if not _is_document(content):
            return _completed(_text_of(content), context)
        is_small = len(content) <= PAYLOAD_BYTES_MAX // 2
        output = _completed(_text_of(content), context).result if is_small else None
        return _unreadable(f"is JSON that cannot be stored: {error}", context, output)
    is_secret = context._secrets is not None and context._secrets.has_values
    if PAYLOAD_BYTES_MAX < len(packed) <= LARGE_BYTES_MAX and not is_secret:
        return Completed(msgspec.Raw(OWN.overwritten(packed)), len(packed))  # It is only uploaded.
    return _completed(decode(packed, Format.MSGPACK), context)


def _completed(value: Any, context: Context) -> Completed:
    try:
        return cast("Completed", completed(value, context))
    except UnreportableError:  # Packing or encrypting has made it larger.
        return _unreadable(_TOO_LARGE, context)


def _unreadable(reason: str, context: Context, output: Any = None) -> Completed:
    text = scrubbed(f"the standard output {reason}")
    context.log.warning("%s", text)
    result = {UNREADABLE: text, "output": output}
    return Completed(result, len(msgspec.msgpack.encode(result)))


def _is_document(content: bytearray) -> bool:
    """Whether it is an array or an object for a lenient parser. A long number alone is a text."""
    if not content[:1024].removeprefix(BOM_UTF8).lstrip().startswith((b"[", b"{")):
        return False
    try:
        json.loads(content, parse_int=len)  # Python refuses to convert thousands of digits.
    except RecursionError:
        return True
    except ValueError:
        return False
    return True


def _text_of(content: bytearray) -> str | bytes | None:
    try:
        return content.decode().removesuffix("\n").removesuffix("\r") if content else None
    except UnicodeDecodeError:
        return bytes(content)
