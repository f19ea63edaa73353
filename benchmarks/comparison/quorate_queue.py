"""Quorate's client and handler. They must also work with the released version of Quorate."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Iterator
from importlib.metadata import version
from pathlib import Path
from typing import Any

from comparison import task_log
from comparison.processes import HOST
from comparison.queues import BaseQueue

from quorate import BlockingClient, Client, Context, task

SLOTS = 64


@task("benchmark.note")
async def note(_context: Context, number: int, data: Any) -> Any:
    return task_log.run(number, data)


class Queue(BaseQueue):
    """The first port is the leader's. Realistic tasks use a token that is limited to a queue."""

    stops_workers_with = signal.SIGTERM  # They return their tasks at once.

    async def open(self) -> str:
        self._urls = [f"http://{HOST}:{port}" for port in self.ports]
        self._client = self._operator = Client(self._urls)
        self._blocking = BlockingClient(self._urls)
        if self.is_realistic:
            token = self.worker_environment["QUORATE_TOKEN"] = os.environ["LIMITED_TOKEN"]
            self._client = Client(self._urls, token=token)
        return f"Quorate {version('quorate')}"

    async def close(self) -> None:
        await self._client.close()
        await self._operator.close()
        self._blocking.close()

    async def submit(self, number: int) -> None:
        await self._client.submit(self._handler(number), number, self.data)

    async def call_blocking(self, numbers: Iterator[int]) -> None:
        def call() -> None:
            for number in numbers:
                self._blocking.submit(note, number, self.data)

        await asyncio.to_thread(call)

    async def submit_and_wait(self, number: int) -> None:
        await (await self._client.submit(self._handler(number), number, self.data)).result()

    async def submit_batch(self, numbers: range) -> None:
        await self._client.submit_many([self._handler(n).submission(n, self.data) for n in numbers])

    async def purge(self) -> None:
        operation = await self._operator.purge_queue("default")
        while not (await self._operator.operation(operation))["finished"]:
            await asyncio.sleep(0.02)

    def worker_command(self, number: int, workload: str) -> list[object]:
        command = [Path(sys.executable).with_name("quorate"), "worker", __name__]
        slots = [] if workload == "drain_default" else ["--slots", SLOTS]
        return [*command, "--name", f"{workload}-{number}", "--url", ",".join(self._urls), *slots]

    def _handler(self, number: int) -> Any:
        if self.is_realistic:
            return note.using(key=task_log.key(number), meta=task_log.meta(number))
        return note
