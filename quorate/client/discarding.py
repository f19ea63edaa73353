"""Tells whether a caller discards the result of a call. It says so only if that is certain."""

from __future__ import annotations

import dis
from types import FrameType


def discards_result(caller: FrameType, *, is_awaited: bool) -> bool:
    """Whether the call or the `await` at which *caller* stands is a statement of its own.

    A coroutine that runs as an asyncio task has the event loop as its caller, which awaits nothing.
    """
    code = list(dis.get_instructions(caller.f_code))
    current = [each for each in code if each.offset <= caller.f_lasti][-1]
    if not current.opname.startswith("SEND" if is_awaited else "CALL"):
        return False
    start = current.argval if is_awaited else current.offset + 1
    following = (each.opname for each in code if each.offset >= start)
    return next((name for name in following if name != "END_SEND"), None) == "POP_TOP"
