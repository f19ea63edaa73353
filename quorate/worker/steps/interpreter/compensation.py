"""Tells whether the caller is undoing earlier steps, or cleaning up after them.

Code counts as undoing steps inside an `except` block, or inside `context.compensating()`.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any, NamedTuple

from quorate.worker.steps.interpreter import blocks


class Scope(NamedTuple):
    """A block of code that is a compensation or a cleanup, or that is declared to be none."""

    compensates: bool
    error: BaseException | None  # The exception that was being handled when the block began.
    task: asyncio.Task[Any] | None  # The asyncio task that runs the block.
    cleanup: int = 0  # The id of the innermost frame that cleans up, if any does.

    @property
    def is_protected(self) -> bool:
        """Whether its functions and children finish despite a cancel."""
        return self.compensates or bool(self.cleanup)


OUTSIDE = Scope(False, None, None)
_scope: ContextVar[Scope] = ContextVar("quorate.compensation", default=OUTSIDE)
# A program may run its whole worker in an `except` block.
of_program: ContextVar[BaseException | None] = ContextVar("quorate.of_program", default=None)


def current(*, with_cleanup: bool = False) -> Scope:
    """The caller's scope. An `except` block begins a new one, also inside `declared`."""
    scope, error = _scope.get(), sys.exception()
    if not (error is None or error is scope.error or error is of_program.get()):
        scope = Scope(True, error, _current_task(), scope.cleanup)
    if with_cleanup and (frame := blocks.cleaning(blocks.of_caller())) is not None:
        task = scope.task if scope.compensates else _current_task()
        return Scope(scope.compensates, scope.error, task, id(frame))
    return scope


@contextlib.contextmanager
def declared(compensates: bool) -> Iterator[None]:
    """Say whether the steps of a block are a compensation."""
    before = _scope.get()
    error = sys.exception() or before.error
    _scope.set(Scope(compensates, error, _current_task(), before.cleanup))
    try:
        yield
    finally:
        _scope.set(before)


def pass_on(variables: contextvars.Context, *, with_cleanup: bool) -> None:
    """Give a new asyncio task the scope of its creator, whose blocks it cannot see."""
    scope = current(with_cleanup=with_cleanup)
    # 1. An `except` block calls a coroutine, which catches an error that asyncio throws into it.
    # 2. It creates a task in the same turn, while Python hides what its callers are handling.
    # 3. That task is part of the compensation, which only the callers' bytecode shows.
    if with_cleanup and _scope.get() is OUTSIDE and not scope.compensates:
        is_hidden = blocks.handling(blocks.of_caller()) is not None
        scope = Scope(True, None, _current_task(), scope.cleanup) if is_hidden else scope
    if scope is not _scope.get() or sys.exception() is not None:
        with contextlib.suppress(RuntimeError):  # The task shares the variables of its creator.
            variables.run(_scope.set, scope)


def _current_task() -> asyncio.Task[Any] | None:
    loop = asyncio._get_running_loop()
    return None if loop is None else asyncio.current_task(loop)
