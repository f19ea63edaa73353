"""One bit in a dead node's log is flipped: does the node notice?"""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import format_reply
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting
from quorate.node.local.cluster import wait_until

PATIENCE_SECONDS = 60.0
DAMAGED = "is damaged at byte"  # Part of the error that a node logs for a damaged file.
STARTED = "started"  # Ends the wait without an error; `wait_until` goes on while it gets None.


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    victim = next(node for node in lab.target.nodes if node != leader)
    lab.say(f"steady state: {leader} leads; clients write through every node")
    async with lab.traffic(clients=6):
        await asyncio.sleep(3)
        async with lab.damaged(victim, "log") as place:
            await lab.observer.until(
                f"{victim} does not answer", lambda views: views[victim] is None
            )
            await lab.target.revive(victim)
            lab.say(f"{victim} is started with the damaged log")
            error = await _start_error(lab, victim)
            lab.expect(
                f"{victim} refuses to start and names the file",
                error or "it started",
                is_met=error is not None and place.partition(",")[0] in error,
            )
            row = await lab.submit(Process("majority"), leader)
            lab.expect(
                "the other nodes continue to serve", format_reply(row), is_met=row.type is Type.OK
            )
        await lab.observer.until(
            f"{victim} answers again",
            lambda views: views[victim] is not None,
            timeout_seconds=PATIENCE_SECONDS,
        )
        lab.say(f"{victim} started with an empty disk; the other nodes send it the data")
        await asyncio.sleep(2)


async def _start_error(lab: Lab, node: str) -> str | None:
    """Return the error with which *node* refuses to start, or None if it starts."""

    async def outcome() -> str | None:
        lines = lab.target.logs()[node].splitlines()
        damaged = next((line for line in reversed(lines) if DAMAGED in line), None)
        return damaged or (STARTED if lab.observer.newest[node] is not None else None)

    what = f"{node} to start or to report damage"
    result = await wait_until(outcome, what=what, timeout_seconds=PATIENCE_SECONDS)
    return None if result == STARTED else result


SHEET = Sheet(
    name="flip-one-bit",
    question="One bit in a node's log is flipped on disk. What happens when the node starts?",
    prediction=(
        "Does the node notice? May it drop the part of the log that it cannot read, and continue"
        " with the rest?"
    ),
    explanation=(
        "Every record in the log has a checksum. The node treats an incomplete record at the end"
        " of the log as an interrupted write, and truncates it. A complete record with a wrong"
        " checksum may have been acknowledged, so the node refuses to start, and names the file"
        " and the byte. Once the damaged data has been moved away, the node starts with an empty"
        " disk. It may not vote until the other nodes have sent it the data."
    ),
    method=method,
    broken=Setting(bug="damage-is-cut"),
    why_broken=(
        "The node treats the damage as an interrupted write and truncates the log there. Then it"
        " votes as if it had never acknowledged the entries that it dropped."
    ),
    reason=(
        "the node refused to start with the damaged log. It was then started with an empty disk,"
        " and the other nodes sent it the data"
    ),
    reason_broken=(
        "the node silently dropped the damaged part of its log, instead of refusing to start"
    ),
)
