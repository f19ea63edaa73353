"""The leader applies one entry wrongly: it is outvoted, leaves the service, and is healed."""

from __future__ import annotations

import asyncio

from quorate.chaos.experiments.sheet import PROMISES, Sheet
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import format_reply, hashes_by_index, leader_of
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import POISON, Setting

# The lab reads the events from the first node, and those of a diverged node would be wrong.
BUGGY_NODE, HEALTHY = "node3", "node1"
OUT_SECONDS = 5.0
HEAL_SECONDS = 60.0
BUGGY = Setting(bug="id-reversed", buggy_node=BUGGY_NODE)


async def method(lab: Lab) -> None:
    await lab.operate("change_leader", to=BUGGY_NODE)
    await lab.observer.until(f"{BUGGY_NODE} leads", lambda views: leader_of(views) == BUGGY_NODE)
    lab.say(f"steady state: {BUGGY_NODE} leads; clients write through every node")
    reads: list[Row] = []

    def count_symptoms() -> int:
        wrong_reads = sum(map(_is_task_unknown, reads))
        return wrong_reads if _noticed_at(lab) is None else wrong_reads + 1

    async with lab.traffic(clients=6):
        await asyncio.sleep(2)
        async with lab.bug_set_off(BUGGY_NODE, count_symptoms):
            since = lab.now()
            # No worker serves this queue, so the task changes nothing for other tasks.
            row = await lab.submit(Process("learner"), HEALTHY, type=POISON, queue="unserved")
            task = {"id": row.args["id"]}
            lab.say(f"{HEALTHY} acknowledges a task, which {BUGGY_NODE} stores under a wrong id")
            stale = task | {"stale": True}
            reads.append(await lab.client.ask(Process("early"), "task", stale, node=BUGGY_NODE))
            lab.say(f"at once, {BUGGY_NODE} is asked for the task: {format_reply(reads[-1])}")
            await _expect_out_and_healed(lab, since)
            healed_at = lab.now()
            reads.append(await lab.client.ask(Process("reader"), "task", task, node=BUGGY_NODE))
            is_known = not _is_task_unknown(reads[-1])
            lab.expect(f"{BUGGY_NODE} knows the task", format_reply(reads[-1]), is_met=is_known)
        await lab.client.ask(Process("learner"), "cancel", task, node=HEALTHY)
        await asyncio.sleep(2)
    await _expect_equal_states(lab, healed_at)


def _is_task_unknown(read: Row) -> bool:
    return read.type is Type.OK and read.value["status"] is None


def _noticed_at(lab: Lab) -> float | None:
    """When the node was first seen out of service, or already healed."""
    for view in lab.observer.observations:
        if view.node == BUGGY_NODE and (view.is_out_of_service or view.heals):
            return view.at
    return None


async def _expect_out_and_healed(lab: Lab, since: float) -> None:
    expected = f"{BUGGY_NODE} is out of service within {OUT_SECONDS:g} s"
    try:
        await lab.observer.until(
            expected, lambda _views: _noticed_at(lab) is not None, timeout_seconds=OUT_SECONDS
        )
    except TimeoutError:
        lab.expect(expected, "it still serves", is_met=False)
        return
    took = lab.now() - since
    lab.expect(expected, f"{took:.2f} s", is_met=took <= OUT_SECONDS)
    await lab.observer.until(
        f"{BUGGY_NODE} is healed without an operator",
        lambda views: (view := views[BUGGY_NODE]) is not None and view.heals > 0,
        timeout_seconds=HEAL_SECONDS,
    )


async def _expect_equal_states(lab: Lab, since: float) -> None:
    """Compare the state hashes, once all nodes were observed at the same index after *since*."""

    def hashes() -> dict[str, str] | None:
        recent = hashes_by_index(view for view in lab.observer.observations if view.at >= since)
        return next((by_node for by_node in recent if len(by_node) == len(lab.target.nodes)), None)

    await lab.observer.until("all nodes are at the same entry", lambda _views: bool(hashes()))
    by_node = hashes() or {}
    lab.expect(
        "all nodes have the same state again",
        ", ".join(f"{node} {value[:8]}" for node, value in sorted(by_node.items())),
        is_met=len(set(by_node.values())) == 1,
    )


SHEET = Sheet(
    name="one-node-computes-something-else",
    question="The leader computes another state from the same log. Who notices, and who is right?",
    prediction="Does Raft notice? Does the leader's state win? What do clients see meanwhile?",
    explanation=(
        "Raft only makes the logs equal, so it notices nothing. But the nodes send each other their"
        " state hashes twice a second. A node that differs from a majority stops answering, and"
        " passes the leadership on. Then it replaces its state by a snapshot on which the majority"
        " agrees. Until it has noticed, which takes about a second, it can give wrong answers."
    ),
    method=method,
    setting=BUGGY,
    broken=BUGGY._replace(bug="id-reversed,watchdog-off"),
    why_broken=(
        "Nobody compares the node's hash with those of the others. It goes on leading and serving,"
        " and tells clients that an acknowledged task does not exist."
    ),
    # The states differ on purpose. The experiment itself checks that they become equal again.
    promises=tuple(name for name in PROMISES if name != "replicas"),
    reason="the other two nodes outvoted the leader, which was then healed from their state",
    reason_broken="nothing compared the states, so the leader went on giving wrong answers",
)
