"""The backend for `TASKS` in Django's settings: submits tasks to a cluster and reads their results.

Django creates a backend for each thread. All of them share one client.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS
from django.utils.module_loading import autodiscover_modules, import_string

from quorate.client.before_submit import prepared
from quorate.client.blocking import BlockingClient, keep_open_at_exit
from quorate.client.current_run import begin_effect
from quorate.client.defaults import ClientSettings, default_settings, sources
from quorate.client.errors import Forbidden, TaskUnknown
from quorate.client.outbox.rows import TooLarge
from quorate.client.submissions import Submission
from quorate.client.urls import parse_urls
from quorate.django.checks import check_settings, check_table
from quorate.django.client import BackendClient
from quorate.django.commits import after_all_commits, awaited_databases, is_in_test_case
from quorate.django.interface import (
    BaseTaskBackend,
    InvalidTask,
    Task,
    TaskResult,
    TaskResultDoesNotExist,
    task_enqueued,
)
from quorate.django.phases import is_preparing_test_database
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
    QuorateTask,
    as_stored,
    mistakes_in,
    options_of,
    signature_of,
    submission_of,
)
from quorate.protocol.wire.ids import new_id
from quorate.runtime.django_tests import is_under_test

if TYPE_CHECKING:
    from quorate.django.outbox import Outbox

PATIENCE_SECONDS = 10.0  # Well below the 30-second request timeout of servers such as gunicorn.

_new_paths: dict[str, str] = {}  # For each former name of a task that has been defined.


class QuorateBackend(BaseTaskBackend):
    """Runs Django's tasks on a Quorate cluster. `manage.py quorate_worker` executes them."""

    task_class: type[Any] = QuorateTask
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    @property
    def urls(self) -> tuple[str, ...]:
        """The nodes' URLs. In a test, they are never those of the real cluster.

        Raises:
            ImproperlyConfigured: a test is running, and there is no cluster for it.
        """
        return self._own_urls() or default_settings().urls

    def _own_urls(self) -> tuple[str, ...] | None:
        """The URLs in the settings that apply now. None stands for the default cluster."""
        urls = parse_urls(url) if (url := self.options.get("url")) else None
        if sources.tests:  # The last of them is the default cluster.
            return urls if any(each.urls == urls for each in sources.tests) else None
        if not is_under_test():
            return urls
        if url := self.options.get("test_url"):
            return parse_urls(url)
        raise _without_test_cluster(self.alias)

    @property
    def client(self) -> BlockingClient:
        """The client that all threads share."""
        options = self.options
        patience = options.get("patience", PATIENCE_SECONDS)
        client = _client(self.alias, self._own_urls(), patience, options.get("token"))
        client._backend, client._original._deliver = self, self._deliver
        return client

    @property
    def outbox(self) -> Outbox | None:
        """The outbox, unless it is switched off, or the project cannot have its table."""
        is_wanted = self.options.get("outbox")
        if is_wanted is False or not (is_wanted or apps.is_installed("quorate.django")):
            return None
        from quorate.django.outbox import Outbox  # noqa: PLC0415 - It imports a model.

        outbox = Outbox(self.alias, self.client)
        return outbox if is_wanted or outbox.has_database else None

    def validate_task(self, task: Task[..., Any]) -> None:
        """Check the options of *task*, when it is defined and when it is enqueued.

        Raises:
            InvalidTask: the message names the option, and what is allowed.
        """
        super().validate_task(task)
        mistakes = mistakes_in(options_of(task, {}))
        exclusive = ("process", "new_thread", "keep_thread")
        places = [name for name in exclusive if getattr(task, name, False)]
        if places and inspect.iscoroutinefunction(task.func):
            mistakes.append(f"{places[0]}=True needs a plain function, not an async one")
        if len(places) > 1:
            mistakes.append(f"{places[1]} cannot be combined with {places[0]}")
        if mistakes:
            raise InvalidTask(f"{task.module_path}: {', '.join(mistakes)}")
        for name in getattr(task, "former_names", None) or ():
            _new_paths[name] = task.module_path

    def enqueue(
        self, task: Task[..., Any], args: Iterable[Any], kwargs: Mapping[str, Any]
    ) -> TaskResult[Any]:
        """Submit the task, and return when a majority of the nodes has stored it.

        Inside transactions, the last commit submits it instead: from the outbox if possible.

        Raises:
            InvalidTask: an option is invalid.
            TypeError, ValueError: the arguments do not match the function, or are not JSON.
            ImproperlyConfigured: a test is running, and there is no cluster for it.
            NotCommitted: no node could accept the task, so it was not submitted.
            OutcomeUnknown: the task may have been submitted.
        """
        submission = self.submission_of(task, args, kwargs)
        if is_preparing_test_database():  # Such a task belongs to no test.
            return result_of(in_outbox(new_id(), submission), task, Runs([], started_at=None))
        self._own_urls()  # Its error must not wait for a commit.
        outbox = self.outbox
        databases = self.awaited_databases()
        if outbox is not None and self._needs_row(outbox, submission, databases):
            with suppress(TooLarge):
                return self._add(outbox, task, submission, databases)
        begin_effect("task", submission.type)
        body = prepared(submission).body()
        if not databases:
            return self._submit(task, submission, body)
        if outbox is not None:
            outbox.end_request()
        after_all_commits(lambda: self._submit(task, submission, body), databases)
        return result_of(in_outbox(body["id"], submission), task, Runs([], started_at=None))

    def awaited_databases(self) -> list[str]:
        """The databases for whose commits this thread's tasks and signals wait."""
        is_wanted = self.options.get("outbox")
        if is_wanted is False or (is_wanted and is_in_test_case()):  # Such a test expects rows.
            return []
        outbox = self.outbox
        return awaited_databases(DEFAULT_DB_ALIAS if outbox is None else outbox.database)

    def _needs_row(self, outbox: Outbox, submission: Submission[Any], databases: list[str]) -> bool:
        if databases:
            return outbox.can_write_in(databases)
        if self.options.get("outbox"):
            return outbox.has_table
        # A task must not overtake the rows that an outage has left in the table.
        return outbox.has_rows_before(submission)

    def _submit(
        self, task: Task[..., Any], submission: Submission[Any], body: dict[str, Any]
    ) -> TaskResult[Any]:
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
        stored = in_outbox(result_id, Submission.from_json(row.submission), row.refusal)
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
        return check_settings(self) or check_table(self)

    def _add(
        self,
        outbox: Outbox,
        task: Task[..., Any],
        submission: Submission[Any],
        databases: list[str],
    ) -> TaskResult[Any]:
        try:
            task_id = outbox.add(submission, databases)
        except TooLarge:
            raise
        except ValueError as error:
            raise InvalidTask(str(error)) from None
        result = result_of(in_outbox(task_id, submission), task, Runs([], started_at=None))
        outbox.on_commit(
            lambda: task_enqueued.send_robust(type(self), task_result=result), databases
        )
        return result

    def _deliver(self, task_id: str) -> None:
        if (outbox := self.outbox) is not None:
            outbox.deliver(task_id)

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
    try:
        _check_call(task.func, task.takes_context + len([*args]), *{**kwargs})
    except TypeError as error:
        raise TypeError(f"{task.module_path}: {error}") from None


@lru_cache(maxsize=4_096)
def _check_call(function: Callable[..., Any], positional: int, /, *names: str) -> None:
    signature_of(function).bind(*range(positional), **dict.fromkeys(names))


def _cluster_of_tests() -> ClientSettings | None:
    """Under a test runner, the default cluster of all clients is that of the default backend."""
    if not is_under_test():
        return None
    configured = getattr(settings, "TASKS", {}).get("default", {})
    if not (url := configured.get("OPTIONS", {}).get("test_url")):
        raise _without_test_cluster("default")
    return _settings_for(parse_urls(url))


_settings_for = cache(ClientSettings)  # Clients keep their connections for the same object.
sources.of_test_runner = _cluster_of_tests


def _without_test_cluster(alias: str) -> ImproperlyConfigured:
    return ImproperlyConfigured(
        "a test must not use the real cluster: use the fixture `quorate_cluster` or a"
        ' `MemoryCluster`, or name a cluster for tests as "test_url" in the OPTIONS of'
        f" TASKS[{alias!r}]"
    )


@cache
def _client(
    _alias: str, urls: tuple[str, ...] | None, patience_seconds: float, token: str | None
) -> BackendClient:
    """Each backend has a client of its own, which delivers that backend's rows."""
    client = BackendClient(urls, patience_seconds=patience_seconds, token=token)
    keep_open_at_exit(client)  # An outbox submits its last tasks at exit.
    return client


def _task_of(stored: Mapping[str, Any]) -> Task[..., Any]:
    """Import the Django task for *stored*, whose `type` field is the task's import path."""
    path = stored["type"]
    if (task := _imported(path)) is None:
        autodiscover_modules("tasks")  # One of these may have it as a former name.
        task = _imported(_new_paths.get(path, path))
    if task is None:
        raise TaskResultDoesNotExist(
            f"task {stored['id']} has the type {path!r}, and this project has no such task"
        )
    return task


def _imported(path: str) -> Task[..., Any] | None:
    try:
        task = import_string(path)
    except ImportError:
        return None
    return task if isinstance(task, Task) else None
