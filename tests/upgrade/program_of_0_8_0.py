"""A program written for 0.8.0, which resumes workflows and takes a lock: `program_of_0_8_0 URL`.

It runs with the packages of that release or with the current ones, and prints what it saw as JSON.
"""

import asyncio
import json
import sys
from collections import Counter
from pathlib import Path

import quorate
from quorate import Client, Context, Worker, WorkerSettings, task

calls = Counter()
keys = set()


@task("book", max_attempts=1)
async def book(context: Context, guest: str) -> str:
    def pay():
        keys.add(context.step_key)
        calls[f"pay {guest}"] += 1
        if calls[f"pay {guest}"] == 1:
            raise ConnectionError("the bank is down")
        return f"paid {guest}"

    await context.step("reserve", lambda: calls.update([f"reserve {guest}"]))
    return await context.step("pay", pay)


async def repair(client):
    ada, bob = [await client.submit(book, guest) for guest in ("ada", "bob")]
    for handle in (ada, bob):
        await handle.ended(timeout=30)
    problems = await client.problems()
    preview = await ada.resume_preview()
    await ada.resume()
    await client.resume_tasks(type="book", over=1)
    while await bob.status() == "failed":  # The action runs in the background.
        pass
    return {
        "problems": [each["kind"] for each in problems["problems"]],
        "preview": [group["again"] for group in preview["groups"]],
        "resumed": [await each.result(30) for each in (ada, bob)],
        "calls": calls,
        "keys": len(keys),
        "oldest first": [each["data"] async for each in client.tasks(sort="oldest")],
    }


async def take_locks(client):
    tokens = []
    for _ in range(2):
        async with client.lock("export", ttl=30, timeout=30) as lock:
            tokens.append(lock.token)
    return {"tokens grow": tokens[0] < tokens[1]}


async def main(url):
    worker = Worker([book], WorkerSettings(urls=url, name="worker"))
    running = asyncio.create_task(worker.run())
    try:
        async with asyncio.timeout(120), Client(url) as client:
            seen = await repair(client) | await take_locks(client)
        sys.stdout.write(json.dumps({"package": str(Path(quorate.__file__).parent), **seen}))
    finally:
        worker.stop()
        await running


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
