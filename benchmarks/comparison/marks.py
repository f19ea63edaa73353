"""Runs the command `quorate`, and notes when some of its functions begin and end.

The notes go into a mapped file in the working directory, so that they need no system call.
"""

from __future__ import annotations

import itertools
import mmap
import os
import pkgutil
import struct
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from quorate.cli.main import main as run_command

METHODS = {
    "request": ("gateway.server.listener:_Connection", "data_received"),
    "proposal": ("cluster.replication.proposals:Proposals", "_dispatch"),
    "frame": ("cluster.transport.connection:PeerConnection", "data_received"),
    "write": ("cluster.raft.log:Log", "write"),
    "apply": ("cluster.hooks:Hooks", "apply"),
    "lease": ("client.connection:Connection", "_receive"),
}
CALLS_MAX = 1_000_000
_CALL = struct.Struct("<qdd")  # The number of the method, from 1, and two times.


def read(pid: int) -> Iterator[tuple[str, float]]:
    """The name and the time of each mark of a process."""
    names = list(METHODS)
    for number, began, ended in _CALL.iter_unpack(Path(f"marks-{pid}").read_bytes()):
        if not number:
            return
        yield names[number - 1], began
        yield f"{names[number - 1]} ended", ended


def main() -> None:
    with Path(f"marks-{os.getpid()}").open("w+b") as file:
        file.truncate(CALLS_MAX * _CALL.size)
        notes = mmap.mmap(file.fileno(), 0)
    places = itertools.count(step=_CALL.size)

    def marked(number: int, method: Callable[..., None]) -> Callable[..., Any]:
        def call(*arguments: object) -> None:
            began = time.monotonic()
            method(*arguments)
            _CALL.pack_into(notes, next(places) % len(notes), number, began, time.monotonic())

        return call

    for number, (owner, name) in enumerate(METHODS.values(), start=1):
        kind = pkgutil.resolve_name(f"quorate.{owner}")
        setattr(kind, name, marked(number, getattr(kind, name)))
    run_command()


if __name__ == "__main__":
    main()
