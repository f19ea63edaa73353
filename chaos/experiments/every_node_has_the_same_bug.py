"""One task makes every node halt: a restart does not help, but the earlier state is intact."""

from __future__ import annotations

import asyncio
from typing import Any

from quorate.chaos.checkers.evidence import EVERYONE
from quorate.chaos.experiments.sheet import PROMISES_OF_RESTORES, Sheet
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import START_SECONDS, Lab, submission
from quorate.chaos.lab.observer import format_reply
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import POISON, Setting
from quorate.node.local.cluster import wait_until

BUGGY = Setting(bug="submission-raises")


async def method(lab: Lab) -> None:
    leader = await lab.observer.leader()
    lab.say(f"steady state: {leader} leads; clients write through every node")
    poison = submission(type=POISON)

    def count_halted() -> int:
        return len({view.node for view in lab.observer.observations if view.is_out_of_service})

    async with lab.traffic(clients=6):
        await asyncio.sleep(2)
        async with lab.bug_set_off(EVERYONE, count_halted):
            lab.say(f"a client submits a task of the type {POISON}, for which every node has a bug")
            row = await lab.client.ask(Process("culprit"), "submit", poison, node=leader)
            lab.expect(
                "the task is not acknowledged", format_reply(row), is_met=row.type is not Type.OK
            )
            index = await _expect_halt(lab, "all nodes halt at the same log entry")
            await asyncio.gather(*map(lab.restart, lab.target.nodes))
            await _expect_halt(lab, "after a restart, they halt there again", at=index)
            await lab.restore_before(index)
            await _resume(lab)
        row = await _repeat(lab, poison)
        lab.expect(
            "the client repeats its task, and the cluster refuses it",
            format_reply(row),
            is_met=row.value == "type_refused",
        )
        await asyncio.sleep(2)


async def _expect_halt(lab: Lab, expected: str, *, at: int | None = None) -> int:
    """Wait until every node has halted, and return the index of the entry that raised."""

    async def poll() -> list[Any]:
        try:
            troubles = [(await lab.page(node, "/cluster"))["trouble"] for node in lab.target.nodes]
        except TimeoutError:
            return []  # A node is still starting.
        return troubles if all(troubles) else []

    troubles = await wait_until(poll, what="every node to halt", timeout_seconds=START_SECONDS)
    index: int = at or troubles[0]["index"]
    lab.expect(
        expected,
        "; ".join(sorted({trouble["message"].partition(". ")[0] for trouble in troubles})),
        is_met={(trouble["kind"], trouble["index"]) for trouble in troubles} == {("halted", index)},
    )
    return index


async def _resume(lab: Lab) -> None:
    """Remove the cause, end the maintenance mode, and start the workers."""
    if lab.setting.is_cause_removed:
        await lab.operate("refuse_type", type=POISON)
        lab.say(f"quorate maintenance refuse {POISON}")
    await lab.operate("end_maintenance")
    lab.say("quorate maintenance off; the workers are started")
    await lab.target.revive_all()


async def _repeat(lab: Lab, task: dict[str, Any]) -> Row:
    """Submit *task* again, like a client that received no final reply."""
    leader = await lab.observer.leader()
    return await lab.client.ask(Process("repeater"), "submit", task, node=leader)


SHEET = Sheet(
    name="every-node-has-the-same-bug",
    question="One task raises an exception in every node. How does the cluster get back to work?",
    prediction="Do three nodes help against this? Does a restart? Is an acknowledged task lost?",
    explanation=(
        "All nodes run the same program on the same log, so they all fail at the same entry, also"
        " after a restart. They halt there, and skip nothing. No request in that entry or a later"
        " one was acknowledged, so the state before the entry has every acknowledged task. The"
        " operator starts a new cluster from that state, in maintenance mode, and refuses the"
        " task's type before clients may submit again."
    ),
    method=method,
    setting=BUGGY,
    broken=BUGGY._replace(is_cause_removed=False),
    why_broken=(
        "The operator restores the cluster, but does not refuse the task's type. The client had no"
        " answer, so it submits its task again, and all nodes halt again."
    ),
    promises=PROMISES_OF_RESTORES,
    reason="the nodes halted, and a new cluster went on from the state before that task",
    reason_broken="the client repeated its task, and the restored cluster halted too",
)
