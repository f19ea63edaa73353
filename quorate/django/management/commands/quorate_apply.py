"""`manage.py quorate_apply`: sets the schedules, limits and queues that the project declares."""

from __future__ import annotations

import asyncio
import os
from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand, CommandError

from quorate.base.errors import QuorateError
from quorate.cli.applying import ApplyOptions
from quorate.cli.commands.apply import apply_and_print
from quorate.client.client import Client
from quorate.django.backend import QuorateBackend
from quorate.django.handlers import project_objects
from quorate.django.management.backends import add_backend_option, backend_of
from quorate.django.management.zones import zone_check


class Command(BaseCommand):
    """Does for the project's modules with tasks what `quorate apply` does."""

    help = "Create and update the schedules, limits and queues that the project's tasks declare."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """Add the options of `quorate apply`."""
        add_backend_option(parser)
        add = parser.add_argument
        add("--prune", action="store_true", help="Delete what the project no longer declares.")
        add("--dry-run", action="store_true", help="Only show what would change.")
        add(
            "--application",
            metavar="NAME",
            default=os.environ.get("QUORATE_APPLICATION") or None,
            help="Name of your project. It owns what you apply, and may prune it. The names of task"
            " types still hold for the whole cluster.",
        )
        add(
            "--take-over",
            action="append",
            default=[],
            metavar="OWNER",
            help="Take over what OWNER owns, such as a module that you have renamed or removed.",
        )

    def handle(self, *, backend: str, take_over: list[str], **arguments: Any) -> None:
        """Apply the declarations, and print the changes."""
        task_backend = backend_of(backend)
        options = ApplyOptions(
            prune=arguments["prune"],
            dry_run=arguments["dry_run"],
            application=arguments["application"],
            taken_over=tuple(take_over),
            check_stored=zone_check(),
        )
        try:
            asyncio.run(_apply(task_backend, project_objects(task_backend), options))
        except QuorateError as error:
            raise CommandError(str(error)) from None


async def _apply(
    backend: QuorateBackend, modules: dict[str, list[Any]], options: ApplyOptions
) -> None:
    async with Client(backend.urls, token=backend.options.get("token")) as client:
        await apply_and_print(client, modules, options)
