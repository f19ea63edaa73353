"""`quorate cluster roll` on real processes under load."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from quorate.client.client import Client
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.node.local.cluster import LocalCluster
from quorate.testing.cluster import MemoryCluster
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow

StartCluster = Callable[..., Awaitable[LocalCluster]]

# This command asks the test to restart a node and waits for it, like `systemctl restart`.
RESTART = "echo {id} > asked && read answer < answered && test $answer = done"


def read(path: Path) -> str:
    return path.read_text().strip()


@asynccontextmanager
async def restarting(
    directory: Path, restart: Callable[[str], Awaitable[str]]
) -> AsyncIterator[list[str]]:
    """Restart each node when the command asks for it. Yield the list of restarted nodes."""
    asked, answered = directory / "asked", directory / "answered"
    os.mkfifo(asked)
    os.mkfifo(answered)
    names: list[str] = []

    async def serve() -> None:
        while name := await asyncio.to_thread(read, asked):
            names.append(name)
            await asyncio.to_thread(answered.write_text, await restart(name) + "\n")

    serving = asyncio.create_task(serve())
    try:
        yield names
    finally:
        await asyncio.to_thread(asked.write_text, "")
        await serving


async def roll(
    command_line: CommandLine, cluster: LocalCluster, *arguments: str
) -> subprocess.CompletedProcess[str]:
    options = ("--url", ",".join(cluster.urls), "--restart", RESTART)
    return await asyncio.to_thread(command_line.run, "cluster", "roll", *options, *arguments)


@pytest.mark.faults
async def test_clients_notice_nothing_of_a_rolling_restart(
    start_cluster: StartCluster, command_line: CommandLine, tmp_path: Path
) -> None:
    cluster = await start_cluster(nodes=3, workers=1)
    leader = await cluster.wait_ready()

    async def restart(name: str) -> str:
        view = await cluster.view(name)
        assert view is not None
        assert view["role"] != "leader"
        await cluster.children[name].stop(timeout_seconds=30)
        await cluster.start_node(name)
        return "done"

    is_over = asyncio.Event()
    async with Client(cluster.urls) as client, restarting(tmp_path, restart) as names:

        async def submit() -> list[str]:
            task_ids = []
            while not is_over.is_set():
                task_ids.append((await client.submit("echo", 1)).id)
            return task_ids

        load = [asyncio.create_task(submit()) for _ in range(4)]
        done = await roll(command_line, cluster)
        is_over.set()
        task_ids = [task_id for submitted in await asyncio.gather(*load) for task_id in submitted]
        results = [await client.handle(task_id).result(timeout=60) for task_id in task_ids[-50:]]
        kept = {task["id"] async for task in client.tasks()}

    assert done.returncode == 0, done.stderr
    assert sorted(names) == list(cluster.places)
    assert names[-1] == leader
    assert f"{leader} has handed over its leadership" in done.stdout
    assert set(task_ids) <= kept
    assert len(results) == 50


@pytest.mark.faults
async def test_it_stops_at_the_first_problem_and_says_how_to_go_on(
    start_cluster: StartCluster, command_line: CommandLine, tmp_path: Path
) -> None:
    cluster = await start_cluster(nodes=3, workers=0)
    await cluster.wait_ready()

    async def restart(_name: str) -> str:
        return "failed"

    async with restarting(tmp_path, restart) as names:
        planned = await roll(command_line, cluster, "--dry-run", "--json")
        refused = await roll(command_line, cluster, "node9")
        failed = await roll(command_line, cluster, "--timeout", "45")
        await cluster.kill(names[0])
        unhealthy = await roll(command_line, cluster)

    commands = [json.loads(line)["command"] for line in planned.stdout.splitlines()]
    assert commands[0].startswith(f"echo {names[0]} >")
    assert len(commands) == 3
    assert "node9 is not a member" in refused.stderr
    assert failed.returncode == unhealthy.returncode == 1
    assert len(names) == 1
    assert f"stopped at {names[0]}: the command ended with status 1" in failed.stderr
    assert f"roll --url {','.join(cluster.urls)} --timeout 45 --restart " in failed.stderr
    assert failed.stderr.strip().endswith(" ".join(line.split()[1] for line in commands))
    assert f"the cluster is not healthy: {names[0]}: it does not answer" in unhealthy.stderr


async def test_a_command_for_no_node_in_particular_is_wrong_usage(
    command_line: CommandLine,
) -> None:
    done = await asyncio.to_thread(
        command_line.run, "cluster", "roll", "--restart", "systemctl restart quorate-node"
    )

    assert done.returncode == 2
    assert "--restart must contain {id} or {host}" in done.stderr


def test_a_token_that_could_not_transfer_leadership_restarts_nothing(
    command_line: CommandLine, tmp_path: Path
) -> None:
    token = new_token()
    tokens_file = tmp_path / "tokens.toml"
    tokens_file.write_text(format_token(token_of("ops", digest_of(token), ["operate"], [])))
    with MemoryCluster(tokens_file=tokens_file) as cluster:
        arguments = ("--restart", "touch restarted-{id}", "--url", cluster.url)
        done = command_line.run("cluster", "roll", *arguments, QUORATE_TOKEN=token)

    assert done.returncode == 1
    assert "the token ops does not have the role admin" in done.stderr


async def test_a_cluster_that_would_stop_is_left_alone(
    command_line: CommandLine, small_cluster: list[str]
) -> None:
    done = await asyncio.to_thread(
        command_line.run, "cluster", "roll", "--restart", "echo {id}", "--url", small_cluster[0]
    )

    assert done.returncode == 1
    assert "the cluster has 1 of the 3 nodes" in done.stderr
