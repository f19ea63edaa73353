"""Tells whether the caller is undoing earlier steps: it handles an exception, or says so itself."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import opcode
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import Any, NamedTuple


class Scope(NamedTuple):
    """A block of code that is a compensation, or that is declared to be none."""

    compensates: bool
    error: BaseException | None  # The exception that was being handled when the block began.
    task: asyncio.Task[Any] | None  # The asyncio task that runs the block.


_CATCHES = opcode.opmap["PUSH_EXC_INFO"]  # Each `try` and each `with` compiles to this.
_CALLER = "quorate.node.worker.runs.calling"  # The module that calls handlers.
_OWN = "quorate.node.worker."
_OUTSIDE = Scope(False, None, None)
_scope: ContextVar[Scope] = ContextVar("quorate.compensation", default=_OUTSIDE)
# A program may run its whole worker in an `except` block.
of_program: ContextVar[BaseException | None] = ContextVar("quorate.of_program", default=None)


def current() -> Scope:
    """The caller's scope. An `except` block begins a new one, also inside `declared`."""
    scope, error = _scope.get(), sys.exception()
    if error is None or error is scope.error or error is of_program.get():
        return scope
    return Scope(True, error, _current_task())


@contextlib.contextmanager
def declared(compensates: bool) -> Iterator[None]:
    """Say whether the steps of a block are a compensation."""
    before = _scope.get()
    _scope.set(Scope(compensates, sys.exception() or before.error, _current_task()))
    try:
        yield
    finally:
        _scope.set(before)


def is_possible() -> bool:
    """Whether any code between the start of the handler and the caller can see an exception."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None:
        module = frame.f_globals.get("__name__") or ""
        if module == _CALLER:
            return False
        if not module.startswith(_OWN) and _CATCHES in frame.f_code.co_code[::2]:
            return True
        frame = frame.f_back
    return True  # The caller is not the handler's own asyncio task or thread.


def pass_on(variables: contextvars.Context, error: BaseException | None) -> None:
    """Give a new asyncio task the scope of its creator, whose *error* it cannot see."""
    if error is not None:
        with contextlib.suppress(RuntimeError):  # The task shares the variables of its creator.
            variables.run(_scope.set, current())


def _current_task() -> asyncio.Task[Any] | None:
    loop = asyncio._get_running_loop()
    return None if loop is None else asyncio.current_task(loop)
