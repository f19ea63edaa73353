"""Two of three nodes are killed: the last one accepts no writes and loses no data."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import format_reply
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    survivor, *followers = [node for node in lab.target.nodes if node != leader]
    lab.say(f"steady state: {leader} leads; clients write through every node")
    async with lab.traffic(clients=6), AsyncExitStack() as killed:
        await asyncio.sleep(2)
        earlier = await lab.submit(Process("before"), survivor)
        for node in (leader, *followers):
            await killed.enter_async_context(
                lab.killed(node, is_disk_kept=lab.setting.are_disks_kept)
            )
        await lab.observer.until(
            f"{survivor} knows of no leader",
            lambda views: (view := views[survivor]) is not None and view.role != "leader",
        )
        row = await lab.submit(Process("during"), survivor)
        lab.expect(
            f"{survivor} does not confirm a write: it answers 503 (not written) or 504 (unknown)",
            format_reply(row),
            is_met=row.type is not Type.OK,
        )
        args = {"id": earlier.args["id"], "stale": True}
        stale = await lab.client.ask(Process("reader"), "task", args, node=survivor)
        lab.expect(
            f"{survivor} still answers clients that accept stale reads",
            format_reply(stale),
            is_met=stale.type is Type.OK and stale.value.get("status") is not None,
        )


SHEET = Sheet(
    name="kill-the-majority",
    question="Two of three nodes die at once. What can the last one still do for its clients?",
    prediction="May the last node continue alone? What would it need to know for that?",
    explanation=(
        "The last node cannot know whether the other two are dead or still serve clients behind a"
        " broken network. So it accepts no writes, and answers only clients that accept stale"
        " reads. When one of the other nodes is back with its disk, there is a majority again, and"
        " at least one of the two running nodes has every acknowledged write."
    ),
    method=method,
    broken=Setting(are_disks_kept=False),
    why_broken=(
        "Two nodes come back with empty disks. They may have been the only nodes that stored some"
        " acknowledged writes, so they are not allowed to vote. Without their votes there is no"
        " majority. The cluster stops, because continuing could silently lose acknowledged data."
    ),
    reason="the last node accepted no writes until the other two came back with their data",
    reason_broken="the cluster stopped for good, because two nodes came back with empty disks",
)
