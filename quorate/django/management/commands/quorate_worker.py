"""`manage.py quorate_worker`: a process that runs the tasks of the project."""

from __future__ import annotations

import logging
from argparse import ArgumentParser
from typing import Any

import click
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError

from quorate.cluster.errors import QuorateError
from quorate.django.backend import QuorateBackend
from quorate.django.handlers import project_handlers
from quorate.django.interface import task_backends
from quorate.node.commands.worker import serve, settings_of, worker
from quorate.node.logs import configure_logging
from quorate.node.worker.process_exit import end_process

# The options of `quorate worker` that apply to Django's tasks. The cluster's URL is not among them,
# because it comes from Django's settings.
NAMES = (
    "slots",
    "lease_ahead",
    "queues",
    "tags",
    "name",
    "code_version",
    "drain_seconds",
    "restart_when_blocked",
    "log_level",
)
QUEUES_HELP = "Queues to serve, comma-separated; by default, the QUEUES of the backend."


class Command(BaseCommand):
    """Runs a worker until it receives SIGTERM or Ctrl-C."""

    help = "Run a worker, which executes the project's tasks, until SIGTERM or Ctrl-C."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the options, with the help texts of `quorate worker`."""
        parser.add_argument(
            "--backend",
            default="default",
            metavar="ALIAS",
            help="The backend in TASKS whose tasks the worker runs; by default, `default`.",
        )
        context = click.Context(worker)
        for option in _options():
            written, text = option.get_help_record(context) or ("", "")
            parser.add_argument(
                *option.opts,
                dest=option.name,
                metavar=written.partition(" ")[2],
                help=QUEUES_HELP if option.name == "queues" else text.replace("%", "%%"),
            )

    def handle(self, *, backend: str, **given: Any) -> None:
        """Run the worker."""
        chosen = _backend(backend)
        options = _read(given)
        log_level = options.pop("log_level")
        options["url"] = chosen.urls
        options["queues"] = options["queues"] or ",".join(sorted(chosen.queues)) or None
        settings = settings_of(**options)
        if not logging.root.handlers:  # The project's `LOGGING` sets no root handler.
            configure_logging(settings.name, level=log_level)
        try:
            status = serve(project_handlers(chosen), settings)
        except QuorateError as error:
            raise CommandError(str(error)) from None
        end_process(status)


def _backend(alias: str) -> QuorateBackend:
    try:
        backend = task_backends[alias]
    except ImproperlyConfigured as error:
        raise CommandError(f"TASKS[{alias!r}]: {error}") from None
    if not isinstance(backend, QuorateBackend):
        found = f"{type(backend).__module__}.{type(backend).__qualname__}"
        raise CommandError(
            f"TASKS[{alias!r}] is {found}, not quorate.django.QuorateBackend:"
            " choose another alias with --backend"
        )
    return backend


def _options() -> list[click.Option]:
    return [
        option
        for option in worker.params
        if isinstance(option, click.Option) and option.name in NAMES
    ]


def _read(given: dict[str, Any]) -> dict[str, Any]:
    """Parse and validate the options as `quorate worker` does, including environment variables."""
    arguments = [
        f"{option.opts[0]}={given[option.name]}"
        for option in _options()
        if given.get(option.name) is not None
    ]
    try:
        options = worker.make_context("quorate_worker", arguments).params
    except click.ClickException as error:
        raise CommandError(error.format_message(), returncode=error.exit_code) from None
    return {name: options[name] for name in NAMES}
