"""A process that takes one lock again and again, for `test_lock_faults.py`.

It writes each report as a line of JSON, and then waits for a line with the response.
"""

import asyncio
import json
import sys

from quorate import BlockingClient, Client, LockLost
from tests.waiting import until


def ask(*report):
    print(json.dumps(report), flush=True)  # noqa: T201 - The test reads it.
    return json.loads(sys.stdin.readline())


def increment(lock):
    count = ask("read", lock.token)
    if count == "wait for the loss":
        count = ask("lost", until(lambda: lock.is_lost))
    ask("write", lock.token, count + 1)
    ask("asked", lock.token, lock.is_lost)


def hold(client, ttl):
    with client.lock("export", ttl=ttl) as lock:
        increment(lock)


async def hold_async(client, ttl):
    async with client.lock("export", ttl=ttl) as lock:
        await asyncio.to_thread(increment, lock)


def main(urls, ttl, kind):
    client = Client(urls) if kind == "async" else BlockingClient(urls)
    with asyncio.Runner() as runner:
        while True:
            try:
                runner.run(hold_async(client, ttl)) if kind == "async" else hold(client, ttl)
            except LockLost:
                ask("left", True)
            else:
                ask("left", False)


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), sys.argv[3])
