"""The benchmark task, the same in every system: it appends its number and start time to a file."""

from __future__ import annotations

import json
import os
import struct
import time
from functools import cache
from pathlib import Path

DATA = "x" * 100
_FILE = Path("started-tasks")  # Workers and client have the same working directory.
_RECORD = struct.Struct("<qd")


def message(number: int) -> bytes:
    """Encode task *number* as a message for RabbitMQ or NATS."""
    return json.dumps([number, DATA]).encode()


def run_message(content: bytes) -> None:
    run(json.loads(content)[0])


def run(number: int) -> None:
    os.write(_descriptor(), _RECORD.pack(number, time.monotonic()))


def clear() -> None:
    _FILE.write_bytes(b"")


def count() -> int:
    return _FILE.stat().st_size // _RECORD.size


def start_times() -> dict[int, float]:
    """The start time of each task, on the monotonic clock that all processes of a host share."""
    size = count() * _RECORD.size
    return dict(_RECORD.iter_unpack(_FILE.read_bytes()[:size]))


@cache
def _descriptor() -> int:
    return os.open(_FILE, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
