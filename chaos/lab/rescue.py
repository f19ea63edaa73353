"""Restore a stopped node's data as the first node of a new cluster, with `backup` and `restore`.

The module can also be run as a program, inside a container that mounts the node's disk:
`python -m quorate.chaos.lab.rescue DIRECTORY HOW PROGRAM…`. If a command fails, it prints why to
standard error and exits with status 2.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from quorate.base.errors import QuorateError, StorageError
from quorate.chaos.lab.disk_corruption import put_aside
from quorate.runtime.child_process import PYTHON
from quorate.runtime.terminal import echo

REPLACE, COPY = "replace", "copy"


def restore(directory: Path, how: str, program: Sequence[str]) -> None:
    """Move the data aside, and restore it.

    *how* is `REPLACE`, `COPY`, or the index of an entry before which to stop in maintenance mode.
    *program* is what the node runs, so that the commands have the same bug as the node.

    Raises:
        StorageError: a command has failed. The message has its output.
    """
    halted = directory / put_aside(directory)
    backup, restored = halted / "rescue.backup", halted / "restored"
    until = ("--until", how) if how.isdigit() else ()
    options = [] if how == COPY else ["--replace"]
    options += [] if until else ["--no-maintenance"]
    _run(program, "backup", str(backup), "--data", str(halted), *until)
    # A restore needs an empty directory, and a container can write only inside the node's.
    _run(program, "restore", str(backup), "--data", str(restored), *options)
    for path in list(restored.iterdir()):
        path.rename(directory / path.name)


def _run(program: Sequence[str], command: str, *arguments: str) -> None:
    process = subprocess.run(  # noqa: S603 - Our own commands.
        [*PYTHON, *program, command, *arguments], capture_output=True, text=True, check=False
    )
    if process.returncode:
        raise StorageError(f"`quorate {command}` failed: {process.stderr.strip()}")


def main() -> int:
    """Restore the directory that the arguments name."""
    directory, how, *program = sys.argv[1:]
    try:
        restore(Path(directory), how, program)
    except QuorateError as error:
        echo(error, err=True)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
