"""`manage.py quorate_worker`: a process that runs the tasks of the project."""

from __future__ import annotations

import asyncio
import logging
from argparse import ArgumentParser
from collections.abc import Collection
from dataclasses import replace
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.migrations.executor import MigrationExecutor

from quorate.base.errors import QuorateError
from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.cli.commands.worker import ProcessOptions, serve, settings_of, start_processes, worker
from quorate.cli.declaring import Declarer
from quorate.django.any_queue import FurtherQueues
from quorate.django.backend import QuorateBackend
from quorate.django.handlers import (
    own_connections,
    project_handlers,
    project_modules,
    project_objects,
    project_tasks,
)
from quorate.django.interface import Task
from quorate.django.log_levels import follow_log_level
from quorate.django.management.backends import add_backend_option, backend_of
from quorate.django.management.parameters import Parameters
from quorate.django.management.zones import zone_check
from quorate.django.reuse import reuse_connections
from quorate.logs import configure_logging
from quorate.worker.handler import Handler
from quorate.worker.loading.declared import declared_in
from quorate.worker.loading.deferred import Home
from quorate.worker.loading.handlers import (
    Surroundings,
    by_type,
    handlers_in,
    queue_of,
    surroundings_in,
)
from quorate.worker.loading.unserved import listed, log
from quorate.worker.processes.process_exit import end_process
from quorate.worker.runs.thread_state import emptied_locals
from quorate.worker.settings import WorkerSettings, describe
from quorate.worker.tasks import queues_of

# The project's settings and checks replace some options of `quorate worker`.
OPTIONS = Parameters(worker, without={"url", "commands", "modules"})
QUEUES_HELP = "Queues to serve, comma-separated; by default, the QUEUES of the backend."


class Command(BaseCommand):
    """Runs a worker until it receives SIGTERM or Ctrl-C."""

    help = "Run a worker, which executes the project's tasks, until SIGTERM or Ctrl-C."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the options, with the help texts of `quorate worker`."""
        add_backend_option(parser)
        OPTIONS.add_to(parser, queues=QUEUES_HELP)

    def handle(self, *, backend: str, **values: Any) -> None:

        task_backend = backend_of(backend)
        options = OPTIONS.parse(values)
        wants_check = options.pop("wants_check")
        process = ProcessOptions(*map(options.pop, ProcessOptions._fields))
        options["queues"] = options["queues"] or ",".join(sorted(task_backend.queues)) or None
        try:
            settings = settings_of(
                process, url=task_backend.urls, token=task_backend.options.get("token"), **options
            )
            if not logging.root.handlers:  # The project's `LOGGING` sets no root handler.
                configure_logging(settings.name, level=process.log_level)
                follow_log_level()
            if wants_check:
                _check(task_backend, settings)
                return
            # None means that this process is itself the worker.
            status = start_processes(process, settings, project_modules)
            end_process(_serve(task_backend, settings) if status is None else status)
            if status:
                raise SystemExit(status)
        except QuorateError as error:
            raise CommandError(str(error)) from None


def _check(backend: QuorateBackend, settings: WorkerSettings) -> None:
    """Raise what would keep the worker from starting, without a connection to the cluster."""
    handlers, _ = _load(backend, settings)
    describe(by_type(handlers), settings)
    declared_in(project_objects(backend))


def _load(
    backend: QuorateBackend, settings: WorkerSettings
) -> tuple[list[Handler[..., Any]], Surroundings]:
    """Import the project's handlers, resources and middleware."""
    handlers = project_handlers(backend)
    _warn_of_unserved(by_type(handlers), settings.queues)
    homes = [
        Home(task.func.__module__, None if task.queue_name == DEFAULT_QUEUE else task.queue_name)
        for task in project_tasks()
    ]
    return handlers, surroundings_in(project_modules(), queues=settings.queues, homes=homes)


def _serve(backend: QuorateBackend, settings: WorkerSettings) -> int:
    """Run the worker with the project's resources and middleware. Returns the exit status."""
    handlers, surroundings = _load(backend, settings)
    _warn_of_migrations()
    emptied_locals.add(connections.close_all)  # No connection stays on a thread.
    reuse_connections(backend.options.get("reuse_connections"))
    # Ours is the outermost, so that it also closes the connections of the project's middleware.
    middleware = [own_connections, *surroundings.middleware]
    surroundings = surroundings._replace(middleware=middleware)
    resources: list[Any] = [] if backend.outbox is None else [backend.outbox]
    if settings.queues is None:  # Django then allows any queue.
        settings = replace(settings, queues=queues_of(by_type(handlers)))
        further = FurtherQueues(handlers, settings, surroundings)
        if settings.burst:
            settings = replace(settings, queues=asyncio.run(further.queues_now()))
        else:
            resources.append(further)
    surroundings = surroundings._replace(resources=[*surroundings.resources, *resources])
    declarer = Declarer(project_objects(backend), "manage.py quorate_apply", zone_check())
    return serve(handlers, settings, surroundings, declarer)


def _warn_of_unserved(types: Collection[str], queues: Collection[str] | None) -> None:
    others = handlers_in(project_modules()).values()
    expected = {handler.name for handler in others if queues is None or queue_of(handler) in queues}
    if unserved := expected.difference(types):
        log.warning(
            "this worker does not serve %s: import `task` from %s, not from quorate",
            listed(unserved),
            Task.__module__.rpartition(".")[0],
        )


def _warn_of_migrations() -> None:
    """Only warn, as `runserver` does: some deployments migrate after their workers have started."""
    try:
        executor = MigrationExecutor(connections[DEFAULT_DB_ALIAS])
        plan = executor.migration_plan(executor.loader.graph.leaf_nodes())
    except Exception:  # noqa: BLE001 - A worker starts without a database, or with bad migrations.
        return
    finally:
        connections.close_all()
    if plan:
        log.warning(
            "tasks may fail, because migrations of %s are not applied: run `manage.py migrate`",
            listed({migration.app_label for migration, _ in plan}),
        )
