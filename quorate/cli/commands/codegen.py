"""`quorate codegen`: write the types of a program's tasks to a file. It contacts no node."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import click

from quorate.base.errors import QuorateError
from quorate.base.system.volumes import describe_error
from quorate.cli.codegen.catalogue import catalogue_of
from quorate.cli.codegen.typescript import typescript_of
from quorate.conversion.json_schemas import Schema
from quorate.runtime.terminal import echo
from quorate.worker.loading.handlers import load_handlers

_WRITERS: dict[str, Callable[[Schema], str]] = {
    ".ts": typescript_of,
    ".mts": typescript_of,
    ".json": lambda catalogue: json.dumps(catalogue, indent=2) + "\n",
}


@click.command()
@click.argument("modules", metavar="MODULE...", nargs=-1, required=True, envvar="QUORATE_MODULES")
@click.option(
    "--output",
    "path",
    metavar="FILE",
    required=True,
    type=click.Path(dir_okay=False, path_type=Path),
    help="The file to write: TypeScript if its name ends in .ts, JSON Schema if in .json.",
)
@click.option(
    "--check", "only_checks", is_flag=True, help="Write nothing; fail if the file is out of date."
)
def codegen(*, modules: tuple[str, ...], path: Path, only_checks: bool) -> int:
    """Write the types of tasks as TypeScript or JSON Schema.

    It imports the modules as a worker does, and describes the arguments, result, output, progress
    and signals of each handler.
    """
    if path.suffix not in _WRITERS or path.name.endswith(".d.ts"):
        message = f"must end in .ts or .json, but not in .d.ts: {path.name!r}"
        raise click.BadParameter(message, param_hint="--output")
    handlers = load_handlers(modules)
    text = _WRITERS[path.suffix](catalogue_of(handlers))
    try:
        # Reading as text accepts the line endings of a checkout on Windows.
        if path.exists() and path.read_text(encoding="utf-8", errors="replace") == text:
            echo(f"{path} is up to date")
            return 0
        if only_checks:
            state = "is out of date" if path.exists() else "does not exist"
            raise QuorateError(f"{path} {state}: run this command without --check")
        path.write_text(text, encoding="utf-8", newline="\n")
    except OSError as error:
        raise QuorateError(f"cannot use {path}: {describe_error(error)}") from None
    echo(f"wrote {path}")
    return 0
