"""The released programs, from the repository's history, and how a child process runs them.

This file imports nothing from Quorate, because the released packages must be found first.
"""

from __future__ import annotations

import io
import runpy
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

PARTS = ("cluster", "gateway", "node", "chaos", "tests/crash/runner.py")
REPOSITORY = Path(__file__).parents[2]


class Release(NamedTuple):
    """A released version of Quorate."""

    commit: str
    rules: int  # The newest version of the state machine that it supports.
    parts: tuple[str, ...]  # What it needs of the repository.


RELEASES = {
    "0.1.0": Release("9ba8fc0", 2, PARTS),
    "0.2.0": Release("d555181d", 3, ("quorate", *PARTS)),
    "0.3.0": Release("6505338d", 4, ("quorate", *PARTS)),
}


class NotInHistory(Exception):
    """The released program is not available here. The message says why."""


def unpack(version: str, directory: Path, parts: tuple[str, ...] = ()) -> Path:
    """Write the packages of the release *version*, or these *parts*, to *directory*. Returns it.

    Raises:
        NotInHistory: this is not a git clone, or the clone lacks the release commit.
    """
    commit, _, packages = RELEASES[version]
    parts = parts or packages
    command = ["git", "-C", str(REPOSITORY), "archive", "--format=tar", commit, *parts]
    try:
        done = subprocess.run(command, capture_output=True, check=False)
    except FileNotFoundError:
        raise NotInHistory("git is not installed") from None
    if done.returncode != 0:
        said = done.stderr.decode(errors="replace").strip()
        raise NotInHistory(f"{REPOSITORY} has no commit {commit} in its history: {said}")
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # New in Python 3.11.4.
        archive.extractall(directory)  # noqa: S202 - the archive is from this repository.
    return directory


def program(root: Path, module: str | None = None) -> tuple[str, ...]:
    """The arguments with which `Child.start` runs *module* with the packages at *root*.

    By default, that is their command line. In 0.1.0, there was no package `quorate`.
    """
    module = module or ("quorate" if (root / "quorate").exists() else "node")
    return (__spec__.name, str(root), module)


def main() -> None:
    """Run `MODULE ARGUMENTS` of the packages at ROOT: `released ROOT MODULE ARGUMENTS`."""
    root, module = sys.argv[1:3]
    del sys.argv[1:3]
    sys.path.insert(0, root)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
