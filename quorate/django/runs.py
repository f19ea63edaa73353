"""One run of a Django task in a worker: its `TaskResult`, and the signals at its start and end.

The signal at the end says what the cluster will record for this attempt.
"""

from __future__ import annotations

import asyncio
import traceback
from contextlib import nullcontext
from types import TracebackType
from typing import Any

from asgiref.sync import sync_to_async
from django.utils import timezone

from quorate.base.errors import QuorateError
from quorate.client import read_only
from quorate.client.blocking import BlockingClient
from quorate.client.current_run import around_handler
from quorate.client.errors import Forbidden
from quorate.conversion.shapes.losses import Loss
from quorate.django import results, reuse
from quorate.django.backend import QuorateBackend, check_arguments
from quorate.django.failure_logs import as_warning, is_heard
from quorate.django.interface import (
    Task,
    TaskContext,
    TaskError,
    TaskResult,
    TaskResultStatus,
    task_finished,
    task_started,
)
from quorate.django.json_values import as_json, normalized_arguments
from quorate.django.open_transactions import check_committed
from quorate.django.threads import DatabaseThread
from quorate.runtime import once
from quorate.worker.context import Context, GiveUp, NotStarted, is_mistake
from quorate.worker.kept_values import kept
from quorate.worker.retry import Retry
from quorate.worker.steps import adapters
from quorate.worker.steps.errors import is_saved

# The clients whose tokens may not read tasks. The role `work` does not include that.
_forbidden_clients: set[BlockingClient] = set()


class ResultNotJson(GiveUp):
    """A task's result cannot be stored. Django sees the cause's type, as with its own backends."""

    _is_mistake = True

    def __init__(self, cause: Exception) -> None:
        super().__init__(f"the result is not JSON: {cause}")
        kind = TypeError if isinstance(cause, TypeError) else ValueError
        setattr(self, results.STANDS_FOR, _path_of(kind))


class DjangoTaskRun:
    """One run of a Django task: calls its function, and sends Django's signals around the call."""

    def __init__(
        self,
        task: Task[..., Any],
        backend: QuorateBackend,
        context: Context,
        args: list[Any],
        kwargs: dict[str, Any],
    ) -> None:
        """Raises `NotStarted` if the function does not take the arguments.

        A newer version of the application may have submitted them, which another worker may run.
        """
        try:
            check_arguments(task, args, kwargs)
        except TypeError as error:
            raise NotStarted(str(error)) from None
        self._task = task
        self._backend = backend
        self._context = context
        self._args = args
        self._kwargs = kwargs
        self._known_result: TaskResult[Any] | None = None
        self._thread = DatabaseThread()
        context._around_step = self._thread.around_step

    def call(self) -> Any:
        """Run a plain task, and return its result as JSON."""
        with self._thread:
            self._begin()
            try:
                return self._complete(self._call())
            except BaseException as error:
                self._fail(error)
                raise

    async def call_async(self) -> Any:
        """Run an async task, and return its result as JSON."""
        try:
            async with self._thread.around_async_task(self._context):
                return await self._call_async()
        except Exception as error:
            # Remove the frames that were added while the exception passed between threads.
            error.__traceback__ = _frames_of_task(error)
            raise

    async def _call_async(self) -> Any:
        await sync_to_async(self._begin_async_task)()
        try:
            value = await self._call()
            return await sync_to_async(self._complete_async_task)(value)
        except (Exception, SystemExit, asyncio.CancelledError) as error:
            await sync_to_async(self._fail)(error)
            raise

    def _begin_async_task(self) -> None:
        reuse.begin()  # No middleware runs on this thread.
        self._begin()

    def _begin(self) -> None:
        """Read the task and send `task_started`, unless nobody would notice either."""
        task, context = self._task, self._context
        is_plain = context._first_attempt is not None and context.queue == task.queue_name
        if is_plain and not (task.takes_context or is_heard(task_started)):
            return
        try:
            self._known_result = self._read()
        except QuorateError as error:  # With `NotStarted`, the task does not use up an attempt.
            raise NotStarted(str(error)) from None
        self._send(task_started)

    @property
    def _result(self) -> TaskResult[Any]:
        if self._known_result is None:  # The lease has all of it.
            self._known_result = self._read()
        return self._known_result

    def _send(self, signal: Any) -> None:
        if read_only.is_on():  # The receivers must not record a run of `quorate_check`.
            return
        with around_handler():  # A receiver may enqueue, also in each run of a workflow.
            signal.send_robust(type(self._backend), task_result=self._result)

    def _read(self) -> TaskResult[Any]:
        """The task's state. For a first attempt, the lease has all of it, which saves a request."""
        backend, context = self._backend, self._context
        is_needed = context._first_attempt is None and not read_only.is_on()
        if is_needed and backend.client not in _forbidden_clients:
            try:
                return backend.read(context.task_id, self._task)
            except Forbidden:
                once.mark(_forbidden_clients, backend.client)
        stored = results.from_lease(context, {"args": self._args, "kwargs": self._kwargs})
        task = results.as_submitted(self._task, stored, backend.alias)
        runs = results.only_run(stored) or results.runs_from((), stored)
        return results.result_of(stored, task, runs)

    def _call(self) -> Any:
        if (result := self._known_result) is None:
            args, kwargs = normalized_arguments(self._args, self._kwargs)
            return self._task.func(*args, **kwargs)
        context = [TaskContext(task_result=result)] if self._task.takes_context else []
        return self._task.func(*context, *result.args, **result.kwargs)

    def _complete_async_task(self, value: Any) -> Any:
        check_committed()  # No middleware sees the connections of this thread.
        return self._complete(value)

    def _complete(self, value: Any) -> Any:
        try:
            normalized = kept(as_json(value))
        except Loss as loss:
            raise ResultNotJson(TypeError(loss.described(is_secret=False))) from None
        except (TypeError, ValueError, OverflowError) as error:
            raise ResultNotJson(error) from error
        if self._has_lost_task:
            self._fail(None)
        elif self._known_result is not None or is_heard(task_finished):
            self._finish(TaskResultStatus.SUCCESSFUL, _return_value=normalized)
        return normalized

    @property
    def _stop_reason(self) -> str | None:
        """Why the worker has stopped the run, if that has a bearing on its outcome."""
        cancelled = self._context.cancelled
        return None if cancelled.is_merely_late else cancelled.reason

    @property
    def _has_lost_task(self) -> bool:
        """Whether the outcome no longer counts. It still does if a cancellation came too late."""
        return self._stop_reason not in {None, "cancelled"}

    def _fail(self, error: BaseException | None) -> None:
        """Send `task_finished` for a run without a result. *error* is None if it lost its task."""
        reason = self._stop_reason
        step_failure = adapters.failure(self._context)
        if reason == "suspended":  # The attempt goes on in a later run.
            return
        if reason == "failed" and step_failure is not None:
            error, reason = step_failure, None  # The task itself never sees it.
        elif adapters.has_shown_cancel(self._context):
            reason = reason or "cancelled"
        if isinstance(error, Retry) and not error.counts and reason is None:  # Not a failure.
            results.change(self._result, status=TaskResultStatus.READY)
            self._send(task_finished)
            return
        is_from_task = reason is None or (reason == "cancelled" and isinstance(error, Exception))
        if error is None or not is_from_task:
            path, text = results.ERRORS.get(str(reason), results.OTHER_ERROR), str(reason)
        else:
            path = getattr(error, results.STANDS_FOR, _path_of(type(error)))
            text = "".join(traceback.format_exception(type(error), error, _frames_of_task(error)))
        failure = TaskError(exception_class_path=path, traceback=text)
        with nullcontext() if self._is_final(error) else as_warning():
            self._finish(TaskResultStatus.FAILED, errors=[*self._result.errors, failure])

    def _is_final(self, error: BaseException | None) -> bool:
        """Whether no attempt follows this failure. A child that pauses gets more after a resume."""
        pauses = self._context._pauses
        if error is not None and (isinstance(error, GiveUp) or is_saved(error)):
            return not (pauses and is_mistake(error))
        if pauses:
            return False
        # A step's exception ends the run only while that step has attempts left.
        return self._context.is_last_attempt and adapters.failure(self._context) is None

    def _finish(self, status: Any, **values: Any) -> None:
        if not self._result.is_finished:  # An async task may be cancelled while it sends a signal.
            results.change(self._result, status=status, finished_at=timezone.now(), **values)
            self._send(task_finished)


def _path_of(kind: type[BaseException]) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _frames_of_task(error: BaseException) -> TracebackType | None:
    """The part of the traceback that begins with the task's function."""
    frames = frame = error.__traceback__
    while frame is not None:
        if frame.tb_frame.f_globals.get("__name__") == __name__:
            frames = frame.tb_next
        frame = frame.tb_next
    return frames
