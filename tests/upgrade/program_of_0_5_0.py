"""A program written for 0.5.0, with a chat that takes messages: `program_of_0_5_0 URL`.

It runs with the packages of that release or with the current ones, and prints what it saw as JSON.
"""

import asyncio
import json
import os
import sys
from pathlib import Path

import quorate
from quorate import Client, Context, Encrypted, Signal, Worker, WorkerSettings, task

message = Signal[Encrypted[str]]("message")


@task("chat", output=Encrypted[str], checkpoint=Encrypted[list[str]])
async def chat(context: Context, customer: str) -> list[str]:
    said = [*(context.last_checkpoint or []), await context.signal(message)]
    if said[-1] != "bye":
        context.restart(said)
    context.emit(f"bye, {customer}")
    return said


def draw() -> bytes:
    return bytes(1_100_000)


@task("illustrate", new_thread=True)
def illustrate() -> int:
    context = Context.current()
    with context.scope("cover"):
        return len(context.step("draw", draw).using(limits={"artist": 1}).result())


async def use(client):
    await client.set_limit("artist", rate="10/hour")
    for text in ("hello", "hello", "bye"):
        chatting = await client.send(chat.submission("ada"), message, text, id=text)
    drawing = await client.submit(illustrate)
    return {
        "package": str(Path(quorate.__file__).parent),
        "messages": await chatting.result(timeout=30),
        "output": [each async for each in chatting.output()],
        "large": await drawing.result(timeout=30),
        "steps": [each["name"] for each in await drawing.steps()],
    }


async def main(url):
    worker = Worker([chat, illustrate], WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    try:
        async with Client(url) as client:
            sys.stdout.write(json.dumps(await use(client)))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    os.environ["QUORATE_ENCRYPTION_KEYS"] = "one:" + "1" * 64
    asyncio.run(main(sys.argv[1]))
