"""`quorate apply`: set the limits, queues and schedules that a program declares."""

from __future__ import annotations

from typing import Any

import click

from quorate.cli.applying import ApplyOptions, Change, apply_declarations, apply_types
from quorate.cli.commands.calls import with_client
from quorate.cli.commands.options import client_options, option
from quorate.cli.commands.output import print_table
from quorate.cli.commands.variables import after_import
from quorate.client.client import Client
from quorate.runtime.terminal import echo
from quorate.worker.loading.declared import Modules, declarations_in, load_objects
from quorate.worker.loading.unserved import load_overlooked, warn_of_overlooked

application_option = option(
    "--application",
    variable="QUORATE_APPLICATION",
    metavar="NAME",
    help="Name of your application. It owns what you apply, and may prune it.",
)


@click.command()
@click.argument("modules", metavar="MODULE...", nargs=-1, required=True, envvar="QUORATE_MODULES")
@click.option("--prune", is_flag=True, help="Delete what MODULE owns, but no longer declares.")
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@application_option
@click.option(
    "--take-over",
    "taken_over",
    metavar="OWNER",
    multiple=True,
    help="Take over what OWNER owns, such as a module that you have renamed or removed.",
)
@client_options
def apply(
    *, modules: tuple[str, ...], url: str, patience: float, wants_json: bool, **options: Any
) -> int:
    """Create and update the limits, queues and schedules that MODULE declares.

    The module declares them with Limit, Queue and @schedule, and becomes their owner. A renamed
    schedule replaces the old one. Nothing else is deleted without --prune. The options of @task
    become the defaults of their task types. 'shop.*' names all modules of the package shop.
    """
    objects = _load(modules)
    return with_client(
        after_import().get("url", url),
        patience,
        lambda client: apply_and_print(
            client, objects, ApplyOptions(**options), wants_json=wants_json
        ),
    )


async def apply_and_print(
    client: Client, modules: Modules, options: ApplyOptions, *, wants_json: bool = False
) -> int:
    """Apply what the modules declare, and print the changes, also those before a failure."""
    rows = []
    try:
        async for change in apply_declarations(client, modules, options):
            rows.append(change._asdict())  # noqa: PERF401 - A failure must keep the rows so far.
        type_changes = await apply_types(client, modules, options)
        rows += [change._asdict() for change in type_changes]
    finally:
        if rows:
            print_table(rows, Change._fields, wants_json=wants_json)
    if not rows:
        echo(f"No limit, queue or schedule is declared in {', '.join(modules)}.", err=True)
        echo("The options of its task types are up to date.", err=True)
    elif options.dry_run:
        echo("This was a dry run: nothing has changed.", err=True)
    return 0


def _load(names: tuple[str, ...]) -> Modules:
    """Import the modules, and warn about declarations that they import but do not expose."""
    overlooked, modules = load_overlooked(names), load_objects(names)
    declared = set(declarations_in([value for objects in modules.values() for value in objects]))
    declaring = [
        task
        for task in overlooked
        if task.schedules or task.require_encryption or set(declarations_in([task])) - declared
    ]
    warn_of_overlooked("not applying the declarations of", declaring, names)
    return modules
