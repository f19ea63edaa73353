"""Clients and workers load nothing of the nodes, and nodes load nothing of the workers."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, sys
from quorate import BlockingClient, Client, configure, task

@task(queue="mail", max_attempts=2)
def greet(name: str) -> str:
    return name

async def submit():
    async with Client() as client:
        return await client.submit(greet, "a")

configure(sys.argv[1])
asyncio.run(submit())
handle = greet.using(priority="high").submit("b")
with BlockingClient() as client:
    client.submit("large", "c" * 2_000_000)
    assert client.task(handle.id)["status"] == "pending"
print(*sys.modules)
"""


@pytest.mark.slow
def test_declaring_and_submitting_tasks_loads_no_module_of_a_node(quorate_cluster):
    command = [sys.executable, "-c", PROGRAM, quorate_cluster.url]

    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert done.returncode == 0, done.stderr
    loaded = set(done.stdout.split())
    assert "quorate.client" in loaded
    assert not loaded & {"quorate.cluster", "quorate.gateway", "quorate.node", "quorate.cli"}
    assert not loaded & {"pysyncobj", "aiohttp.web", "quorate.worker.worker"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "unwanted"),
    [
        ("worker", {"quorate.gateway", "quorate.cluster.raft", "pysyncobj", "aiohttp.web"}),
        ("node", {"quorate.worker"}),
    ],
)
def test_a_command_does_not_load_the_other_side(command, unwanted):
    program = f"import sys, quorate.cli.commands.{command}; print(*sys.modules)"

    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60)

    assert not unwanted.intersection(loaded.split())
