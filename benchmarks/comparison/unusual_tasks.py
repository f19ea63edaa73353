"""The handlers of `unusual_loads.py`. This file must also work with the last release."""

from __future__ import annotations

from typing import Any

from comparison import task_log

from quorate import task

TYPES = 200


def note(number: int) -> int:
    return task_log.note(number, "")


NOTES = [task(f"note{kind}")(note) for kind in range(TYPES)]
globals().update({handler.name: handler for handler in NOTES})


@task("fail", max_attempts=1)
async def fail(number: int) -> None:
    raise KeyError(f"customer {task_log.note(number, '')}")


@task("store", queue="unserved")
def store(rows: list[dict[str, Any]]) -> None: ...
