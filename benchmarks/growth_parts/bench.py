"""The cluster of `growth.py`, and the measuring of its processes. It has no scenario."""

from __future__ import annotations

import asyncio
import os
import re
import sys
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.comparison.processes import cpu_seconds, in_new_directory
from benchmarks.workflow_systems.on_quorate import running
from quorate import Client, Submission
from quorate.conversion.encryption.keys import key_of_test

HANDLERS = "benchmarks.growth_parts.handlers"
QUORATE = (sys.executable, "-m", "quorate")
POLL_SECONDS = 0.05
_ACTIVE = ("scheduled", "pending", "processing", "retrying")


@dataclass(slots=True)
class Cost:
    """The processor time of the node, the workers and the caller together."""

    seconds: float = 0
    peak_bytes: int = 0  # Of the one process that matters, if any does.


Run = Callable[["Bench", int], Awaitable[Cost]]


class Scenario(NamedTuple):
    """`run` does `size` units of work. `need` does the least that the same job needs."""

    size: int
    run: Run
    need: Run | None = None


class Bench:
    """One node, and one worker with default settings that serves `HANDLERS`."""

    def __init__(self, client: Client, url: str) -> None:
        self.client = client
        self.variables = {"QUORATE_URL": url, "PYTHONPATH": str(Path(__file__).parents[2])}

    async def submit(self, submissions: Iterable[Submission[Any]]) -> None:
        remaining = iter(submissions)
        while batch := list(islice(remaining, 500)):
            await self.client.submit_many(batch)

    async def drained(self, queue: str = "default", *, but_blocked: bool = False) -> None:
        """Wait until all tasks of the queue have ended."""
        unended = _ACTIVE if but_blocked else (*_ACTIVE, "blocked")
        while any(map((await self.client.queue(queue))["depth"].get, unended)):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    async def run_all(self, submissions: Iterable[Submission[Any]]) -> Cost:
        """Measure these tasks, from their submission to their end."""
        with timed() as cost:
            await self.submit(submissions)
            await self.drained()
        return cost

    async def run_one(self, submission: Submission[Any]) -> Cost:
        """Measure a task, from its submission to its result."""
        with timed() as cost:
            (handle,) = await self.client.submit_many([submission])
            await handle.result()
        return cost

    async def command(self, *words: str, answer: bytes = b"", cwd: Path | None = None) -> bytes:
        """Run a program to its end, and return its output."""
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *words, env=os.environ | self.variables, cwd=cwd, stdin=pipe, stdout=pipe, stderr=pipe
        )
        output, errors = await process.communicate(answer)
        if process.returncode:
            raise RuntimeError(f"{words} failed:\n{(output + errors).decode()}")
        return output

    @asynccontextmanager
    async def worker(self, *words: str, **variables: str) -> AsyncIterator[int]:
        """Run a further worker with this command, and yield its process id when it has joined."""
        name = new_name()
        with in_new_directory() as processes:
            pid = processes.start(name, [*words, "--name", name], self.variables | variables)
            async with asyncio.timeout(60):
                while all(each["name"] != name for each in await self.client.workers()):  # noqa: ASYNC110
                    await asyncio.sleep(POLL_SECONDS)
            yield pid


@asynccontextmanager
async def started() -> AsyncIterator[Bench]:
    with key_of_test():
        async with running(HANDLERS, nodes=1, slots=4) as (cluster, client):
            yield Bench(client, cluster.urls[0])


@contextmanager
def timed() -> Iterator[Cost]:
    """Measure this process and all its descendants."""
    cost, before = Cost(), cpu_seconds(os.getpid())
    yield cost
    cost.seconds = cpu_seconds(os.getpid()) - before


def peak_bytes(status: str) -> int:
    """The most resident memory that a process has had, by its file /proc/PID/status."""
    return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) << 10


def new_name() -> str:
    return f"n{uuid.uuid4().hex[:12]}"
