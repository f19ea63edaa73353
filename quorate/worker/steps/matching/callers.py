"""Reads the code that makes a step. Call these functions while that code is on the stack."""

from __future__ import annotations

import dis
import sys
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import islice
from types import CodeType, FrameType
from typing import Any

from quorate.client.signals import Signal

CODES_MAX = 1_024
# What an `await` or a call consists of in some versions of Python, besides its main instruction.
_DETAILS = frozenset({
    "LOAD_CONST", "LOAD_COMMON_CONSTANT", "PUSH_NULL", "SEND", "RESUME",
    "JUMP_BACKWARD_NO_INTERRUPT", "END_SEND", "PRECALL",
})  # fmt: skip
_DROPS = {("GET_AWAITABLE", "YIELD_VALUE", "POP_TOP"), ("result", "CALL", "POP_TOP")}


def is_literal(name: str) -> bool:
    """Whether the code that calls `context.step` has *name* as a constant."""
    caller = next(_callers(), None)
    return caller is not None and name in caller.f_code.co_consts


def is_fixed(name: str) -> bool:
    """Whether the handler's code spells out *name* and its scopes, so that they name no item."""
    missing = set(name.split("/"))
    for caller in _callers():
        code = caller.f_code
        for value in (*code.co_consts, *map(caller.f_globals.get, code.co_names)):
            if type(text := value.name if type(value) is Signal else value) is str:
                missing.difference_update(text.split("/"))
    return not missing


def loop_values() -> list[Any]:
    """The values that the variables of the handler's `for` loops have now."""
    return [
        caller.f_locals.get(name)
        for caller in _callers()
        for name in _loop_variables(caller.f_code)
    ]


def drops_result() -> bool:
    """Whether the caller's whole statement is `await context.step(…)`, or that with `.result()`.

    The step may also be the item of a generator in `context.all`. False for any other form.
    """
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        if not _is_in(frame, "quorate.worker."):
            following = _following(frame.f_code, frame.f_lasti)
            is_item = frame.f_code.co_name == "<genexpr>" and following[0] == "YIELD_VALUE"
            if not (is_item and frame.f_back and _is_in(frame.f_back, "quorate.worker.")):
                return following in _DROPS
        frame = frame.f_back
    return False


def _callers() -> Iterator[FrameType]:
    """The frames of the handler's code, from the innermost one."""
    frame: FrameType | None = sys._getframe(1)
    while frame and _is_in(frame, "quorate.worker."):
        frame = frame.f_back
    while frame and not _is_in(frame, "quorate.worker.", "asyncio."):
        yield frame
        frame = frame.f_back


def _is_in(frame: FrameType, *packages: str) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(packages)


@lru_cache(maxsize=CODES_MAX)
def _loop_variables(code: CodeType) -> Sequence[str]:
    names: list[str] = []
    unassigned = 0  # How many variables of a loop are yet to come.
    for each in dis.get_instructions(code):
        if each.opname in ("FOR_ITER", "GET_ANEXT"):
            unassigned = 1
        elif unassigned and each.opname == "UNPACK_SEQUENCE":
            unassigned += each.argval - 1
        elif unassigned and each.opname.startswith(("STORE_FAST", "STORE_DEREF")):
            # Since Python 3.13, an instruction may store two variables, or store one and load one.
            stored = each.argval if type(each.argval) is tuple else (each.argval,)
            stored = stored[: min(unassigned, each.opname.count("STORE"))]
            names += stored
            unassigned -= len(stored)
    return names


@lru_cache(maxsize=CODES_MAX)
def _following(code: CodeType, offset: int) -> tuple[str, ...]:
    """The three instructions after *offset*. One that loads an attribute is given as its name."""
    names = (
        each.argval if each.opname in ("LOAD_ATTR", "LOAD_METHOD") else each.opname
        for each in dis.get_instructions(code)
        if each.offset > offset and each.opname not in _DETAILS
    )
    return tuple(islice(names, 3))
