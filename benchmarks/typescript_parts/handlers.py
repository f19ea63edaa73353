"""The tasks of `typescript.py`."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Literal

from quorate import Context, task

SETTLE_SECONDS = 3  # For the idle readers to begin their waits.


@dataclass
class And:
    """A term whose tag comes last, so that a check learns late which class it has."""

    inner: And | Or | None
    op: Literal["and"]


@dataclass
class Or:
    """The other class of the union."""

    inner: And | Or | None
    op: Literal["or"]


@task("add")
async def add(a: int, b: int) -> int:
    """Do next to nothing."""
    return a + b


@task("tick", output=float)
async def tick(context: Context, ticks: int) -> None:
    """Emit the time, five times a second."""
    await asyncio.sleep(SETTLE_SECONDS)
    for _ in range(ticks):
        context.emit(time.time())
        await asyncio.sleep(0.2)


@task("search")
def search(terms: list[And | Or]) -> int:
    """Take a recursive union."""
    return len(terms)
