"""The options `retry_on` and `ignore_result`, which the worker applies to a handler's function.

They see only what that function raises, and so no error of a step, of middleware or of the worker.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine
from types import CoroutineType
from typing import Any

from quorate.base.errors import ResourceFailed
from quorate.conversion.annotations import short_repr
from quorate.worker.context import Context

RetryOn = type[Exception] | Collection[type[Exception]]

# An exception is marked and not wrapped, so that middleware and the task's error keep its class.
_IS_UNLISTED = "_quorate_is_unlisted"


class OutcomeOptions:
    """Applies `retry_on` and `ignore_result` to the calls of the handler *name*."""

    def __init__(self, name: str, retry_on: RetryOn | None, *, ignores_result: bool) -> None:
        classes: Any = BaseException if retry_on is None else retry_on
        kinds = tuple(classes) if isinstance(classes, Collection) else (classes,)
        if not all(isinstance(kind, type) and issubclass(kind, BaseException) for kind in kinds):
            raise TypeError(
                f"retry_on of {name!r} must be an exception class or a list of them, not"
                f" {short_repr(retry_on)}"
            )
        self._retried = (*kinds, ResourceFailed)  # `context.get` raises it, but it is the worker's.
        self._ignores_result = ignores_result

    def call(
        self, function: Callable[..., Any], context: Context, /, *args: Any, **kwargs: Any
    ) -> Any:
        """Call *function*. If it is async, so is the result."""
        try:
            result = function(*args, **kwargs)
        except (Exception, SystemExit) as error:
            self._mark(error, context)
            raise
        return self._final_result(result, context)

    async def _awaited(self, work: Coroutine[Any, Any, Any], context: Context) -> Any:
        try:
            result: Any = work
            while isinstance(result, CoroutineType):
                result = await result
        except (Exception, SystemExit) as error:
            self._mark(error, context)
            raise
        return self._final_result(result, context)

    def _final_result(self, result: Any, context: Context) -> Any:
        if isinstance(result, CoroutineType):
            return self._awaited(result, context)
        return None if self._ignores_result else result

    def _mark(self, error: BaseException, context: Context) -> None:
        """Mark an error that `retry_on` does not list. A stopped run may raise any in cleanup."""
        vars(error)[_IS_UNLISTED] = context.cancelled.reason is None and not self._is_listed(error)

    def _is_listed(self, error: BaseException) -> bool:
        if isinstance(error, self._retried):
            return True
        return isinstance(error, BaseExceptionGroup) and all(map(self._is_listed, error.exceptions))


def is_unlisted(error: BaseException) -> bool:
    """Whether a handler has raised *error*, and its `retry_on` does not list it."""
    if isinstance(error.__cause__, StopIteration | SystemExit) and _IS_UNLISTED not in vars(error):
        error = error.__cause__  # The worker has replaced it.
    return vars(error).get(_IS_UNLISTED) is True
