"""Tells whether the caller is undoing earlier steps, or cleaning up after them.

A *compensation* undoes steps. It is the code inside an `except` block, or inside
`context.compensating()`. A *cleanup* is the code in a `finally` block, `__exit__` or `__aexit__`.
Only the stack shows a cleanup (`blocks.py`). That is slow, so callers ask for it by *with_cleanup*.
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
    """A block of code that is a compensation or a cleanup, or that is declared to be neither.

    Scopes are compared to tell whether two waits are in the same block.
    """

    compensates: bool
    error: BaseException | None  # The exception that was being handled when the block began.
    task: asyncio.Task[Any] | None  # The asyncio task that runs the block.
    cleanup_frame_id: int | None = None  # The `id` of the innermost frame that cleans up, if any.
    is_shielded: bool = False  # Whether it is inside `context.shielded()`.

    @property
    def is_protected(self) -> bool:
        """Whether its functions and children finish despite a cancel."""
        return self.compensates or self.is_shielded or self.cleanup_frame_id is not None


OUTSIDE = Scope(compensates=False, error=None, task=None)  # The scope of all ordinary code.
_scope: ContextVar[Scope] = ContextVar("quorate.compensation", default=OUTSIDE)
# The exception that was being handled when the worker started. A program may run its whole worker
# in an `except` block, which must not turn all steps into compensations.
of_program: ContextVar[BaseException | None] = ContextVar("quorate.of_program", default=None)


def current(*, with_cleanup: bool = False) -> Scope:
    """The caller's scope. An `except` block begins a new one, also inside `declared`."""
    scope, error = _scope.get(), sys.exception()
    is_new_error = error is not None and error is not scope.error and error is not of_program.get()
    if is_new_error:
        scope = scope._replace(compensates=True, error=error, task=_current_task())
    if with_cleanup and (frame := blocks.cleaning(blocks.of_caller())) is not None:
        # A cleanup inside a compensation belongs to the task that runs the compensation.
        task = scope.task if scope.compensates else _current_task()
        return scope._replace(task=task, cleanup_frame_id=id(frame))
    return scope


@contextlib.contextmanager
def declared(compensates: bool) -> Iterator[None]:
    """Say whether the steps of a block are a compensation."""
    before = _scope.get()
    # Record the exception at hand, or `current` would take it for a new `except` block.
    error = sys.exception() or before.error
    _scope.set(before._replace(compensates=compensates, error=error, task=_current_task()))
    try:
        yield
    finally:
        _scope.set(before)  # `reset` would fail if another asyncio task closes a generator.


@contextlib.contextmanager
def shielded() -> Iterator[None]:
    """Keep a cancel from the waits of a block. Inside an `except` block, they still compensate."""
    before, scope = _scope.get(), current()
    task = scope.task if scope.compensates else _current_task()
    _scope.set(scope._replace(task=task, is_shielded=True))
    try:
        yield
    finally:
        _scope.set(before)


def pass_on(variables: contextvars.Context, *, with_cleanup: bool) -> None:
    """Put the caller's scope into the context *variables* of an asyncio task that it creates.

    The new task has a stack of its own, so it cannot see the blocks that its creator is in.
    """
    scope = current(with_cleanup=with_cleanup)
    # 1. An `except` block calls a coroutine, which catches an error that asyncio throws into it.
    # 2. It creates a task in the same turn, while Python hides what its callers are handling.
    # 3. That task is part of the compensation, which only the callers' bytecode shows.
    looks_ordinary = _scope.get() is OUTSIDE and not scope.compensates
    if with_cleanup and looks_ordinary and blocks.handling(blocks.of_caller()) is not None:
        scope = scope._replace(compensates=True, error=None, task=_current_task())
    # *variables* are usually a copy of the caller's, and then have the stored scope already. But
    # `create_task(context=…)` may give others, so inside an `except` block it is always set.
    if scope is not _scope.get() or sys.exception() is not None:
        # `run` raises if the task shares the very variables of its creator, which are in use.
        with contextlib.suppress(RuntimeError):
            variables.run(_scope.set, scope)


def _current_task() -> asyncio.Task[Any] | None:
    loop = asyncio._get_running_loop()  # Unlike the public function, it does not raise on a thread.
    return None if loop is None else asyncio.current_task(loop)
