"""The benchmark task, the same in every system: it appends its number and start time to a file."""

from __future__ import annotations

import json
import os
import struct
import time
from functools import cache
from pathlib import Path
from typing import Any

TEXT = "x" * 100  # The data of a small task.
ORDER = {  # The data of a realistic task: 1 KB as JSON.
    "currency": "EUR",
    "placed_at": "2026-01-15T09:30:00Z",
    "customer": {"id": 48_213, "is_business": False, "address": {"zip": "10115", "country": "DE"}},
    "items": [
        {
            "sku": f"SKU-{1_000 + line}",
            "quantity": line + 1,
            "price": {"cents": 1_999 + line, "tax_rate": 0.19},
            "tags": ["stock", "gift"],
            "note": None,
        }
        for line in range(7)
    ],
}
_FILE = Path("started-tasks")  # Workers and client have the same working directory.
_RECORD = struct.Struct("<qd")


def key(number: int) -> str:
    return f"order-{number}"


def meta(number: int) -> dict[str, str]:
    return {"customer": f"customer-{number % 1_000}", "request": f"request-{number}"}


def message(number: int, data: object) -> bytes:
    """Encode task *number* as a message for RabbitMQ or NATS."""
    return json.dumps([number, data]).encode()


def run_message(content: bytes) -> None:
    run(*json.loads(content))


def run(number: int, data: Any) -> Any:
    """Record the task's start, and return its result."""
    os.write(_descriptor(), _RECORD.pack(number, time.monotonic()))
    if isinstance(data, str):
        return number
    cents = sum(item["quantity"] * item["price"]["cents"] for item in data["items"])
    return {"invoice": f"invoice-{number}", "total": {"cents": cents, "currency": data["currency"]}}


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
