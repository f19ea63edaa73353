"""Two network partitions: first one node is cut off, then the cluster is split into two groups."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import Type, format_outage, outage
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import format_reply
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting
from quorate.chaos.targets.target import alone, apart

# For the larger side to elect a leader and accept a write. It is multiplied by the setting's pace.
RECOVERY_SECONDS = 4.0


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    lab.say(f"steady state: {leader} leads {len(lab.target.nodes)} nodes; each node has clients")
    async with lab.traffic(clients=2 * len(lab.target.nodes)):
        await asyncio.sleep(1.5)  # The report compares the faults with this undisturbed traffic.
        follower = next(node for node in lab.target.nodes if node != leader)
        await _cut_off_follower(lab, leader, follower)
        await lab.observer.until(
            "every node reaches all others",
            lambda views: all(
                view and len(view.hears) + 1 == len(views) for view in views.values()
            ),
        )
        leader = await lab.observer.leader()
        others = [node for node in lab.target.nodes if node != leader]
        half = len(lab.target.nodes) // 2
        await _split_cluster(lab, [leader, *others[: half - 1]], others[half - 1 :])
        await asyncio.sleep(1)  # The checkers also get requests from after the repair.


async def _cut_off_follower(lab: Lab, leader: str, follower: str) -> None:
    cut = lab.cut("cut off from all other nodes", follower, alone(follower, lab.target.nodes))
    async with cut:
        majority, minority = await asyncio.gather(
            lab.submit(Process("majority"), leader), lab.submit(Process("cut-off"), follower)
        )
        lab.expect(
            f"the other nodes continue without {follower}",
            format_reply(majority),
            is_met=majority.type is Type.OK,
        )
        lab.expect(
            f"{follower}'s clients get an error: the write did not happen, or may have happened",
            format_reply(minority),
            is_met=minority.type is not Type.OK,
        )
        if majority.type is not Type.OK:
            return  # Without a newer task, the stale read would prove nothing.
        args = {"id": majority.args["id"], "stale": True}
        stale = await lab.client.ask(Process("reader"), "task", args, node=follower)
        lab.expect(
            f"{follower} answers a stale read, and does not know the newest task",
            format_reply(stale),
            is_met=stale.type is Type.OK and stale.value.get("status") is None,
        )


async def _split_cluster(lab: Lab, with_leader: Sequence[str], others: Sequence[str]) -> None:
    sides = f"{' '.join(with_leader)} | {' '.join(others)}"
    async with lab.cut("network partition", sides, apart(with_leader, others)):
        since, limit = lab.now(), RECOVERY_SECONDS * lab.setting.pace
        await asyncio.sleep(limit)
        took = outage([row for row in lab.recorder.rows if row.args["node"] in others], since)
        lab.expect(
            f"the side without the leader elects one and writes within {limit:g} s",
            format_outage(took),
            is_met=took <= limit,
        )
        write = await lab.submit(Process("smaller-half"), with_leader[0])
        lab.expect(
            "the side with the old leader accepts no writes",
            format_reply(write),
            is_met=write.type is not Type.OK,
        )


SHEET = Sheet(
    name="network-partition",
    question="The network is partitioned, and there are clients in every part. Which clients "
    "are served?",
    prediction=(
        "One of five nodes is cut off: what are its clients told? Then two are cut off, one of"
        " them the leader: which side continues, and why not both?"
    ),
    explanation=(
        "A node cannot tell whether the other nodes are dead or only unreachable. If both sides"
        " accepted writes, their states would diverge. So only a side with more than half of all"
        " nodes continues, and there can be at most one such side. The other side refuses writes,"
        " and catches up when the network is repaired."
    ),
    method=method,
    setting=Setting(nodes=5),
    broken=Setting(nodes=4),
    why_broken=(
        "Two of four nodes are not a majority, so neither side may continue. A cluster of four"
        " nodes survives the loss of only one node, just like a cluster of three. The fourth node"
        " adds no fault tolerance, and is one more host that can fail."
    ),
    reason="the side with more than half of the nodes continued",
    reason_broken="neither side accepted writes, because two of four nodes are not a majority",
)
