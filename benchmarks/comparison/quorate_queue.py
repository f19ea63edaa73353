"""Quorate's client and handler. They must also work with the released version of Quorate."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from pathlib import Path

from comparison import task_log
from comparison.processes import HOST

try:
    from quorate import Client, Context, task
except ModuleNotFoundError:
    from gateway import Client
    from node import Context, task

SLOTS = 64


@task("benchmark.note")
async def note(_context: Context, number: int, _data: str) -> int:
    task_log.run(number)
    return number


class Queue:
    """Implements `workloads.Queue`. The first of *ports* belongs to the leader."""

    def __init__(self, ports: Sequence[int]) -> None:
        self._urls = [f"http://{HOST}:{port}" for port in ports]
        self._client = Client(self._urls)

    async def open(self) -> None:
        await self._client.health()

    async def close(self) -> None:
        await self._client.close()

    async def submit(self, number: int) -> None:
        await self._client.submit(note, number, task_log.DATA)

    async def submit_batch(self, numbers: range) -> None:
        await self._client.submit_many([note.submission(each, task_log.DATA) for each in numbers])

    submit_alone = submit
    fill = submit_batch

    async def purge(self) -> None:
        operation = await self._client.purge_queue("default")
        while not (await self._client.operation(operation))["finished"]:
            await asyncio.sleep(0.02)

    def worker_command(self, number: int, workload: str) -> list[object]:
        command = [Path(sys.executable).with_name("quorate"), "worker", __name__]
        slots = [] if workload == "drain_default" else ["--slots", SLOTS]
        return [*command, "--name", f"{workload}-{number}", "--url", ",".join(self._urls), *slots]
