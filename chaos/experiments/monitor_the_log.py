"""Compare the logs of all nodes: the same commands in the same order give the same state."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

from quorate.chaos.checkers.events import is_task_event
from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import hashes_by_index
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting

WATCHED_SECONDS = 4.0
PAGE_ENTRIES = 1_000
PATIENCE_SECONDS = 60.0
PRINTED_ENTRIES = 6


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    lab.say(f"steady state: {leader} leads; clients write through every node")
    first = lab.target.nodes[0]
    async with lab.traffic(clients=3):
        await asyncio.sleep(WATCHED_SECONDS)
        row = await lab.submit(Process("learner"), first, type="echo", data="Hello, log")
        lab.say(f"task {row.args['id']} is acknowledged at index {row.index}")
        async with within(PATIENCE_SECONDS, "the task is completed"):
            await lab.seen(partial(is_task_event, "completed", row.args["id"]))
        await lab.observer.until(
            "every node has applied the task's log entry",
            lambda views: all(view and view.applied_index > row.index for view in views.values()),
        )
        logs = {node: await _read_log(lab, node) for node in lab.target.nodes}
    for index in range(row.index, row.index + PRINTED_ENTRIES):
        if index in logs[first]:
            lab.say(f"log index {index}: {_format_operations(logs[first][index])}")
    common = set.intersection(*(set(log) for log in logs.values()))
    differing = [
        index for index in common if any(log[index] != logs[first][index] for log in logs.values())
    ]
    lab.expect(
        "all nodes have the same commands at the same log indexes",
        f"{len(common)} entries compared, {len(differing)} differ",
        # Require more than one entry per second, so that nearly empty logs do not pass.
        is_met=len(common) > WATCHED_SECONDS and not differing,
    )
    # Only an index at which several nodes were observed allows a comparison.
    hashes = [by_node for by_node in hashes_by_index(lab.observer.observations) if len(by_node) > 1]
    diverged = sum(len(set(by_node.values())) > 1 for by_node in hashes)
    lab.expect(
        "nodes that have applied the same log have identical states",
        f"{len(hashes)} indexes compared, {diverged} differ",
        is_met=bool(hashes) and not diverged,
    )


async def _read_log(lab: Lab, node: str) -> dict[int, Any]:
    """Return the log entries from *node*'s `/cluster/log`, by index.

    `commit_seconds` is cleared, because only the leader that committed an entry knows that value.
    """
    first = (await lab.page(node, "/cluster/log?limit=1"))["first"]
    page = await lab.page(node, f"/cluster/log?from={first}&limit={PAGE_ENTRIES}")
    return {entry["index"]: entry | {"commit_seconds": None} for entry in page["entries"]}


def _format_operations(entry: Any) -> str:
    return ", ".join(command["op"] for command in entry["commands"])


SHEET = Sheet(
    name="monitor-the-log",
    question="Each node keeps its own log. Are the logs identical, and the nodes' states too?",
    prediction=(
        "You submit a task through one node. Which nodes' logs contain it, and at which index?"
    ),
    explanation=(
        "There is one replicated log, and each node stores a copy of it. An entry is acknowledged"
        " once a majority has stored it, and it has the same index on every node. The state"
        " depends on the log alone, never on a clock or on random numbers. So equal logs give"
        " equal states, which the experiment checks by comparing the nodes' state hashes."
    ),
    method=method,
    broken=Setting(bug="clock-of-its-own"),
    why_broken=(
        "Each node reads its own clock while it applies the log: the logs are still identical,"
        " but the states are not."
    ),
    reason="every node executed the same log and got the same state",
    reason_broken="each node read its own clock, so the same log gave different states",
)
