"""Finds the tasks of a Django project, and wraps each in a handler that a worker can run."""

from __future__ import annotations

import sys
import traceback
from inspect import iscoroutinefunction
from types import TracebackType
from typing import Any

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.conf import settings
from django.db import connections
from django.urls import get_resolver
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from quorate.cluster.errors import QuorateError
from quorate.django.backend import QuorateBackend, check_arguments
from quorate.django.interface import (
    Task,
    TaskContext,
    TaskError,
    TaskResult,
    TaskResultStatus,
    normalize_json,
    task_finished,
    task_started,
)
from quorate.django.results import change
from quorate.django.task import options_of
from quorate.node.worker.context import Context, GiveUp, NotStarted
from quorate.node.worker.tasks import Handler


def project_handlers(backend: QuorateBackend) -> list[Handler[..., Any]]:
    """Return a Quorate handler for each Django task in the project, for use with *backend*.

    This function imports the URLconf and the module `tasks` of each installed app. Then it looks
    for tasks in all imported modules.
    """
    autodiscover_modules("tasks")
    if getattr(settings, "ROOT_URLCONF", None):
        get_resolver().url_patterns  # noqa: B018 - Imports the views.
    found: dict[str, Task[..., Any]] = {}
    for module in list(sys.modules.values()):
        for name, value in list(getattr(module, "__dict__", {}).items()):
            if not issubclass(type(value), Task):  # `isinstance` would evaluate lazy objects.
                continue
            # Prefer the original task to the copies that `using` makes.
            is_original = value.module_path == f"{module.__name__}.{name}"
            if is_original or value.module_path not in found:
                found[value.module_path] = value
    return [handler_of(task, backend) for task in found.values()]


def handler_of(task: Task[..., Any], backend: QuorateBackend) -> Handler[..., Any]:
    """Return the handler of *task*. Async tasks run on the worker's loop, others on threads."""

    def run(context: Context, args: Any = None, kwargs: Any = None) -> Any:
        _check_version(task, args or [], kwargs or {})
        return _run(task, backend, context)

    async def run_async(context: Context, args: Any = None, kwargs: Any = None) -> Any:
        _check_version(task, args or [], kwargs or {})
        try:
            return await _run_async(task, backend, context)
        except Exception as error:
            # Remove the frames that were added while the exception passed between threads.
            error.__traceback__ = _frames_of_task(error)
            raise

    function = run_async if iscoroutinefunction(task.func) else run
    return Handler(task.module_path, function, options_of(task, backend.options))


def _check_version(task: Task[..., Any], args: list[Any], kwargs: dict[str, Any]) -> None:
    """Check that the task's function accepts these arguments.

    It may not, if a newer version of the application submitted the task.

    Raises:
        NotStarted: the function does not take them. Another worker may have the right version.
    """
    try:
        check_arguments(task, args, kwargs)
    except TypeError as error:
        raise NotStarted(str(error)) from None


def _run(task: Task[..., Any], backend: QuorateBackend, context: Context) -> Any:
    try:
        result = _begin(task, backend, context)
        try:
            return _complete(result, task.func(*_positional(result), **result.kwargs))
        except (Exception, SystemExit) as error:
            _fail(result, error)
            raise
    finally:
        connections.close_all()  # Database connections are per thread, and this thread is ending.


async def _run_async(task: Task[..., Any], backend: QuorateBackend, context: Context) -> Any:
    # Give this task's database calls their own thread, as Django does for an async request.
    async with ThreadSensitiveContext():
        try:
            result = await sync_to_async(_begin)(task, backend, context)
            try:
                value = await task.func(*_positional(result), **result.kwargs)
                return await sync_to_async(_complete)(result, value)
            except Exception as error:
                await sync_to_async(_fail)(result, error)
                raise
        finally:
            await sync_to_async(connections.close_all)()


def _begin(task: Task[..., Any], backend: QuorateBackend, context: Context) -> TaskResult[Any]:
    """Fetch the task's `TaskResult` from the cluster, and send the signal `task_started`."""
    try:
        result = backend.read(context.task_id, task)
    except QuorateError as error:  # With `NotStarted`, the task does not use up an attempt.
        raise NotStarted(str(error)) from None
    task_started.send_robust(type(backend), task_result=result)
    return result


def _positional(result: TaskResult[Any]) -> list[Any]:
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    return [*context, *result.args]


def _complete(result: TaskResult[Any], value: Any) -> Any:
    """Put the returned *value* into the result, and return it in its JSON form."""
    try:
        normalized = normalize_json(value)
    except (TypeError, ValueError) as error:
        raise GiveUp(f"the result is not JSON: {error}") from error
    _finish(result, TaskResultStatus.SUCCESSFUL, _return_value=normalized)
    return normalized


def _fail(result: TaskResult[Any], error: BaseException) -> None:
    kind = type(error)
    failure = TaskError(
        exception_class_path=f"{kind.__module__}.{kind.__qualname__}",
        traceback="".join(traceback.format_exception(kind, error, _frames_of_task(error))),
    )
    _finish(result, TaskResultStatus.FAILED, errors=[*result.errors, failure])


def _finish(result: TaskResult[Any], status: Any, **values: Any) -> None:
    change(result, status=status, finished_at=timezone.now(), **values)
    sender = type(result.task.get_backend())
    task_finished.send_robust(sender, task_result=result)


def _frames_of_task(error: BaseException) -> TracebackType | None:
    """The part of the traceback that begins with the task's function."""
    frames = frame = error.__traceback__
    while frame is not None:
        if frame.tb_frame.f_globals["__name__"] == __name__:
            frames = frame.tb_next
        frame = frame.tb_next
    return frames
