"""Calls a handler inside its middleware: on the event loop, or on a thread.

The worker's middleware also wraps the wait for a handler's process. `executor.py` decides which of
these functions a run needs, and what their exceptions mean.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractContextManager
from dataclasses import dataclass
from types import CoroutineType
from typing import Any, cast

from quorate.base.values.constants import LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from quorate.worker.context import Context
from quorate.worker.kept_values import Marked, kept_encrypted, kept_result, kept_with_size
from quorate.worker.outcomes import (
    Completed,
    GivenBack,
    HandlerCancelledError,
    Suspended,
    UnreportableError,
    exited,
)
from quorate.worker.steps.running.engine import Engine

Enter = Callable[[], AbstractContextManager[Any, None]]  # Enters the middleware of a run.
Returned = Completed | Suspended

_NOT_STOPPED = "the handler raised CancelledError, although its run was not stopped"


@dataclass(frozen=True, slots=True)
class Unfinished:
    """A coroutine that a handler returned on its thread, and the middleware that is still open.

    This happens if a decorator wraps an async handler in a plain function.
    """

    work: Coroutine[Any, Any, Any]
    middleware: AbstractContextManager[Any, None]

    async def finish(self, context: Context) -> Returned:
        """Run the coroutine, and exit the middleware."""
        return await on_loop(lambda: self.middleware, lambda: self.work, context)

    def close(self) -> None:
        """End a run that was stopped. If `finish` has run, this does nothing."""
        self.work.close()
        # Leave the middleware as if the handler had been cancelled inside it.
        with contextlib.suppress(asyncio.CancelledError, Exception), self.middleware:
            raise asyncio.CancelledError


def unless_stalled(
    has_stalled: Callable[[], bool], enter: Enter
) -> AbstractContextManager[Any, None]:
    """*enter* a run. If handlers block the event loop, a hundred must not wait behind them."""
    if has_stalled():
        raise GivenBack("other async handlers have blocked the event loop", has_started=False)
    return enter()


async def on_loop(enter: Enter, call: Callable[[], Awaitable[Any]], context: Context) -> Returned:
    """Await the handler that *call* starts. If it has used steps, they decide the outcome."""
    try:
        with enter():
            try:
                result, raised = None, None
                try:
                    # Create the coroutine only here. If it were created earlier and the run were
                    # stopped before it began, the coroutine would never be awaited.
                    result = await call()
                    while isinstance(result, CoroutineType):
                        result = await result
                    if context._has_saved_steps:
                        _open_saved_steps(context)
                except BaseException as error:
                    if context._workflow is None or isinstance(error, GeneratorExit):
                        raise
                    raised = error  # `engine.outcome` raises it, or something in its place.
                if context._workflow is not None:
                    _forget_cancels()
                    engine = cast("Engine", context._engine)
                    if (finishing := engine.close(raised)) is not None:
                        await asyncio.wrap_future(finishing)
                    result = engine.outcome(result, raised)
            except (SystemExit, KeyboardInterrupt) as error:  # Both would stop the event loop.
                raise exited(error) from error
            except asyncio.CancelledError as error:
                if context.cancelled.reason is not None:
                    raise
                raise HandlerCancelledError(_NOT_STOPPED) from error
            try:
                return completed(result, context, PAYLOAD_BYTES_MAX)
            except UnreportableError:  # A large result takes long to copy, so use a thread.
                pass
            return await asyncio.to_thread(completed, result, context)
    except (SystemExit, KeyboardInterrupt) as error:  # Middleware has raised it.
        raise exited(error) from error


def on_thread(enter: Enter, call: Callable[[], Any], context: Context) -> Returned | Unfinished:
    """Call a plain handler on the current thread."""
    middleware = enter()
    try:
        try:
            result = call()
        except SystemExit as error:
            raise exited(error) from error
        # A future cannot hold a StopIteration, so convert it as in PEP 479.
        except StopIteration as error:
            raise RuntimeError("handler raised StopIteration") from error
        if isinstance(result, CoroutineType):
            return Unfinished(result, middleware)
        outcome = completed(result, context)
    except BaseException:
        with middleware:
            raise
    with middleware:
        return outcome


def with_steps(call: Callable[[], Any], context: Context) -> Any:
    """Call a plain handler. If it has used steps, they decide what this returns or raises."""
    result, raised = None, None
    try:
        result = call()
        if context._has_saved_steps and not isinstance(result, CoroutineType):
            _open_saved_steps(context)
    except BaseException as error:
        if context._workflow is None:
            raise
        raised = error
    if context._workflow is None or isinstance(result, CoroutineType):
        return result
    engine = cast("Engine", context._engine)
    if (finishing := engine.close(raised)) is not None:
        finishing.result()
    return engine.outcome(result, raised)


def _open_saved_steps(context: Context) -> None:
    """Let the saved steps judge a replay that has returned before its first step."""
    if context._workflow is None and context.is_replaying:
        context._open_workflow()


def _forget_cancels() -> None:
    """Clear pending cancels: since Python 3.13, a failing `TaskGroup` repeats a suspension's."""
    task = asyncio.current_task()
    while task is not None and task.cancelling():
        task.uncancel()


def completed(result: Any, context: Context, bytes_max: int = LARGE_BYTES_MAX) -> Returned:
    """The outcome of a run whose handler has returned *result*."""
    if type(result) is Suspended or type(result) is Completed:  # A program makes its own outcome.
        return result
    try:
        returns = context._returns
        if type(result) is Marked:  # It is encrypted, or comes from a handler's process.
            return Completed(*kept_with_size(result.form, bytes_max), result.unset)
        if result is None or returns is None:
            return Completed(*kept_with_size(result, bytes_max))
        if returns.is_untyped and (secrets := context._secrets) is not None and secrets.has_values:
            copy = kept_result(result, returns, bytes_max)[0]
            return Completed(*kept_encrypted(copy, secrets, bytes_max))
        # A shortcut for results that need no conversion. A float does if it is not finite.
        if type(result) in returns.exact_types and type(result) is not float:
            return Completed(*kept_with_size(result, bytes_max))
        return Completed(*kept_result(result, returns, bytes_max), returns.unset_text(result))
    except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
        raise UnreportableError(error) from None
