"""The built-in task types, for learning and testing.

A worker serves them if it is started without a handler module.
"""

from __future__ import annotations

import asyncio
import json
from datetime import UTC, datetime
from typing import Any

from quorate.worker.context import Context, found_mistake
from quorate.worker.tasks import task

SLEEP_SECONDS_MAX = 86_400


@task("process")
def process(_context: Context, data: Any) -> dict[str, Any]:
    """Return a string's length and its upper-case form.

    Data that is not a string is first converted to JSON.
    """
    text = data if isinstance(data, str) else json.dumps(data, ensure_ascii=False)
    return {"processed": data, "length": len(text), "uppercase": text.upper(), "timestamp": _now()}


@task("calculate")
def calculate(_context: Context, number: Any) -> dict[str, Any]:
    """Double a number."""
    _check_number("calculate", number)
    return {"input": number, "result": number * 2, "timestamp": _now()}


@task("echo")
async def echo(_context: Context, data: Any) -> Any:
    """Return the data unchanged."""
    return data


@task("sleep")
async def sleep(_context: Context, seconds: Any) -> dict[str, Any]:
    """Sleep for the given number of seconds, up to a day."""
    _check_number("sleep", seconds)
    if not 0 <= seconds <= SLEEP_SECONDS_MAX:
        raise found_mistake(f"sleep takes 0 to {SLEEP_SECONDS_MAX} seconds, not {seconds:g}")
    await asyncio.sleep(seconds)
    return {"slept_seconds": seconds}


@task("fail")
async def fail(_context: Context, message: Any) -> None:
    """Fail with the given message."""
    raise RuntimeError("asked to fail" if message is None else str(message))


@task("noop")
async def noop(_context: Context, _data: Any) -> None:
    """Do nothing, to measure the overhead of the queue itself."""


def _check_number(name: str, value: Any) -> None:
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise found_mistake(f"{name} takes a number, not {type(value).__name__}")


def _now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
