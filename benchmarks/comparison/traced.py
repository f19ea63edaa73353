"""Runs `quorate` from a source tree and records its function calls.

Usage: `traced.py SOURCE ARGUMENTS`. The first SIGUSR2 starts the recording. The second SIGUSR2
writes the recorded calls to the file `PID.calls`.
"""

from __future__ import annotations

import json
import os
import runpy
import signal
import sys
import threading
import time
from pathlib import Path
from types import CodeType, FrameType

PARTS = ("cluster/", "gateway/", "node/")

source = Path(sys.argv.pop(1))
calls: list[tuple[float, CodeType, str]] = []


def record(frame: FrameType, event: str, _argument: object) -> None:
    if event == "call" or (event == "return" and frame.f_code.co_name == "apply_entry"):
        calls.append((time.monotonic(), frame.f_code, event))


def start(*_arguments: object) -> None:
    signal.signal(signal.SIGUSR2, write)
    sys.setprofile(record)


def write(*_arguments: object) -> None:
    sys.setprofile(None)
    rows = []
    for moment, code, event in calls:
        file = code.co_filename.removeprefix(f"{source}/").removeprefix("quorate/")
        # Skip lambdas and comprehensions, whose names are in angle brackets.
        if file.startswith(PARTS) and not code.co_name.startswith("<"):
            rows.append((moment, file, code.co_qualname, event))
    draft = Path(f"{os.getpid()}.draft")
    draft.write_text(json.dumps(rows))
    draft.rename(draft.with_suffix(".calls"))


if __name__ == "__main__":
    signal.signal(signal.SIGUSR2, start)
    threading.setprofile(record)
    sys.path[0] = str(source)
    runpy.run_module("quorate" if (source / "quorate").is_dir() else "node", run_name="__main__")
