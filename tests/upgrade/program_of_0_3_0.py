"""A program written for 0.3.0, with its client and its worker: `program_of_0_3_0 URL`.

It runs with the packages of that release or with the current ones, and prints what it saw as JSON.
"""

import asyncio
import json
import sys
from pathlib import Path

import quorate
from quorate import Client, Context, GiveUp, Retry, StepFailed, Worker, WorkerSettings, task


@task("double")
def double(text: str) -> str:
    return 2 * text


@task("join")
async def join(context: Context) -> str:
    if context.deliveries == 1:
        raise Retry(after=0)
    return "".join(await context.all(context.dependencies))


def decline():
    raise GiveUp("declined")


@task("order")
async def order(context: Context, words: list[str]) -> list[str]:
    doubled = await context.all(context.step("double", double, each) for each in words)
    answer = await context.first(context.signal("answer", str), context.sleep("deadline", 600))
    try:
        await context.step("charge", decline)
    except StepFailed as failed:
        await context.step("tell", context.emit, f"{failed.step} {failed.status}")
    await context.sleep("cool-off", 0.01)
    return [*doubled, await answer]


async def use(client):
    handle = await client.submit(order, ["a", "b"])
    await handle.signal("answer", "yes")
    parts = [await client.submit(double, each) for each in "xy"]
    joined = await client.submit(join.using(depends_on=parts))
    large = await client.submit(double, "x" * 1_100_000)
    locks = client.bucket("locks")
    messages = await client.subscribe("settings.")
    await client.publish("settings.changed", "prices")
    return {
        "package": str(Path(quorate.__file__).parent),
        "message": (await anext(messages)).data,
        "order": await handle.result(timeout=30),
        "output": [each async for each in handle.output()],
        "joined": await joined.result(timeout=30),
        "large": len(await large.result(timeout=30)),
        "locked": [bool(await locks.put("export", each, if_version=0)) for each in "ab"],
    }


async def main(url):
    worker = Worker([double, join, order], WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    try:
        async with Client(url) as client:
            sys.stdout.write(json.dumps(await use(client)))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
