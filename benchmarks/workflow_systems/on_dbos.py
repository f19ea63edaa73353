"""The workflows on DBOS Transact, with one PostgreSQL that syncs each commit.

"In process", the caller runs the workflow itself. Otherwise it goes through one of DBOS's queues.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import uvloop
from dbos import DBOS, DBOSClient

from benchmarks.comparison.processes import in_new_directory
from benchmarks.host import free_ports
from benchmarks.postgres import postgres
from benchmarks.workflow_systems import measures

IN_PROCESS, QUEUED = "DBOS in process", "DBOS with a queue"
POLL_SECONDS = 0.01  # The default is 1 s, for queues and for results.
LOAD_POLL_SECONDS = 0.2  # 64 callers that poll every 10 ms would use up the processors.
CONNECTIONS = 64  # As many as Quorate's worker has slots. The default is 20.


@DBOS.step()
def echo(number: int) -> int:
    return number


@DBOS.workflow()
def steps(count: int) -> int:
    return sum([echo(number) for number in range(count)])


@DBOS.workflow()
def child(number: int) -> int:
    return number


@DBOS.workflow()
def parent(queue: str | None, count: int) -> int:
    start = partial(DBOS.enqueue_workflow, queue) if queue else DBOS.start_workflow
    handles = [start(child, number) for number in range(count)]
    return sum([handle.get_result(polling_interval_sec=POLL_SECONDS) for handle in handles])


@DBOS.workflow()
def waiter() -> float:
    DBOS.recv("go", timeout_seconds=300)
    return time.monotonic()


def launch(url: str, queue: str) -> None:
    settings = {"application_version": "1", "run_admin_server": False, "log_level": "WARNING"}
    settings["sys_db_pool_size"] = CONNECTIONS
    DBOS(config={"name": "benchmark", "system_database_url": url, **settings})
    DBOS.listen_queues([queue])
    DBOS.launch()


def queued(poll_seconds: float, count: int) -> int:
    return DBOS.enqueue_workflow("local", steps, count).get_result(
        polling_interval_sec=poll_seconds
    )


async def measure_here() -> None:
    with ThreadPoolExecutor(measures.CALLERS) as pool:
        call = partial(asyncio.get_running_loop().run_in_executor, pool)
        await measures.ten_steps(IN_PROCESS, partial(call, steps))
        await measures.rate(IN_PROCESS, partial(call, steps))
        await measures.children(IN_PROCESS, partial(call, parent, None))
        # The queue comes last, because its polls take processor time.
        await call(partial(DBOS.register_queue, "local", polling_interval_sec=POLL_SECONDS))
        await measures.ten_steps(QUEUED, partial(call, queued, POLL_SECONDS))
        await measures.rate(QUEUED, partial(call, queued, LOAD_POLL_SECONDS))
        await measures.children(QUEUED, partial(call, parent, "local"))


async def measure_signal(client: DBOSClient) -> None:
    async def start() -> measures.Signal:
        handle = await client.enqueue_async({"workflow_name": "waiter", "queue_name": "remote"})

        async def send() -> float:
            await client.send_async(handle.get_workflow_id(), 1, "go")
            return await handle.get_result(polling_interval_sec=0.05)

        return send

    async with asyncio.timeout(120):  # The worker may fail at its start.
        await (await start())()
    await measures.signal(QUEUED, start)


def main() -> None:
    with postgres(*free_ports(1)) as url, in_new_directory() as processes:
        launch(url, "local")
        try:
            uvloop.run(measure_here())
        finally:
            DBOS.destroy()
        processes.start("worker", [sys.executable, "-m", __spec__.name, "worker"], {"URL": url})
        client = DBOSClient(system_database_url=url)
        try:
            uvloop.run(measure_signal(client))
        finally:
            client.destroy()


def work() -> None:
    launch(os.environ["URL"], "remote")
    DBOS.register_queue("remote", polling_interval_sec=POLL_SECONDS)
    threading.Event().wait()


if __name__ == "__main__":
    (work if measures.IS_WORKER else main)()
