"""Prints how a released client fails to send large data and to read a large result."""

import asyncio
import sys

from quorate import Client, RequestRefused


async def main(url, task_id):
    async with Client(url) as client:
        for request in (client.submit("echo", bytes(2 << 20)), client.handle(task_id).result()):
            try:
                await request
            except RequestRefused as error:
                sys.stdout.write(f"{error}\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
