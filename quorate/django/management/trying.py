"""The base of the commands that try the project's code on saved tasks, without changing those."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import click
from django.core.management.base import BaseCommand, CommandError
from django.db import Error

from quorate.base.errors import QuorateError
from quorate.cli.checking.programs import Code
from quorate.django.backend import QuorateBackend
from quorate.django.handlers import own_connections, project_handlers, project_objects
from quorate.django.management.backends import add_backend_option, backend_of
from quorate.django.management.parameters import Parameters
from quorate.worker.loading.handlers import by_type

OF_SETTINGS = ("modules", "url")  # The project's settings replace these parameters.


class TryingCommand(BaseCommand):
    """Calls `run` as a command of `quorate` does, with the project's code and cluster."""

    parameters: Parameters
    run: Callable[..., int]

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the parameters of the command of `quorate`."""
        add_backend_option(parser)
        self.parameters.add_to(parser)

    def handle(self, *, backend: str, **values: Any) -> None:
        """Run the command, and exit with its status."""
        task_backend = backend_of(backend)
        try:
            status = type(self).run(
                partial(_code_of, task_backend),
                url=",".join(task_backend.urls),
                token=task_backend.options.get("token"),
                **self.parameters.parse(values),
            )
        except (QuorateError, click.ClickException) as error:
            raise CommandError(str(error)) from None
        except click.Abort:
            status = 1
        if status:
            raise SystemExit(status)


def _code_of(backend: QuorateBackend) -> Code:
    unsent = None
    with suppress(Error):  # The rows come first, because they may move to the cluster meanwhile.
        unsent = [] if (outbox := backend.outbox) is None else outbox.submissions()
    handlers = by_type(project_handlers(backend))
    return Code(handlers, project_objects(backend), [own_connections], unsent)
