"""Tells from a frame's bytecode whether it stands in an `except` block, or cleans up.

Python shows an exception that is being handled, but not a `finally` block that none has entered.
The compiler emits that block twice, and only one copy runs while an exception is handled. So a line
is in a `finally` block if its calls lie at different depths of exception handlers.
"""

from __future__ import annotations

import asyncio
import dis
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import lru_cache
from types import CodeType, FrameType
from typing import Any

_CALLER = "quorate.worker.runs.calling"  # The module that calls handlers.
_CATCHES = dis.opmap.get("PUSH_EXC_INFO", 0)  # Each `try` and each `with` compiles to this.
_EXITS = ("__exit__", "__aexit__")
_WORKER_PREFIX = "quorate.worker."
_CODES_MAX = 4_096
# Unless its events are streamed, this package calls an agent's tools at the end of a `with` block.
_WORKS_AT_EXIT = "pydantic_ai"


class _Blocks:
    """The blocks of one function."""

    __slots__ = ("_depths", "_ends", "_entries", "_lines", "_starts", "code", "is_exit")

    def __init__(self, code: CodeType) -> None:
        self.code = code  # Its id is a key, so it must stay alive.
        self._depths: dict[int, int] = {}  # The results of `depth_at`.
        self.is_exit = code.co_name in _EXITS
        bytecode: Any = dis.Bytecode(code)
        self._entries = [(e.start, e.end, e.target) for e in bytecode.exception_entries]
        instructions = list(bytecode) if self._entries else []
        # Each handler begins with this instruction, and is itself covered by the code that ends it.
        self._starts = {op.offset for op in instructions if op.opcode == _CATCHES}
        self._ends = {self._target_of(offset) for offset in self._starts}
        depths = defaultdict(set)
        if self._ends:  # Without handlers, no line can be in a `finally` block.
            for instruction in filter(_runs_other_code, instructions):
                line = instruction.positions and instruction.positions.lineno
                depths[line].add(self.depth_at(instruction.offset))
        # The lines in `finally` blocks: see the module's docstring.
        self._lines = {line for line, line_depths in depths.items() if len(line_depths) > 1}

    def cleans_up(self, frame: FrameType) -> bool:
        return self.is_exit or (bool(self._lines) and frame.f_lineno in self._lines)

    def depth_at(self, offset: int) -> int:
        """How many exceptions the function is handling at this instruction."""
        if offset in self._depths:
            return self._depths[offset]
        depth = 0
        target = self._target_of(offset) if self._ends else None
        while target is not None:  # Follow an exception on its way out of the function.
            # Each handler that it leaves counts, unless it has entered that one on the way.
            if target in self._ends:
                depth += 1
            if target in self._starts:
                depth -= 1
            target = self._target_of(target)
        self._depths[offset] = depth
        return depth

    def catches_at(self, offset: int) -> bool:
        """Whether this instruction is inside a `try` or a `with`."""
        target = self._target_of(offset)
        while target is not None and target not in self._starts:
            target = self._target_of(target)
        return target is not None

    def _target_of(self, offset: int) -> int | None:
        """Where an exception at *offset* jumps to, or None if it leaves the function."""
        return next((target for start, end, target in self._entries if start <= offset < end), None)


_cache: dict[int, _Blocks] = {}


def of_caller() -> list[FrameType]:
    """The frames of the calling asyncio task or thread, innermost first, without the worker's."""
    loop = asyncio._get_running_loop()
    if loop is None:
        return of_stack(sys._getframe(1))
    task = asyncio.current_task(loop)
    outermost = None if task is None else getattr(task.get_coro(), "cr_frame", None)
    return [] if outermost is None else of_stack(sys._getframe(1), outermost)


def of_stack(frame: FrameType | None, outermost: FrameType | None = None) -> list[FrameType]:
    """*frame* and its callers, up to *outermost* or to the handler, without the worker's."""
    frames = []
    while frame is not None:
        module = frame.f_globals.get("__name__") or ""
        if module == _CALLER:
            break
        if not module.startswith(_WORKER_PREFIX):
            frames.append(frame)
        frame = None if frame is outermost else frame.f_back
    return frames


def of_task(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """The frames of an asyncio task that is waiting, outermost first."""
    waiting: Any = task.get_coro()
    while (frame := getattr(waiting, "cr_frame", None)) is not None:
        yield frame
        waiting = waiting.cr_await


def cleaning(frames: Iterable[FrameType]) -> FrameType | None:
    """The first of *frames* that is in a `finally` block, or is `__exit__` or `__aexit__`."""
    called = None
    for frame in frames:
        if _blocks_of(frame).cleans_up(frame):
            # `contextlib` resumes a generator in its `__exit__`. For an agent, that is no cleanup.
            is_in_contextlib = _package_of(frame) == "contextlib"
            if not (called and is_in_contextlib and _package_of(called) == _WORKS_AT_EXIT):
                return frame
        called = frame
    return None


def handling(frames: Iterable[FrameType]) -> FrameType | None:
    """The first of *frames* that is handling an exception."""
    return next((frame for frame in frames if _blocks_of(frame).depth_at(frame.f_lasti)), None)


def is_guarded(frame: FrameType) -> bool:
    """Whether *frame* stands inside a `try` or a `with`, so that closing it may run code."""
    return _blocks_of(frame).catches_at(frame.f_lasti)


def may_catch() -> bool:
    """Whether any code between the start of the handler and the caller can see an exception."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        module = frame.f_globals.get("__name__") or ""
        if module == _CALLER:
            return False
        # Every second byte of the code is an opcode.
        if not module.startswith(_WORKER_PREFIX) and _CATCHES in frame.f_code.co_code[::2]:
            return True
        frame = frame.f_back
    return True  # The caller is not the handler's own asyncio task or thread.


@lru_cache(maxsize=_CODES_MAX)
def nonlocal_in(code: CodeType) -> frozenset[str]:
    """The variables that this code, or a function inside it, assigns with `nonlocal`."""
    stored = (each.argval for each in dis.get_instructions(code) if each.opname == "STORE_DEREF")
    inner = (nonlocal_in(each) for each in code.co_consts if type(each) is CodeType)
    return frozenset(code.co_freevars).intersection(stored).union(*inner)


def _package_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _blocks_of(frame: FrameType) -> _Blocks:
    blocks = _cache.get(id(frame.f_code))  # The hash of a code object takes long to compute.
    if blocks is None:
        if len(_cache) >= _CODES_MAX:
            _cache.clear()
        blocks = _cache[id(frame.f_code)] = _Blocks(frame.f_code)
    return blocks


def _runs_other_code(instruction: dis.Instruction) -> bool:
    """Whether it calls, awaits or iterates. Leaving `with` after an exception does not count.

    That instruction has the line of the block, which would then look like a `finally` block.
    """
    name = instruction.opname
    if name == "GET_AWAITABLE":
        return not instruction.arg  # The argument is 0 for `await`, and 1 or 2 for `async with`.
    is_call = name.startswith("CALL") and not name.startswith("CALL_INTRINSIC")
    return is_call or name in ("GET_ANEXT", "FOR_ITER")
