"""A reply is lost after its request was committed, and the client retries."""

from __future__ import annotations

import asyncio
from functools import partial

from quorate.chaos.checkers.events import is_task_event
from quorate.chaos.experiments.sheet import PROMISES, Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import Lab, submission
from quorate.chaos.lab.observer import format_reply
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting
from quorate.chaos.lab.tcp_proxy import Direction, Relay
from quorate.node.local.cluster import wait_until
from quorate.protocol.wire.ids import new_id

PATIENCE_SECONDS = 60.0


async def method(lab: Lab) -> None:
    first, *others = lab.target.nodes
    await _repeat_without_fault(lab, first)
    key = {"idempotency_key": f"order-{new_id()}"} if lab.setting.are_requests_keyed else {}
    async with lab.traffic(clients=6):
        await asyncio.sleep(2)
        lab.say(f"the client submits an order {'with' if key else 'without'} an idempotency key")
        async with lab.replies_lost(first) as (client, relay):
            order = submission(data="one order, please", **key)
            waiting = asyncio.create_task(
                client.ask(Process("learner"), "submit", order, node=first)
            )
            async with within(PATIENCE_SECONDS, "the task is committed"):
                committed = await lab.seen(partial(is_task_event, "submitted", order["id"]))
            lab.say(
                f"the order is committed at index {committed.index}, but the client does not know"
            )
            await _until_reply_is_held(relay)
            relay.reset()
            lost = await waiting
            lab.expect(
                "the client cannot tell whether the order was accepted",
                format_reply(lost),
                is_met=lost.type is Type.INFO,
            )
        repeats = [await _repeat(lab, node, key) for node in (first, *others)]
        tasks = {order["id"], *(row.task_id for row in repeats)}
        lab.expect(
            f"{1 + len(repeats)} requests, spread over all nodes, create only one task",
            f"tasks created: {len(tasks)}",
            is_met=len(tasks) == 1,
        )
        await asyncio.sleep(2)


async def _until_reply_is_held(relay: Relay) -> None:
    """Wait for the node's reply. Another node may report the commit before this reply is sent."""

    async def is_held() -> bool:
        return relay.bytes_taken(Direction.FROM_TARGET) > 0

    await wait_until(is_held, what="the node's reply", timeout_seconds=PATIENCE_SECONDS)


async def _repeat_without_fault(lab: Lab, node: str) -> None:
    """Repeat a request with its idempotency key, without a fault. This works even with --break."""
    key = {"idempotency_key": f"rehearsal-{new_id()}"}
    await _repeat(lab, node, key)
    reply = format_reply(await _repeat(lab, node, key))
    lab.say(f"first, without a fault: a request is repeated with its key. Reply: {reply}")


async def _repeat(lab: Lab, node: str, key: dict[str, str]) -> Row:
    """Submit the order again with a new task id, so that only *key* can identify it as a retry."""
    return await lab.submit(Process(f"again-{new_id()}"), node, data="one order, please", **key)


SHEET = Sheet(
    name="the-lost-reply",
    question="An order is accepted, but the reply is lost and the client retries. How many "
    "orders are there?",
    prediction="What does the client know when the connection breaks? Is it safe to retry?",
    explanation=(
        "A client that gets no reply cannot know whether its request was lost or only the reply,"
        " and no protocol can change that. But the client can mark its retry as a repeat of the"
        " first request, with an idempotency key or with a task id that it chose. Keys and task"
        " ids are part of the replicated state, so every node recognises the retry."
    ),
    method=method,
    promises=(*PROMISES, "idempotent"),
    broken=Setting(are_requests_keyed=False),
    why_broken=(
        "Nothing marks the second request as a repeat of the first: the customer pays twice."
    ),
    reason="the client retried with the same idempotency key, so there is one order",
    reason_broken="the order was duplicated, because the client retried without an idempotency key",
)
