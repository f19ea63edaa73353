"""Counts the calls of Quorate's Python functions for one write and for one whole task.

    python -m tests.call_counts.counting             # print the counts
    python -m tests.call_counts.counting --record    # make them the new bounds

Each line has a scenario, a role, a function and its calls. Resuming a coroutine counts as a call.

    write, post   a submission by `Client`, and over HTTP
    task          a submission, an async handler, and the wait for its result
    live          submissions over HTTP in a row, while a worker runs them
    plain         `BlockingClient` and a plain handler. Threads need real time, so it omits the node
"""

from __future__ import annotations

import argparse
import asyncio
import faulthandler
import gc
import os
import re
import sys
import threading
import time
from collections import Counter
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import fmean

import msgpack

os.environ["QUORATE_INTERPRETED"] = "1"  # Calls of compiled functions cannot be seen.

from quorate import BlockingClient, Worker, WorkerSettings, task
from quorate.protocol.wire.ids import uuid7
from quorate.testing.cluster import MemoryCluster
from tests.call_counts.virtual_cluster import VirtualCluster

RECORDED = Path(__file__).with_name("recorded.txt")
WARM_UP = 20
REPEATS = 96  # A follower may get 32 entries at a time.
TEXT = "x" * 100
POST = (
    "POST /tasks HTTP/1.1\r\nHost: {host}:{port}\r\nContent-Type: application/msgpack\r\n"
    "Accept: application/msgpack\r\n{prefer}Content-Length: {length}\r\n\r\n"
)
MINIMAL = "Prefer: return=minimal\r\n"
# Other libraries are not pinned, so their calls would change with their versions.
PACKAGES = ("quorate.", "pysyncobj.")
SIMULATION = "quorate.chaos."
INLINED = ("<listcomp>", "<dictcomp>", "<setcomp>")  # They are calls only in Python 3.11.


@task
async def note(number: int, _text: str) -> int:
    return number


@task
def plain_note(number: int, _text: str) -> int:
    return number


async def write(cluster):
    client = cluster.client()
    return await count(cluster, lambda number: client.submit("unserved", [number, TEXT]))


async def post(cluster, type_="unserved", prefer=""):
    """The nodes' part of a write over HTTP. `BlockingClient` prefers the minimal response."""
    host, port = cluster.leader_address
    reader, writer = await asyncio.open_connection(host, port)
    task_ids = [uuid7(time.time_ns() // 10**6, number) for number in range(WARM_UP + REPEATS)]

    async def send(number):
        data = {"number": number, "_text": TEXT}
        body = msgpack.packb({"id": task_ids[number], "type": type_, "data": data})
        writer.write(
            POST.format(host=host, port=port, prefer=prefer, length=len(body)).encode() + body
        )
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
    """The mean calls by role and function. Rounding leaves out what is done only now and then."""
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
    return means(samples)


def on_threads():
    """The calls of `BlockingClient.submit`, and those of a worker for a plain handler."""
    samples, answered = [Counter()], threading.Semaphore(0)

    def on_event(role, frame, event, _argument):
        if event == "call" and (name := name_of(frame)):
            samples[-1][role, name] += 1
        is_answer = event == "return" and frame.f_code.co_qualname == "WorkerConnection._on_reply"
        if is_answer and frame.f_locals["ask"].name == "complete":
            answered.release()

    with MemoryCluster() as cluster, BlockingClient(cluster.url) as client:
        client.submit("unserved")  # This starts the client's own thread.
        worker = Worker([plain_note], WorkerSettings(urls=cluster.url, lease_ahead=False))
        threading.setprofile(partial(on_event, "worker"))
        working = threading.Thread(target=asyncio.run, args=(worker.run(),), daemon=True)
        working.start()
        for number in range(WARM_UP + REPEATS):
            samples.append(Counter())
            sys.setprofile(partial(on_event, "client"))
            client.submit(plain_note, number, TEXT)
            sys.setprofile(None)
            assert answered.acquire(timeout=60)
        samples.append(Counter())
        counts = means(samples[-REPEATS - 1 : -1])
        threading.setprofile(None)
        client.drain(client.workers()[0]["id"])
        working.join()
    return counts


def means(samples):
    return {key: round(fmean(each[key] for each in samples)) for key in set().union(*samples)}


def name_of(frame):
    module, code = frame.f_globals.get("__name__", ""), frame.f_code
    if not module.startswith(PACKAGES) or module.startswith(SIMULATION) or code.co_name in INLINED:
        return None
    name = code.co_qualname
    if name.startswith("__create_fn__."):  # A method that `dataclass` has made.
        name = f"{type(frame.f_locals['self']).__qualname__}.{code.co_name}"
    return f"{module.removeprefix('quorate.')}:{name}"


def measure():
    counts = {"plain": on_threads()}
    with VirtualCluster() as cluster:
        counts["write"] = cluster.run("client", write(cluster))
        counts["post"] = cluster.run("client", post(cluster))
        cluster.start_worker(note)
        counts["task"] = cluster.run("client", whole_task(cluster))
        counts["live"] = cluster.run("client", post(cluster, note.name, MINIMAL))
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
    faulthandler.enable()
    # Python 3.11.2 can crash if it collects under a profile function (CPython's issue 101975).
    gc.disable()
    if parser.parse_args().record:
        RECORDED.write_text(measure())
    else:
        sys.stdout.write(measure())
    sys.stdout.flush()
    os._exit(0)  # The simulated processes never end, and Python would warn of their tasks.
