"""Five nodes in a ring: each reaches only its two neighbours, so each sees a different majority."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import acknowledgements
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.setting import Setting
from quorate.chaos.targets.target import ring_of_majorities

CUT_SECONDS = 8.0  # Several election timeouts. It is multiplied by the setting's pace.
TERMS_MAX = 1


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    ring = " - ".join((*lab.target.nodes, lab.target.nodes[0]))
    lab.say(f"steady state: {leader} leads five nodes; clients write through every node")
    async with lab.traffic(clients=10):
        await asyncio.sleep(2)
        before = _highest_term(lab)
        async with lab.cut(
            "each node reaches only its neighbours", ring, ring_of_majorities(lab.target.nodes)
        ):
            since, seconds = lab.now(), CUT_SECONDS * lab.setting.pace
            await asyncio.sleep(seconds)
            terms = _highest_term(lab) - before
            lab.expect(
                f"nodes that hear no leader do not raise the term: at most {TERMS_MAX} new term",
                f"{terms} in {seconds:g} s",
                is_met=terms <= TERMS_MAX,
            )
            writes = len([at for at in acknowledgements(lab.recorder.rows) if at > since])
            lab.expect(
                "the leader and its neighbours continue to serve",
                f"{writes} writes",
                is_met=writes > 0,
            )
        await asyncio.sleep(1)


def _highest_term(lab: Lab) -> int:
    return max(view.term for view in lab.observer.newest.values() if view is not None)


SHEET = Sheet(
    name="ring-of-majorities",
    question="Each of five nodes can reach only its two neighbours. Which node leads?",
    prediction=(
        "Every node can reach a majority, but each reaches a different one. Two nodes cannot reach"
        " the leader. Will they keep starting elections?"
    ),
    explanation=(
        "The leader and its neighbours are three of five nodes, so they continue to serve. The"
        " other two hear no leader, but they ask for pre-votes before they start an election."
        " Nodes that still hear the leader refuse the pre-vote, so the term does not rise. Clients"
        " of the two nodes without a leader get errors until the network is repaired."
    ),
    method=method,
    setting=Setting(nodes=5),
    broken=Setting(nodes=5, bug="no-pre-vote"),
    why_broken=(
        "Without pre-votes, a node that hears no leader starts an election in a new term, and"
        " starts another each time it fails to win. Its term keeps rising, and once the network is"
        " repaired, that term forces a healthy leader to step down."
    ),
    reason="the leader and its two neighbours are a majority, and the others started no election",
    reason_broken=(
        "two nodes kept starting elections, which deposed the leader when the network was repaired"
    ),
)
