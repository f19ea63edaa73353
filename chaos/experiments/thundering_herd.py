"""Hundreds of clients send requests at the same moment, several times."""

from __future__ import annotations

import asyncio
from collections import Counter

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import Row, Type, slowest
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting

CLIENTS = 200
WAVES = 3
REPLY_SECONDS = 4.0
OUTCOMES = {Type.OK: "accepted", Type.FAIL: "refused", Type.INFO: "with an unknown outcome"}


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    lab.say(f"steady state: {leader} leads; a few clients write")
    async with lab.traffic(clients=3):
        await asyncio.sleep(1.5)
        old = lab.observer.newest[leader]
        rows: list[Row] = []
        for wave in range(WAVES):
            rows += await _wave(lab, wave)
        outcomes = Counter(OUTCOMES[row.type] for row in rows)
        lab.expect(
            "every client learns whether its request was accepted or refused",
            ", ".join(f"{count} {type_}" for type_, count in outcomes.items()),
            is_met=all(row.type is not Type.INFO for row in rows),
        )
        worst = slowest(rows)
        lab.expect(
            f"no client waits longer than {REPLY_SECONDS:g} s",
            f"{worst:.2f} s",
            is_met=worst <= REPLY_SECONDS,
        )
        new_leader = await lab.observer.leader()
        new = lab.observer.newest[new_leader]
        lab.expect(
            "the load causes no election",
            f"term {old.term if old else '?'} before, term {new.term if new else '?'} after",
            is_met=bool(new and old and new.term == old.term),
        )


async def _wave(lab: Lab, wave: int) -> list[Row]:
    """Let all clients submit one task each at the same time, spread evenly over the nodes."""
    nodes = lab.target.nodes
    began = lab.now()
    rows = await asyncio.gather(
        *(
            lab.submit(Process(f"herd{wave}-{number}"), nodes[number % len(nodes)])
            for number in range(CLIENTS)
        )
    )
    lab.say(f"wave {wave + 1}: {CLIENTS} clients got a reply within {lab.now() - began:.2f} s")
    return list(rows)


SHEET = Sheet(
    name="thundering-herd",
    question="Hundreds of clients send requests at the same moment. Does the cluster stay stable?",
    prediction="How long does the slowest client wait? Does the leader still get replies from its"
    " followers?",
    explanation=(
        "Requests that arrive together are batched: one log entry, one disk sync, one round trip"
        " to the followers. If too many requests are waiting, further ones are refused at once"
        " with 429 and have no effect. Raft's own messages are never refused, and never wait"
        " behind client requests."
    ),
    method=method,
    broken=Setting(bug="apply-holds-the-loop"),
    why_broken=(
        "Every submission now blocks its node for twenty milliseconds. A single submission does no"
        " harm, but in a burst each one waits for all earlier ones, and the heartbeats wait too."
    ),
    reason="the cluster stayed stable, because requests that arrive together share one disk write",
    reason_broken="the cluster stalled, because each submission blocked its node for 20 ms",
)
