"""A program written for 0.2.0, with its client and its worker: `program_of_0_2_0 URL BACKUP`.

It runs with the packages of that release, and prints what it saw as one JSON object.
"""

import asyncio
import json
import sys
from pathlib import Path

import quorate
from quorate import Client, Context, Worker, WorkerSettings, task


@task("double", max_attempts=1, limits={"api": 1})
async def double(_context: Context, number: int) -> int:
    if number < 0:
        raise ValueError(f"{number} is negative")
    return 2 * number


async def use(client, backup):
    await client.set_limit("api", concurrency=1)
    await client.set_queue("default", max_concurrency=2)
    keyed = double.using(key="k", tenant="acme")
    handles = [await client.submit(keyed, number) for number in range(4)]
    duplicates = []
    for options in ({"unique": 3_600}, {"idempotency_key": "once"}):
        await client.submit(double.using(**options), 9)
        duplicates.append((await client.submit(double.using(**options), 9)).is_duplicate)
    await client.put_schedule("yearly", double.submission(21), cron="@yearly")
    scheduled = await client.run_schedule("yearly")
    await (await client.submit(double, -1)).ended(timeout=30)
    await client.backup(backup)
    return {
        "package": str(Path(quorate.__file__).parent),
        "results": [await handle.result(timeout=30) for handle in handles],
        "duplicates": duplicates,
        "scheduled": await client.handle(scheduled["id"]).result(timeout=30),
        "dead": [each["error"] async for each in client.dead_letters()],
        "events": [event["kind"] for event in await client.task_events(handles[0].id)],
    }


async def main(url, backup):
    worker = Worker([double], WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    try:
        async with Client(url) as client:
            sys.stdout.write(json.dumps(await use(client, backup)))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
