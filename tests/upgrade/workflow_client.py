"""A released client with two workflows, which a test runs: `workflow_client URL`.

It runs with the packages of a release, and prints what it saw as one JSON object.
"""

import asyncio
import json
import sys

from quorate import Client


async def main(url):
    async with Client(url) as client:
        kept, dropped = [await client.submit("order", n, queue="orders") for n in (1, 2)]
        await asyncio.to_thread(sys.stdin.readline)  # The test has suspended both.
        blocked = [task["data"] async for task in client.tasks(status="blocked", queue="orders")]
        await dropped.cancel()
        ends = [await kept.result(timeout=30), (await dropped.ended(timeout=30))["status"]]
    source = sys.modules[Client.__module__].__file__
    sys.stdout.write(json.dumps({"source": source, "blocked": blocked, "ends": ends}))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
