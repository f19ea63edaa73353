"""The backend for `TASKS` in Django's settings: submits tasks to a cluster and reads their results.

Django creates a backend for each thread. All of them share one client.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any

from django.core import checks
from django.utils.module_loading import import_string

from quorate.cluster.errors import ConfigurationError
from quorate.django.interface import (
    BaseTaskBackend,
    InvalidTask,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    normalize_json,
    task_enqueued,
)
from quorate.django.results import UNREAD, Runs, as_submitted, only_run, result_of, runs_from
from quorate.django.task import BACKEND_OPTIONS, QuorateTask, mistakes_in, options_of, submission_of
from quorate.gateway.client.blocking import BlockingClient
from quorate.gateway.client.errors import TaskUnknown
from quorate.gateway.client.urls import parse_urls
from quorate.gateway.resources.task_options import SECONDS_MAX

DEFAULT_URL = "http://127.0.0.1:5000"
PATIENCE_SECONDS = 10.0  # Well below the 30-second request timeout of servers such as gunicorn.


class QuorateBackend(BaseTaskBackend):
    """Runs Django's tasks on a Quorate cluster. `manage.py quorate_worker` executes them."""

    task_class: type[Any] = QuorateTask
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    @property
    def urls(self) -> Any:
        """The nodes' URLs, as they are configured: a list or a comma-separated string."""
        return self.options.get("url") or os.environ.get("QUORATE_URL") or DEFAULT_URL

    @property
    def client(self) -> BlockingClient:
        """The client that all threads share."""
        return _client(parse_urls(self.urls), self.options.get("patience", PATIENCE_SECONDS))

    def validate_task(self, task: Task[..., Any]) -> None:
        """Check the options of *task*, when it is defined and when it is enqueued.

        Raises:
            InvalidTask: the message names the option, and what is allowed.
        """
        super().validate_task(task)
        mistakes = mistakes_in(options_of(task, {}))
        if mistakes:
            raise InvalidTask(f"{task.module_path}: {', '.join(mistakes)}")

    def enqueue(
        self, task: Task[..., Any], args: Iterable[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult[Any]:
        """Submit the task at once, without waiting for an open database transaction to commit.

        Returns when a majority of the nodes has stored the task.

        Raises:
            TypeError, ValueError: the arguments do not match the function, or are not JSON.
            NotCommitted: no node could accept the task, so it was not submitted.
            OutcomeUnknown: the task may have been submitted.
        """
        self.validate_task(task)
        data = normalize_json({"args": args, "kwargs": kwargs})
        check_arguments(task, data["args"], data["kwargs"])
        submission = submission_of(task, data, self.options)
        stored = {**UNREAD, "data": data, **self.client.call("submit", submission.body())}
        result = result_of(stored, task, self._runs(stored))
        task_enqueued.send_robust(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult[Any]:
        """Read a task.

        Raises:
            TaskResultDoesNotExist: the task is unknown or was removed, or this project defines no
                task function for its type.
        """
        return self.read(result_id)

    def read(self, result_id: str, task: Task[..., Any] | None = None) -> TaskResult[Any]:
        """Read a task, as `get_result` does.

        If *task* is None, it is imported from the stored task's type, which is an import path.
        """
        try:
            stored = self.client.task(result_id)
            runs = self._runs(stored)
        except TaskUnknown as error:
            raise TaskResultDoesNotExist(error.detail) from None
        task = as_submitted(task or _task_of(stored), stored, self.alias)
        return result_of(stored, task, runs)

    def check(self, **_kwargs: Any) -> list[checks.CheckMessage]:
        """Check the settings, without a connection to the cluster."""
        known = {"url", "patience", *BACKEND_OPTIONS}
        mistakes = [
            f"{name} is not an option; the options are: {', '.join(sorted(known))}"
            for name in self.options.keys() - known
        ]
        mistakes += mistakes_in(
            {name: self.options[name] for name in self.options.keys() & BACKEND_OPTIONS}
        )
        patience = self.options.get("patience", PATIENCE_SECONDS)
        if not isinstance(patience, int | float) or not 0 <= patience <= SECONDS_MAX:
            mistakes.append(f"patience must be 0 to {SECONDS_MAX} seconds, not {patience!r}")
        try:
            parse_urls(self.urls)
        except ConfigurationError as error:
            mistakes.append(f"url: {error}")
        for name in self.queues:
            mistakes += mistakes_in({"queue": name})
        place = f"TASKS[{self.alias!r}]"
        return [checks.Error(f"{place}: {each}", id="quorate.E001") for each in sorted(mistakes)]

    def _runs(self, stored: Mapping[str, Any]) -> Runs:
        return only_run(stored) or runs_from(self.client.task_events(stored["id"]), stored)


def check_arguments(task: Task[..., Any], args: Iterable[Any], kwargs: Mapping[str, Any]) -> None:
    """Check that the task's function accepts these arguments.

    Raises:
        TypeError: the function does not accept them.
    """
    # Use the outermost signature, because a decorator may take other arguments than the function
    # that it wraps.
    signature = inspect.signature(task.func, follow_wrapped=False)
    context = (None,) if task.takes_context else ()
    try:
        signature.bind(*context, *args, **kwargs)
    except TypeError as error:
        raise TypeError(f"{task.module_path}: {error}") from None


@cache
def _client(urls: tuple[str, ...], patience_seconds: float) -> BlockingClient:
    return BlockingClient(urls, patience_seconds=patience_seconds)


def _task_of(stored: Mapping[str, Any]) -> Task[..., Any]:
    """Import the Django task for *stored*, whose `type` field is the task's import path."""
    path = stored["type"]
    try:
        found = import_string(path)
    except ImportError:
        found = None
    if not isinstance(found, Task):
        raise TaskResultDoesNotExist(
            f"task {stored['id']} has the type {path!r}, and this project has no such task"
        )
    return found
