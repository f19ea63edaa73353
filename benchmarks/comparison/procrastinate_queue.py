"""Procrastinate on PostgreSQL, with its async client. As a program, this file is a worker.

A task's key is not made its `lock`, so that no peer pays for keeping an order.
"""

from __future__ import annotations

import os
import sys
from typing import Any

import procrastinate
from comparison import task_log
from comparison.queues import BaseQueue

CONCURRENCY = 16

database = procrastinate.PsycopgConnector(conninfo=os.environ["SERVER_URL"], min_size=8)
app = procrastinate.App(connector=database)


@app.task(name="note")
async def note(number: int, data: Any, **_headers: str) -> None:
    task_log.run(number, data)


class Queue(BaseQueue):
    async def open(self) -> str:
        await app.open_async()
        if not await app.check_connection_async():
            await app.schema_manager.apply_schema_async()
        server = (await database.execute_query_one_async("SHOW server_version"))["server_version"]
        return f"Procrastinate {procrastinate.__version__} on PostgreSQL {server.split()[0]}"

    async def close(self) -> None:
        await app.close_async()

    async def submit(self, number: int) -> None:
        await note.defer_async(**self._arguments(number))

    async def submit_batch(self, numbers: range) -> None:
        await note.batch_defer_async(*map(self._arguments, numbers))

    async def fill(self, numbers: range) -> None:
        await self.submit_batch(numbers)
        # Autovacuum would do this for a backlog that is older than a minute.
        await database.execute_query_async("ANALYZE procrastinate_jobs")

    async def purge(self) -> None:
        await database.execute_query_async("TRUNCATE procrastinate_jobs CASCADE")

    def worker_command(self, _number: int, _workload: str) -> list[object]:
        return [sys.executable, "-m", __name__]

    def _arguments(self, number: int) -> dict[str, Any]:
        return {"number": number, "data": self.data, **(self.headers(number) or {})}


if __name__ == "__main__":
    app.run_worker(concurrency=CONCURRENCY)
