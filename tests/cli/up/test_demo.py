"""`make demo` prints only what it has observed."""

from __future__ import annotations

import json
from typing import Any

import pytest

from quorate import Client
from quorate.base.compiled import NOTICE
from quorate.cli.up.demo import count_kept_results
from quorate.cli.up.narration import JsonNarrator
from quorate.cli.up.running import Reporter
from quorate.testing.cluster import MemoryCluster
from quorate.worker.context import Context
from quorate.worker.tasks import task
from tests.conftest import CommandLine

pytestmark = pytest.mark.slow


@task("echo")
def echo(_context: Context, text: str) -> str:
    return text


@pytest.mark.long
def test_the_story_counts_the_tasks_that_outlived_the_leader(command_line: CommandLine) -> None:
    done = command_line.run("up", "--demo", "--exit", "--workers", "1", "--json")
    events: list[dict[str, Any]] = [json.loads(line) for line in done.stdout.splitlines()]

    assert done.returncode == 0, done.stdout
    (restarted,) = (event for event in events if event["event"] == "restarted")
    assert (restarted["told"], restarted["kept"]) == (4, 4)
    assert done.stdout.count("runs interpreted") <= 1  # Compiled nodes do not say it at all.


def test_only_the_first_node_says_that_it_runs_interpreted(capsys):
    reporter = Reporter(JsonNarrator())

    for node in ("node1", "node2", "node1"):
        reporter.on_line(node, f"{node}: {NOTICE}")
        reporter.on_line(node, "serving")

    lines = [json.loads(each)["line"] for each in capsys.readouterr().out.splitlines()]
    assert lines == [f"node1: {NOTICE}", "serving", "serving", "serving"]


async def test_a_task_that_is_gone_or_has_another_result_is_not_counted(
    quorate_cluster: MemoryCluster,
) -> None:
    quorate_cluster.serve(echo)
    async with Client(quorate_cluster.url) as client:
        handle = await client.submit(echo, "kept")
        await handle.result(timeout=10)
        gone = "00000000-0000-7000-8000-000000000000"

        assert await count_kept_results(client, {handle.id: "kept"}) == 1
        assert await count_kept_results(client, {handle.id: "changed", gone: None}) == 0
