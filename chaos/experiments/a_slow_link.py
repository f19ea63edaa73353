"""The links between the nodes carry 2 Mbit/s, and one task needs seconds to cross them."""

from __future__ import annotations

import asyncio
from itertools import permutations

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting

BYTES_PER_SECOND = 250_000  # It is divided by the pace, so the task outlasts an election timeout.
TASK_BYTES = 700_000


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    term = await _newest_term(lab)
    lab.say(f"steady state: {leader} leads term {term}")
    rate = BYTES_PER_SECOND / lab.setting.pace
    throttling = lab.target.throttle(permutations(lab.target.nodes, 2), rate)
    async with lab.traffic(clients=3, pause=0.2):
        async with lab.impaired(f"links of {rate * 8 / 1e6:g} Mbit/s", "all nodes", throttling):
            await asyncio.sleep(1)
            lab.say(f"a client submits a task of {TASK_BYTES // 1000} KB")
            began = lab.now()
            data = lab.random.randbytes(TASK_BYTES // 2).hex()
            await lab.submit(Process("uploader"), leader, data=data)
            lab.say(f"it has its answer after {lab.now() - began:.1f} s")
            await asyncio.sleep(began + TASK_BYTES / rate - lab.now())  # If the request timed out.
        await asyncio.sleep(1)
    elections = await _newest_term(lab) - term
    lab.expect("there is no election", f"{elections} new terms", is_met=not elections)


async def _newest_term(lab: Lab) -> int:
    return max(view.term or 0 for view in (await lab.observer.next_poll()).values() if view)


SHEET = Sheet(
    name="a-slow-link",
    question="One task needs some seconds to cross the network. Is the leader taken for dead?",
    prediction="Followers start an election after one second of silence. Will they start one here?",
    explanation=(
        "A slow link is not a dead leader. The leader sends the task in small parts, and only as"
        " fast as they are confirmed, so its heartbeats fit between them. The write is slow, and"
        " smaller ones wait behind it, but the leader stays."
    ),
    method=method,
    broken=Setting(bug="heartbeats-queue-up"),
    why_broken=(
        "The leader sends the task in one piece, and its heartbeats wait behind it. The followers"
        " hear no whole message for a second, and begin an election although nothing has failed."
    ),
    reason="the heartbeats went between the parts of the large task, and the leader stayed",
    reason_broken="the heartbeats waited behind the large task, and a healthy leader was deposed",
)
