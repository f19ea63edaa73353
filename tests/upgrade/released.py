"""The released program, from the repository's history, and how a child process runs it.

This file imports nothing from Quorate, because the released packages must be found first.
"""

from __future__ import annotations

import io
import runpy
import subprocess
import sys
import tarfile
from pathlib import Path

COMMIT = "9ba8fc0"
PARTS = ("cluster", "gateway", "node", "chaos", "tests/crash/runner.py")
REPOSITORY = Path(__file__).parents[2]


class NotInHistory(Exception):
    """The released program is not available here. The message says why."""


def unpack(directory: Path) -> Path:
    """Write the released packages to *directory*, and return it.

    Raises:
        NotInHistory: this is not a git clone, or the clone lacks the release commit.
    """
    command = ["git", "-C", str(REPOSITORY), "archive", "--format=tar", COMMIT, *PARTS]
    try:
        done = subprocess.run(command, capture_output=True, check=False)
    except FileNotFoundError:
        raise NotInHistory("git is not installed") from None
    if done.returncode != 0:
        said = done.stderr.decode(errors="replace").strip()
        raise NotInHistory(f"{REPOSITORY} has no commit {COMMIT} in its history: {said}")
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # New in Python 3.11.4.
        archive.extractall(directory)  # noqa: S202 - the archive is from this repository.
    return directory


def program(root: Path, module: str = "node") -> tuple[str, ...]:
    """The arguments with which `Child.start` runs *module* of the packages at *root*."""
    return (__spec__.name, str(root), module)


def main() -> None:
    """Run `MODULE ARGUMENTS` of the packages at ROOT: `released ROOT MODULE ARGUMENTS`."""
    root, module = sys.argv[1:3]
    del sys.argv[1:3]
    sys.path.insert(0, root)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
