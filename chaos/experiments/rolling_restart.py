"""The nodes are restarted one after the other, under load, while the cluster keeps serving."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import longest_gap
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.setting import Setting

GAP_SECONDS = 0.75
CATCH_UP_SECONDS = 40.0


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    others = [node for node in lab.target.nodes if node != leader]
    lab.say(f"steady state: {leader} leads; clients write through every node")
    async with lab.traffic(clients=2 * len(lab.target.nodes)):
        await asyncio.sleep(2)
        since = lab.now()
        if lab.setting.is_operator_patient:
            for node in (*others, leader):
                await _restart(lab, node)
        else:
            await asyncio.gather(*(_restart(lab, node) for node in (*others, leader)))
        await asyncio.sleep(1)
        gap = longest_gap(lab.recorder.rows, since, lab.now())
        limit = GAP_SECONDS * lab.setting.pace
        lab.expect(
            f"the longest time without an acknowledged write is at most {limit:g} s",
            gap,
            is_met=gap.seconds <= limit,
        )


async def _restart(lab: Lab, node: str) -> None:
    await lab.restart(node, until=lambda: _wait_caught_up(lab, node))


async def _wait_caught_up(lab: Lab, node: str) -> None:
    """Wait until *node* has applied everything that was committed when this was called."""
    index = max((view.commit_index for view in lab.observer.newest.values() if view), default=0)
    await lab.observer.until(
        f"{node} is back",
        lambda views: (view := views[node]) is not None and view.applied_index >= index,
        timeout_seconds=CATCH_UP_SECONDS,
    )
    lab.say(f"{node} is back")


SHEET = Sheet(
    name="rolling-restart",
    question="A new version is rolled out node by node, under load. What do the clients notice?",
    prediction=(
        "How long will the cluster go without acknowledging a write? Which node's restart do "
        "clients notice?"
    ),
    explanation=(
        "A majority serves while one node restarts. Before a leader stops, it hands leadership over"
        " to a follower that has the whole log, so nobody waits for an election timeout. A"
        " restarted node reads its log and receives what it missed. Only then is the next node"
        " restarted."
    ),
    method=method,
    broken=Setting(is_operator_patient=False),
    why_broken="All nodes are restarted at once, so writes stop until a majority is back.",
    reason="only one node was restarted at a time, and the leader handed over before it stopped",
    reason_broken="writes stopped, because all nodes were restarted at once",
)
