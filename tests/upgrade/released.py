"""The released programs, from the repository's history, and how a child process runs them.

This file imports nothing from Quorate, because the released packages must be found first.
"""

from __future__ import annotations

import asyncio
import io
import json
import re
import runpy
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

PARTS = ("cluster", "gateway", "node", "chaos", "tests/crash/runner.py")
REPOSITORY = Path(__file__).parents[2]
FIXTURES = REPOSITORY / "tests" / "fixtures"


class Release(NamedTuple):
    """A released version of Quorate."""

    commit: str
    rules: int  # The newest version of the state machine that it supports.
    last_op_code: int  # That of the last command of those rules.


def _releases() -> dict[str, Release]:
    """The releases that `make release` has recorded, oldest first."""
    found = {
        path.parent.name.removeprefix("released-"): Release(**json.loads(path.read_text()))
        for path in FIXTURES.glob("released-*/release.json")
    }
    return dict(sorted(found.items(), key=lambda each: [*map(int, re.findall(r"\d+", each[0]))]))


RELEASES = _releases()
LAST = [*RELEASES][-1]


def since(version: str) -> list[str]:
    """The release *version*, and all later ones."""
    return [*RELEASES][[*RELEASES].index(version) :]


def fixtures_of(version: str) -> Path:
    """The folder with what a release has written."""
    return FIXTURES / f"released-{version}"


class NotInHistory(Exception):
    """The released program is not available here. The message says why."""


def unpack(version: str, directory: Path, parts: tuple[str, ...] = ()) -> Path:
    """Write the packages of the release *version*, or these *parts*, to *directory*. Returns it.

    Raises:
        NotInHistory: this is not a git clone, or the clone lacks the release commit.
    """
    commit = RELEASES[version].commit
    parts = parts or (PARTS if version == "0.1.0" else ("quorate", *PARTS))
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


async def output_of(command: tuple[str, ...], *arguments: str) -> str:
    """Run a `program` to its end, and return what it has printed. It must succeed."""
    command = (sys.executable, "-m", *command, *arguments)
    return await asyncio.to_thread(
        subprocess.check_output, command, cwd=REPOSITORY, text=True, timeout=300
    )


def main() -> None:
    """Run `MODULE ARGUMENTS` of the packages at ROOT: `released ROOT MODULE ARGUMENTS`."""
    root, module = sys.argv[1:3]
    del sys.argv[1:3]
    sys.path.insert(0, root)
    runpy.run_module(module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
