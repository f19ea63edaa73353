"""A program written for 0.6.0, which retries one child of a workflow: `program_of_0_6_0 URL`.

It runs with the packages of that release or with the current ones, and prints what it saw as JSON.
"""

import asyncio
import json
import sys
from pathlib import Path

import quorate
from quorate import Client, Context, Worker, WorkerSettings, task

charged = []


@task("add")
def add(x, /, *others: int, **named: int) -> int:
    return x + sum(others) + sum(named.values())


@task("charge", max_attempts=1)
async def charge(customer: str) -> str:
    charged.append(customer)
    if charged == ["ada", "bob"]:
        raise ConnectionError("the bank is down")
    return customer


@task("bill", max_attempts=1)
async def bill(context: Context, *customers: str) -> list[str]:
    return [await context.step("charge", charge, each) for each in customers]


async def use(client):
    adding = await client.submit(add.using(delay=None), 1, 2, 3, tip=4)
    billing = await client.submit(bill, "ada", "bob")
    await billing.ended(timeout=30)
    (child,) = (await billing.retry_preview())["children"]
    await client.retry(child["id"])
    return {
        "package": str(Path(quorate.__file__).parent),
        "sum": await adding.result(30),
        "preview": [child["step"], child["action"]],
        "billed": await billing.result(30),
        "charged": charged,
    }


async def main(url):
    worker = Worker([add, charge, bill], WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    try:
        async with Client(url) as client:
            sys.stdout.write(json.dumps(await use(client)))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
