"""The leader is killed under load: another node takes over, and no acknowledged task is lost."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import acknowledgements, longest_gap
from quorate.chaos.lab.lab import START_SECONDS, Lab
from quorate.chaos.lab.setting import Setting

GAP_SECONDS = 2.0


async def method(lab: Lab) -> None:
    old, limit = await lab.observer.leader(), GAP_SECONDS * lab.setting.pace
    lab.say(f"steady state: {old} leads; clients write through every node")
    async with lab.traffic(clients=6):
        await asyncio.sleep(2)
        killed_at = lab.now()
        async with lab.killed(old):
            await asyncio.sleep(2 * limit)
            gap = longest_gap(lab.recorder.rows, killed_at, lab.now())
            has_ended = any(at > gap.since for at in acknowledgements(lab.recorder.rows))
            lab.expect(
                f"the other nodes acknowledge writes again within {limit:g} s",
                gap if has_ended else f"still no write after {gap.seconds:.2f} s",
                is_met=gap.seconds <= limit,
            )
        # Keep the clients running until there is a leader, so that the whole outage is measured.
        await lab.observer.until(
            "a node leads",
            lambda views: any(view and view.role == "leader" for view in views.values()),
            timeout_seconds=START_SECONDS,
        )
        await asyncio.sleep(2)


SHEET = Sheet(
    name="kill-the-leader",
    question="The leader is killed while clients write through every node. What is lost?",
    prediction=(
        "How long will the cluster go without acknowledging a write? Is an acknowledged task lost?"
    ),
    explanation=(
        "An acknowledged write is on the disks of a majority, and any two majorities share a node,"
        " so the new leader has the write too. The dead leader's connections are reset at once, so"
        " the other nodes notice its death without waiting for a timeout. A client whose request"
        " was in flight sends the request again to another node, with the same id."
    ),
    method=method,
    broken=Setting(nodes=2),
    why_broken=(
        "In a cluster of two nodes, the survivor is not a majority. So there is no leader until"
        " the killed node is back."
    ),
    reason="the other two nodes had every acknowledged task, and elected a new leader",
    reason_broken=(
        "writes stopped until the killed node was back, because one of two nodes is not a majority"
    ),
)
