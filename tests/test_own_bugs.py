"""Nodes with planted bugs, as real processes, and the ways out that the manual gives."""

from __future__ import annotations

import asyncio
import contextlib
import re
import subprocess
import sys
from datetime import UTC, datetime

import aiohttp
import pytest

from quorate.base.errors import QuorateError
from quorate.client.client import Client
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

# A bug outside of any entry and of the leader's upkeep, which a node cannot survive.
FATAL = """
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cli.main import main

def planted_bug(_self):
    raise KeyError(4711)

Snapshots.consider = planted_bug
main()
"""


def planted(bug):
    return "quorate.chaos.lab.bug_injection", f"{bug}-raises"


async def fetch(url):
    async with aiohttp.ClientSession() as http, http.get(url) as response:
        return response.status, await response.text()


async def back_up(bug, directory, *options):
    """Run the rescue command with the same bug, and return what it says."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", *planted(bug), "backup", "b", "--data", "node1", *options),
        cwd=directory,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    return (await process.communicate())[0].decode()


async def all_halted(cluster):
    async def look():
        views = [await cluster.view(name) for name in cluster.places]
        return all(view and view["trouble"] for view in views)

    await wait_until(look, what="all nodes to halt")


async def poison(client, bug):
    """Set the bug off. Return the acknowledged tasks."""
    if bug == "submission":
        with pytest.raises(QuorateError):
            await client.submit("poison")
        return []
    if bug == "timer":
        return [(await client.submit("poison", delay=0.5)).id]
    ended = [await client.submit("poison", queue="none", retention=4)]
    ended += [await client.submit("other", queue="none", retention=50) for _ in range(7)]
    for handle in ended:
        await handle.cancel()
    return [handle.id for handle in ended]


@pytest.mark.faults
@pytest.mark.parametrize(
    "bug",
    [
        "timer",
        "submission",
        "upkeep",
    ],
)
async def test_a_cluster_gets_past_a_bug_of_all_nodes_without_a_mended_build(
    start_cluster, command_line, tmp_path, bug
):
    cluster = await start_cluster(workers=0, node_program=planted(bug))

    async def quorate(*arguments, status=0):
        url = ",".join(cluster.urls)
        done = await asyncio.to_thread(command_line.run, *arguments, QUORATE_URL=url)
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    async with Client(cluster.urls, patience_seconds=3) as client:
        acknowledged = [(await client.submit("echo", "x" * 600 * n)).id for n in range(50)]
        acknowledged += await poison(client, bug)
    await all_halted(cluster)

    said = await quorate("cluster", status=1)
    (index,) = set(re.findall(r"has halted at log entry (\d+), which raised KeyError", said))
    assert "raise KeyError(POISON)" in said
    for url, log in zip(cluster.urls, sorted((tmp_path / "logs").glob("node*")), strict=True):
        status, ready = await fetch(f"{url}/readyz")
        assert (status, f"entry {index}" in ready, "bug_injection.py" in ready) == (503, True, True)
        assert "quorate_halted 1" in (await fetch(f"{url}/metrics"))[1]
        assert (await fetch(f"{url}/tasks/{acknowledged[0]}?consistency=stale"))[0] == 503
        assert "KeyError: 'poison'" in log.read_text()

    await cluster.stop()
    assert f"--until {index}" in await back_up(bug, tmp_path)
    assert "b: " in await back_up(bug, tmp_path, "--until", index)
    for name in cluster.places:
        (tmp_path / name).rename(tmp_path / f"{name}.halted")
    await quorate("restore", "b", "--data", "node1", "--maintenance")
    await cluster.start()
    await cluster.wait_ready()
    culprits = set(re.findall(r"working on the task (\S+)", said))
    for culprit in culprits:
        await quorate("delete", culprit, "--yes")
    await quorate("maintenance", "refuse", "poison")
    await quorate("maintenance", "off")

    assert "refuse" in await quorate("submit", "poison", status=1)
    assert len(culprits) == (bug != "submission")
    await cluster.start_worker("worker1")
    async with Client(cluster.urls) as client:
        assert await (await client.submit("echo", 7)).result(timeout=60)
        assert {task["id"] async for task in client.tasks()} >= set(acknowledged) - culprits
    await quorate("cluster")


@pytest.mark.parametrize("role", ["leader", pytest.param("follower", marks=pytest.mark.faults)])
async def test_a_diverged_node_leaves_the_service_and_returns_without_an_operator(
    start_cluster, command_line, role
):
    cluster = await start_cluster(workers=0)
    await cluster.kill("node1")
    cluster.programs["node1"] = ("quorate.chaos.lab.bug_injection", "id-reversed")
    await cluster.start_node("node1")
    await cluster.start_worker("worker1")
    await cluster.wait_ready()
    async with Client(cluster.urls[1:]) as client:
        await client.call("change_leader", {"to": "node1" if role == "leader" else "node2"})
        await cluster.wait_ready()
        async with cluster.client("node2", patience_seconds=30) as healthy:
            odd = await healthy.submit("poison", queue="none")

        async def healed():
            view = await cluster.view("node1")
            return view and view["heals"]

        with contextlib.suppress(TimeoutError):  # The reads below then show what clients get.
            await wait_until(healed, what="node1 to heal")
        assert await (await client.submit("echo", 7)).result(timeout=60)

    assert [(await fetch(f"{url}/tasks/{odd.id}"))[0] for url in cluster.urls] == [200] * 3
    done = await asyncio.to_thread(command_line.run, "cluster", "--url", cluster.urls[1])
    assert (done.returncode, "node1 was healed after a bug" in done.stdout) == (0, True)


def test_a_fatal_bug_is_logged_with_its_type_and_its_traceback(command_line, free_port):
    http, raft = f"127.0.0.1:{free_port}", f"127.0.0.1:{free_port + 1}"
    options = ("--id", "node1", "--cluster", f"node1={raft}", "--http", http, "--data", "data")

    done = subprocess.run(
        [sys.executable, "-c", FATAL, "node", *options],
        cwd=command_line.directory,
        env=command_line.environment | {"QUORATE_INTERPRETED": "1"},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    said = done.stderr.partition("stopping after a fatal error")[2]
    assert done.returncode == 1
    assert re.search("Traceback.*in planted_bug.*KeyError: 4711", said, re.DOTALL), said


async def test_a_backup_from_before_a_purge_brings_its_tasks_back(start_cluster, command_line):
    cluster = await start_cluster(workers=0)
    async with Client(cluster.urls) as client:
        ids = {(await client.submit("mail", "x" * 900, queue="mail")).id for _ in range(20)}
        await client.call("change_leader", {"to": "node1"})  # Time passes.
        before = datetime.now(UTC).isoformat(timespec="milliseconds")

        async def quorate(*arguments):
            url = ",".join(cluster.urls)
            done = await asyncio.to_thread(command_line.run, *arguments, QUORATE_URL=url)
            assert done.returncode == 0, done.stderr

        await quorate("queues", "purge", "mail", "--yes")
        async with cluster.client("node3", patience_seconds=30) as late:
            assert not [task async for task in late.tasks()]
        await cluster.kill("node3")
        await quorate("backup", "before", "--data", "node3", "--until", before)
        await quorate("resubmit", "before", "--queue", "mail")

        assert {task["id"] async for task in client.tasks()} == ids


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--until", "5"), "--until requires --data"),
        (("--data", ".", "--until", "yesterday"), "'yesterday' is neither a log index"),
        (("--data", ".", "--until", "2030-01-31T09:30:00"), "a time with its zone"),
        (("--data", ".", "--until", "2999-01-31T09:30:00Z"), "is in the future"),
        (("--data", ".", "--until", "0"), "from 2 on"),
    ],
)
def test_a_wrong_point_is_refused(command_line, options, message):
    done = command_line.run("backup", "file", *options)

    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
