"""The leader is isolated: for a moment it still believes that it leads, but it commits nothing."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import format_reply
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting
from quorate.chaos.targets.target import alone


async def method(lab: Lab) -> None:
    old = await lab.observer.leader()
    others = set(lab.target.nodes) - {old}
    lab.say(f"steady state: {old} leads; clients write through every node")
    async with lab.traffic(clients=6):
        await asyncio.sleep(2)
        async with lab.cut("cut off from the other nodes", old, alone(old, lab.target.nodes)):
            cut_at = lab.now()
            in_flight = asyncio.create_task(lab.submit(Process("in-flight"), old))
            new = await lab.observer.leader(among=others)
            lab.say(f"{new} serves its clients in a new term")
            view = lab.observer.newest[old]
            if view is not None and view.role == "leader":
                lab.say(f"two nodes claim to lead: {old} in term {view.term}, and {new}")
            await lab.expect_deposed(old, cut_at)
            first = await in_flight
            lab.expect(
                "the write in flight may have happened (504) or did not happen (503)",
                format_reply(first),
                is_met=first.type is not Type.OK,
            )
            later = await lab.submit(Process("later"), old)
            lab.expect(
                "a later write on the minority's side did not happen (503 no_quorum)",
                format_reply(later),
                is_met=(later.type, later.value) == (Type.FAIL, "no_quorum"),
            )
            write = await lab.submit(Process("majority"), new)
            lab.expect(
                "a write on the majority's side succeeds",
                format_reply(write),
                is_met=write.type is Type.OK,
            )
        await asyncio.sleep(2)


SHEET = Sheet(
    name="leader-in-the-minority",
    question="A network partition isolates the leader, with clients on both sides. Who can write?",
    prediction=(
        "For how long do two nodes claim to lead? What does the old leader answer its clients?"
    ),
    explanation=(
        "A leader steps down after a second without replies from a majority (ten seconds with"
        " --teaching-pace). It cannot commit the writes that it accepts during that time,"
        " because an entry is committed only when a majority has stored it. The other nodes elect a"
        " leader for a later term, and the old leader becomes a follower of the new one when the"
        " partition heals."
    ),
    method=method,
    broken=Setting(bug="leader-never-falls-back"),
    why_broken=(
        "With this bug, an isolated leader does not step down, so its clients wait for commits "
        "that cannot happen."
    ),
    reason="the isolated leader stepped down, and the majority elected a new one",
    reason_broken=(
        "the isolated leader did not step down, so its clients waited while the other nodes served"
    ),
)
