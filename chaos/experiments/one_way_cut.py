"""The leader can send but not receive: its heartbeats arrive, but it gets no replies."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.setting import Setting
from quorate.chaos.targets.target import deaf


async def method(lab: Lab) -> None:
    old = await lab.observer.leader()
    lab.say(f"steady state: {old} leads; clients write through every node")
    async with lab.traffic(clients=6):
        await asyncio.sleep(2)
        async with lab.cut("can send but not receive", old, deaf(old, lab.target.nodes)):
            await lab.expect_deposed(old, lab.now())
            new = await lab.observer.leader(among=set(lab.target.nodes) - {old})
            lab.say(f"{new} leads")
            await asyncio.sleep(2)
        await asyncio.sleep(2)


SHEET = Sheet(
    name="one-way-cut",
    question="The leader's heartbeats arrive, but it gets no replies. Does any node notice?",
    prediction="The followers still receive the leader's heartbeats. Will they elect a new leader?",
    explanation=(
        "Followers that get heartbeats start no election. So the leader itself must notice the"
        " fault. It steps down when it has had no replies from a majority for a second."
    ),
    method=method,
    broken=Setting(bug="leader-never-falls-back"),
    why_broken=(
        "The leader does not step down. It accepts requests that it can never commit, so its"
        " clients wait until the network is repaired. The old leader does close each connection on"
        " which it has received nothing for two seconds. Only then do the other nodes elect a new"
        " leader."
    ),
    reason="the leader got no replies and stepped down, and another node took over",
    reason_broken="the leader got no replies but did not step down, so its clients waited",
)
