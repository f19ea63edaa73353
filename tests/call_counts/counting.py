"""Counts the calls of Quorate's Python functions for one write and for one whole task.

    python -m tests.call_counts.counting             # print the counts
    python -m tests.call_counts.counting --record    # make them the new bounds

Each line has a scenario, a role, a function and its calls. Resuming a coroutine counts as a call.
The client is a `Client` and the handler is async, because threads do not run in virtual time.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import sys
import time
from collections import Counter
from contextlib import closing
from pathlib import Path
from statistics import median_low

import msgpack

os.environ["QUORATE_INTERPRETED"] = "1"  # Calls of compiled functions cannot be seen.

from quorate import task
from quorate.gateway.wire.ids import uuid7
from tests.call_counts.virtual_cluster import VirtualCluster

RECORDED = Path(__file__).with_name("recorded.txt")
WARM_UP = 20
REPEATS = 21
TEXT = "x" * 100
POST = (
    "POST /tasks HTTP/1.1\r\nHost: {host}:{port}\r\nContent-Type: application/msgpack\r\n"
    "Accept: application/msgpack\r\nContent-Length: {length}\r\n\r\n"
)
# Other libraries are not pinned, so their calls would change with their versions.
PACKAGES = ("quorate.", "pysyncobj.")
SIMULATION = "quorate.chaos."
INLINED = ("<listcomp>", "<dictcomp>", "<setcomp>")  # They are calls only in Python 3.11.


@task
async def note(number: int, _text: str) -> int:
    return number


async def write(cluster):
    client = cluster.client()
    return await count(cluster, lambda number: client.submit("unserved", [number, TEXT]))


async def post(cluster):
    """The nodes' part of a write by `BlockingClient`, which sends such requests on its thread."""
    host, port = cluster.leader_address
    reader, writer = await asyncio.open_connection(host, port)
    task_ids = [uuid7(time.time_ns() // 10**6, number) for number in range(WARM_UP + REPEATS)]

    async def send(number):
        body = msgpack.packb({"id": task_ids[number], "type": "unserved", "data": [number, TEXT]})
        writer.write(POST.format(host=host, port=port, length=len(body)).encode() + body)
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 201"), head
        await reader.readexactly(int(re.search(rb"Content-Length: (\d+)", head)[1]))

    with closing(writer):
        return await count(cluster, send)


async def whole_task(cluster):
    client = cluster.client()

    async def run(number):
        assert await (await client.submit(note, number, TEXT)).result() == number

    return await count(cluster, run)


async def count(cluster, operation):
    """The median calls by role and function. It leaves out what is done only now and then."""
    samples = []

    def on_event(frame, event, _argument):
        if event == "call" and (name := name_of(frame)):
            samples[-1][cluster.acting, name] += 1

    for number in range(WARM_UP):
        await operation(number)
    for number in range(WARM_UP, WARM_UP + REPEATS):
        samples.append(Counter())
        sys.setprofile(on_event)
        await operation(number)
        sys.setprofile(None)
    return {key: median_low(each[key] for each in samples) for key in set().union(*samples)}


def name_of(frame):
    module, code = frame.f_globals.get("__name__", ""), frame.f_code
    if not module.startswith(PACKAGES) or module.startswith(SIMULATION) or code.co_name in INLINED:
        return None
    name = code.co_qualname
    if name.startswith("__create_fn__."):  # A method that `dataclass` has made.
        name = f"{type(frame.f_locals['self']).__qualname__}.{code.co_name}"
    return f"{module.removeprefix('quorate.')}:{name}"


def measure():
    with VirtualCluster() as cluster:
        counts = {"write": cluster.run("client", write(cluster))}
        counts["post"] = cluster.run("client", post(cluster))
        cluster.start_worker(note)
        counts["task"] = cluster.run("client", whole_task(cluster))
    return "".join(
        f"{scenario} {role} {name} {calls}\n"
        for scenario, found in counts.items()
        for (role, name), calls in sorted(found.items())
        if calls
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--record", action="store_true", help=f"write them to {RECORDED.name}")
    if parser.parse_args().record:
        RECORDED.write_text(measure())
    else:
        sys.stdout.write(measure())
    sys.stdout.flush()
    os._exit(0)  # The simulated processes never end, and Python would warn of their tasks.
