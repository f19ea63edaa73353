"""The backend for `TASKS` in Django's settings: submits tasks to a cluster and reads their results.

Django creates a backend for each thread. All of them share one client.
"""

from __future__ import annotations

import inspect
import logging
import sys
from collections.abc import Callable, Iterable, Mapping
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.core import checks
from django.utils.module_loading import import_string

from quorate.client.before_submit import prepared
from quorate.client.blocking import BlockingClient, keep_open_at_exit
from quorate.client.current_run import begin_effect
from quorate.client.defaults import default_settings
from quorate.client.errors import Forbidden, TaskUnknown
from quorate.client.submissions import Submission
from quorate.client.urls import parse_urls
from quorate.cluster.errors import ConfigurationError
from quorate.django.commits import is_in_transaction
from quorate.django.interface import (
    BaseTaskBackend,
    InvalidTask,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    task_enqueued,
)
from quorate.django.results import (
    UNREAD,
    Runs,
    Stored,
    as_submitted,
    in_outbox,
    only_run,
    result_of,
    runs_from,
)
from quorate.django.task import (
    BACKEND_OPTIONS,
    QuorateTask,
    as_stored,
    mistakes_in,
    options_of,
    submission_of,
)
from quorate.protocol.validation.task_options import SECONDS_MAX
from quorate.runtime import once

if TYPE_CHECKING:
    from quorate.django.outbox import Outbox

PATIENCE_SECONDS = 10.0  # Well below the 30-second request timeout of servers such as gunicorn.

_INSIDE_TRANSACTION = (
    "%s was enqueued inside a transaction, so it may run before the commit and read old rows, or"
    ' run although the transaction is rolled back. Set "outbox": True in the OPTIONS of TASKS[%r]'
    ' and run `manage.py migrate`, or set "outbox": False to keep submitting at once'
)
_warned: set[str] = set()  # The aliases of the backends that have logged that warning.

_UNEVALUATED: dict[str, Any] = {}  # An annotation may use a name that only type checkers import.
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _UNEVALUATED["annotation_format"] = Format.FORWARDREF

log = logging.getLogger(__name__)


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
        return self.options.get("url") or default_settings().urls

    @property
    def client(self) -> BlockingClient:
        """The client that all threads share."""
        options = self.options
        urls = parse_urls(self.urls) if options.get("url") else None
        return _client(urls, options.get("patience", PATIENCE_SECONDS), options.get("token"))

    @property
    def outbox(self) -> Outbox | None:
        """The outbox, if the option of this name is set."""
        if not self.options.get("outbox"):
            return None
        from quorate.django.outbox import Outbox  # noqa: PLC0415 - It imports a model.

        return Outbox(self.alias, self.client)

    def validate_task(self, task: Task[..., Any]) -> None:
        """Check the options of *task*, when it is defined and when it is enqueued.

        Raises:
            InvalidTask: the message names the option, and what is allowed.
        """
        super().validate_task(task)
        mistakes = mistakes_in(options_of(task, {}))
        places = [name for name in ("process", "new_thread") if getattr(task, name, False)]
        if places and inspect.iscoroutinefunction(task.func):
            mistakes.append(f"{places[0]}=True needs a plain function, not an async one")
        if len(places) > 1:
            mistakes.append("new_thread cannot be combined with process")
        if mistakes:
            raise InvalidTask(f"{task.module_path}: {', '.join(mistakes)}")

    def enqueue(
        self, task: Task[..., Any], args: Iterable[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult[Any]:
        """Submit the task at once, and return when a majority of the nodes has stored it.

        With the outbox, store it in the current transaction instead, without asking the cluster.

        Raises:
            InvalidTask: an option is invalid, or the outbox does not take the task.
            TypeError, ValueError: the arguments do not match the function, or are not JSON.
            NotCommitted: no node could accept the task, so it was not submitted.
            OutcomeUnknown: the task may have been submitted.
        """
        submission = self.submission_of(task, args, kwargs)
        if (outbox := self.outbox) is not None:
            return self._add(outbox, task, submission)
        # An explicit `"outbox": False` silences the warning.
        if "outbox" not in self.options and self.alias not in _warned and is_in_transaction():
            once.mark(_warned, self.alias)
            log.warning(_INSIDE_TRANSACTION, task.module_path, self.alias)
        begin_effect("task", submission.type)
        body = prepared(submission).body()
        stored = {**UNREAD, "data": submission.data, **self.client.call("submit", body)}
        if "data_bytes" in stored:  # The response leaves out large data.
            # A duplicate has the earlier task's data, so download that. For a debounced task, use
            # ours, because another submission could replace its data during the download.
            has_own_data = stored["id"] == body["id"] or "debounce" in body
            stored["data"] = submission.data if has_own_data else self.client.data(stored["id"])
        if "result_bytes" in stored:  # It is a duplicate, and has completed.
            stored["result"] = self.client.result(stored["id"])
        result = result_of(stored, task, self._runs(stored))
        task_enqueued.send_robust(type(self), task_result=result)
        return result

    def submission_of(
        self, task: Task[..., Any], args: Iterable[Any], kwargs: Mapping[str, Any]
    ) -> Submission[Any]:
        """Check the options and the arguments, and return the task's submission."""
        self.validate_task(task)
        data = as_stored(task.module_path, {"args": args, "kwargs": kwargs})
        check_arguments(task, data["args"], data["kwargs"])
        return submission_of(task, data, self.options)

    def get_result(self, result_id: str) -> TaskResult[Any]:
        """Read a task.

        Raises:
            TaskResultDoesNotExist: the task is unknown or was removed, or this project defines no
                task function for its type.
        """
        outbox = self.outbox
        try:
            result = self.read(result_id)
            # The cluster may resolve a debounced id to another task, although its outbox row still
            # waits or was refused. So look in the outbox if the ids differ.
            if outbox is None or result.id == result_id:
                return result
        except TaskResultDoesNotExist:
            if outbox is None:
                raise
        row = outbox.find(result_id)
        if row is None:  # The task may have moved to the cluster in the meantime.
            return self.read(result_id)
        stored = in_outbox(row.id, Submission.from_json(row.submission), row.refusal)
        task = as_submitted(_task_of(stored), stored, self.alias)
        return result_of(stored, task, Runs(worker_ids=[], started_at=None))

    def read(self, result_id: str, task: Task[..., Any] | None = None) -> TaskResult[Any]:
        """Read a task from the cluster, as `get_result` does.

        If *task* is None, it is imported from the stored task's type, which is an import path.
        """
        try:
            stored = self.client.task(result_id)
            if "data_bytes" in stored or "content_hidden" in stored:
                stored["data"] = self.client.data(stored["id"])
            runs = self._runs(stored)
        except TaskUnknown as error:
            raise TaskResultDoesNotExist(error.detail) from None
        task = as_submitted(task or _task_of(stored), stored, self.alias)
        return result_of(stored, task, runs)

    def check(self, **_kwargs: Any) -> list[checks.CheckMessage]:
        """Check the settings, without a connection to the cluster."""
        known = {"url", "token", "patience", "outbox", "reuse_connections", *BACKEND_OPTIONS}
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
        for name in ("outbox", "reuse_connections"):
            if not isinstance(value := self.options.get(name, False), bool):
                mistakes.append(f"{name} must be True or False, not {value!r}")
        if self.options.get("outbox") is True and not apps.is_installed("quorate.django"):
            mistakes.append("outbox needs 'quorate.django' in INSTALLED_APPS")
        try:
            parse_urls(self.urls)
        except ConfigurationError as error:
            mistakes.append(f"url: {error}")
        for name in self.queues:
            mistakes += mistakes_in({"queue": name})
        place = f"TASKS[{self.alias!r}]"
        return [checks.Error(f"{place}: {text}", id="quorate.E001") for text in sorted(mistakes)]

    def _add(
        self, outbox: Outbox, task: Task[..., Any], submission: Submission[Any]
    ) -> TaskResult[Any]:
        try:
            task_id = outbox.add(submission)
        except ValueError as error:
            raise InvalidTask(str(error)) from None
        result = result_of(in_outbox(task_id, submission), task, Runs([], started_at=None))
        outbox.on_commit(lambda: task_enqueued.send_robust(type(self), task_result=result))
        return result

    def _runs(self, stored: Stored) -> Runs:
        if runs := only_run(stored):
            return runs
        try:
            return runs_from(self.client.task_events(stored["id"]), stored)
        except Forbidden:  # The role `submit` may read a task, but not its events.
            return runs_from((), stored)


def check_arguments(task: Task[..., Any], args: Iterable[Any], kwargs: Mapping[str, Any]) -> None:
    """Check that the task's function accepts these arguments.

    Raises:
        TypeError: the function does not accept them.
    """
    signature = _signature_of(task.func)
    context = (None,) if task.takes_context else ()
    try:
        signature.bind(*context, *args, **kwargs)
    except TypeError as error:
        raise TypeError(f"{task.module_path}: {error}") from None


@lru_cache(maxsize=4_096)
def _signature_of(function: Callable[..., Any]) -> inspect.Signature:
    """The outermost signature: a decorator may take other arguments than the function inside."""
    return inspect.signature(function, follow_wrapped=False, **_UNEVALUATED)


@cache
def _client(
    urls: tuple[str, ...] | None, patience_seconds: float, token: str | None
) -> BlockingClient:
    client = BlockingClient(urls, patience_seconds=patience_seconds, token=token)
    keep_open_at_exit(client)  # An outbox submits its last tasks at exit.
    return client


def _task_of(stored: Mapping[str, Any]) -> Task[..., Any]:
    """Import the Django task for *stored*, whose `type` field is the task's import path."""
    path = stored["type"]
    try:
        task = import_string(path)
    except ImportError:
        task = None
    if not isinstance(task, Task):
        raise TaskResultDoesNotExist(
            f"task {stored['id']} has the type {path!r}, and this project has no such task"
        )
    return task
