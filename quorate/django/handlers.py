"""Finds the tasks of a Django project, and wraps each in a handler that a worker can run."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from inspect import iscoroutinefunction
from typing import Any

from django.apps import apps
from django.conf import settings
from django.urls import get_resolver
from django.utils.module_loading import autodiscover_modules

from quorate.client.submissions import ALL_ARGUMENTS
from quorate.conversion.reports import UNDECLARED
from quorate.django.backend import QuorateBackend
from quorate.django.encryption import of_arguments, of_result
from quorate.django.interface import Task
from quorate.django.leftovers import watch_connections
from quorate.django.open_transactions import mistake_of_step
from quorate.django.queries import watch_queries
from quorate.django.results import as_call
from quorate.django.runs import DjangoTaskRun
from quorate.django.task import options_of
from quorate.django.tenants import keep_tenant_in_context
from quorate.django.threads import MovedHere, check_asgiref
from quorate.runtime.django_tests import is_under_test
from quorate.worker.context import Context
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import handlers_in
from quorate.worker.loading.modules import refusing_waits
from quorate.worker.middleware import middleware
from quorate.worker.steps import adapters
from quorate.worker.webhooks import is_webhook

PROCESSES = "quorate.django.processes"  # A subprocess imports its handler from this module.
_FIELDS = {"args", "kwargs"}  # Of a task's data.


class _TaskHandler(Handler[..., Any]):
    """Also takes the data that `notify` submits, which becomes the task's only argument."""

    _needs_slot = True  # Each run has its own connections to the databases.
    task_function: Callable[..., Any]  # The project's own, which `function` calls.

    def bind(self, payload: Any, argument: str | None = None) -> dict[str, Any]:
        is_for_all = argument in (ALL_ARGUMENTS, None)
        if is_for_all and type(payload) is dict and payload.keys() <= _FIELDS:
            return dict(payload)  # As `enqueue` sends it, unless it encrypts the arguments.
        # Data that is not an object must not become `args`.
        return super().bind(as_call(payload), argument or ALL_ARGUMENTS)

    def read(self, arguments: dict[str, Any]) -> dict[str, Any]:
        # Annotations convert nothing in a Django task.
        return super().read(arguments) if self.takes_encrypted else dict(arguments)


@middleware  # A cluster in a test finds it here, in the module of the handlers' functions.
def own_connections(_context: Context) -> Iterator[None]:
    """Give each run its own connections, and close them at its end, as for a request."""
    with MovedHere():
        yield


def project_tasks() -> list[Task[..., Any]]:
    """Return each Django task in the project.

    This function imports the URLconf and the module `tasks` of each installed app. Then it looks
    for tasks in all imported modules.
    """
    with refusing_waits("an app's module `tasks`"):
        autodiscover_modules("tasks")
    if getattr(settings, "ROOT_URLCONF", None):
        get_resolver().url_patterns  # noqa: B018 - Imports the views.
    by_path: dict[str, Task[..., Any]] = {}
    for module in list(sys.modules.values()):
        for name, value in list(getattr(module, "__dict__", {}).items()):
            if not issubclass(type(value), Task):  # `isinstance` would evaluate lazy objects.
                continue
            # Prefer the original task to the copies that `using` makes.
            is_original = value.module_path == f"{module.__name__}.{name}"
            if is_original or value.module_path not in by_path:
                by_path[value.module_path] = value
    return list(by_path.values())


def project_handlers(backend: QuorateBackend) -> list[Handler[..., Any]]:
    """Return a handler for each Django task, for use with *backend*, and the project's webhooks."""
    others = handlers_in(project_modules()).values()
    return [*(handler_of(task, backend) for task in project_tasks()), *filter(is_webhook, others)]


def project_modules() -> list[str]:
    """Return the names of the modules that define tasks, and of each app's module `tasks`."""
    names = [task.func.__module__ for task in project_tasks()]
    names += (f"{app.name}.tasks" for app in apps.get_app_configs())
    return sorted(sys.modules.keys() & names)


def project_objects(backend: QuorateBackend) -> dict[str, list[Any]]:
    """Return the objects of each of the `project_modules`, with the handlers of its tasks."""
    modules = {name: list(vars(sys.modules[name]).values()) for name in project_modules()}
    for task in project_tasks():
        modules[task.func.__module__].append(handler_of(task, backend))
    return modules


def handler_of(task: Task[..., Any], backend: QuorateBackend) -> Handler[..., Any]:
    """Return the handler of *task*. Async tasks run on the worker's loop, others on threads."""
    check_asgiref()
    watch_connections()
    watch_queries()
    keep_tenant_in_context()
    adapters.check_each_step(mistake_of_step)

    def run(context: Context, args: Any = None, kwargs: Any = None) -> Any:
        return DjangoTaskRun(task, backend, context, args or [], kwargs or {}).call()

    async def run_async(context: Context, args: Any = None, kwargs: Any = None) -> Any:
        return await DjangoTaskRun(task, backend, context, args or [], kwargs or {}).call_async()

    function = run_async if iscoroutinefunction(task.func) else run
    arguments, result = of_arguments(task).declared, of_result(task).declared
    function.__annotations__ |= {"args": arguments, "kwargs": arguments, "return": result}
    # In a test, a new process would use the real databases.
    in_process = getattr(task, "process", False) and not is_under_test()
    if in_process:  # A process imports a handler by these names, and splits the second at dots.
        function.__module__ = PROCESSES
        function.__qualname__ = f"{backend.alias}:{task.module_path}".replace(".", "/")
    options = options_of(task, backend.options)
    reports = getattr(task, "reports", UNDECLARED)
    handler = _TaskHandler(
        task.module_path,
        function,
        options,
        in_process=in_process,
        new_thread=getattr(task, "new_thread", False),
        keep_thread=getattr(task, "keep_thread", False),
        match_steps=getattr(task, "match_steps", None),
        former_names=getattr(task, "former_names", ()),
        renamed_steps=getattr(task, "renamed_steps", {}),
        report_hints={kind: report.declared for kind, report in reports.annotations.items()},
        require_encryption=getattr(task, "require_encryption", None),
    )
    handler.task_function = task.func
    handler.schedules = getattr(task, "schedules", ())
    return handler
