"""Every process is killed at the same moment, and all are started again."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import Type, format_outage, outage
from quorate.chaos.lab.lab import START_SECONDS, Lab
from quorate.chaos.lab.setting import Setting

DOWN_SECONDS = 1.0
SERVES_SECONDS = 4.0


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    lab.say(f"steady state: {leader} leads; clients write through every node")
    async with lab.traffic(clients=6):
        await asyncio.sleep(3)
        acknowledged = sum(row.f == "submit" and row.type is Type.OK for row in lab.recorder.rows)
        async with lab.all_killed():
            lab.say(f"{acknowledged} tasks were acknowledged; now all processes are dead")
            await asyncio.sleep(DOWN_SECONDS)
        await lab.observer.until(
            "a majority answers",
            lambda views: 2 * sum(view is not None for view in views.values()) > len(views),
            timeout_seconds=START_SECONDS,
        )
        majority_at, limit = lab.now(), SERVES_SECONDS * lab.setting.pace
        await asyncio.sleep(limit)
        took = outage(lab.recorder.rows, majority_at)
        lab.expect(
            f"once a majority runs, the cluster acknowledges writes within {limit:g} s",
            format_outage(took),
            is_met=took <= limit,
        )


SHEET = Sheet(
    name="pull-the-plug",
    question="All nodes and workers die at the same moment. What is left when they restart?",
    prediction="A task was acknowledged a millisecond earlier. Where was it stored?",
    explanation=(
        "A task is acknowledged only when it is on the disks of a majority. After the restart,"
        " each node reads its log, the nodes elect a leader, and all committed entries are applied"
        " again in the same order, which gives the same state. Killing processes is milder than a"
        " power cut, because data that was written but not synced survives in the operating"
        " system's cache. The tests in `tests/crash` cover power cuts, using a file system of"
        " their own."
    ),
    method=method,
    broken=Setting(bug="flush-forgotten"),
    why_broken=(
        "With this bug, each node buffers its log writes in memory, and replies before the buffer"
        " is flushed. So the last acknowledged tasks are lost when the processes die."
    ),
    reason="every acknowledged task was on the disks of a majority",
    reason_broken="tasks were acknowledged before they were on disk",
)
