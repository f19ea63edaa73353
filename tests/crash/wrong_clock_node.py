"""Runs `quorate` with the wall clock that a file sets: `python -m … DIRECTORY node …`.

The file has the name of the node, and contains a value for libfaketime such as `+600s`. A change
of the file takes effect at once.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from quorate.runtime.child_process import QUORATE

LIBRARIES = sorted(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"))


def wrong_clock(error: str) -> dict[str, str]:
    """The environment variables of a process whose wall clock is always wrong by *error*."""
    return {"LD_PRELOAD": str(LIBRARIES[0]), "FAKETIME": error, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


def main() -> None:
    """Replace this process by the program, with the wrong wall clock."""
    directory, *arguments = sys.argv[1:]
    name = arguments[arguments.index("--id") + 1]
    environment = os.environ | {
        "LD_PRELOAD": str(LIBRARIES[0]),
        "FAKETIME_TIMESTAMP_FILE": str(Path(directory, name)),
        "FAKETIME_NO_CACHE": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    command = [sys.executable, "-m", *QUORATE, *arguments]
    os.execve(sys.executable, command, environment)  # noqa: S606 - our own program.


if __name__ == "__main__":
    main()
