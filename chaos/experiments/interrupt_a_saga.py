"""A worker and the leader are killed while sagas run: each saga goes on after its saved steps."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from functools import partial

from quorate.chaos.checkers import WORKFLOW_PROMISES
from quorate.chaos.checkers.events import is_task_event
from quorate.chaos.experiments.sheet import PROMISES, Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.sagas import NOTIFY, Customer, function_calls
from quorate.chaos.lab.setting import Setting
from quorate.node.local.cluster import wait_until

ORDERS = 12
DECLINED = 4  # How many of the orders have a card that is declined.
LAST_STEP_SECONDS = 2.0  # Long enough to kill a worker in the middle of it.
PATIENCE_SECONDS = 90.0
SETTING = Setting(has_sagas=True, slots=ORDERS)


async def method(lab: Lab) -> None:
    customers = [Customer(lab, Process(f"customer{number}")) for number in range(ORDERS)]
    # The other clients' tasks have `notify` too, so that such tasks are ending when a leader dies.
    async with lab.traffic(notify=NOTIFY), within(PATIENCE_SECONDS, "every saga has completed"):
        await _order(lab, customers)
        await _approve_and_kill(lab, customers)
        await lab.observer.until("every node answers", lambda views: None not in views.values())
    calls = Counter(call.step for call in function_calls(lab.target.logs()))
    # "#1" is the first step of that name in its task. Each saga ends with `ship` or `release`.
    reserved, last = calls["reserve#1"], calls["ship#1"] + calls["release#1"]
    lab.expect(
        "the saved step `reserve` ran once for each order",
        f"{reserved} calls for {ORDERS} orders",
        is_met=reserved == ORDERS,
    )
    lab.expect(
        "the interrupted steps `ship` and `release` ran again",
        f"{last} calls for {ORDERS} orders",
        is_met=last > ORDERS,
    )


async def _order(lab: Lab, customers: Sequence[Customer]) -> None:
    for number, customer in enumerate(customers):
        await customer.order(
            is_covered=number >= DECLINED,
            approval_seconds=PATIENCE_SECONDS,
            last_step_seconds=LAST_STEP_SECONDS,
        )
    await _wait_for_all(lab, customers, "blocked")
    lab.say(f"{ORDERS} sagas have reserved their goods, and wait for approval without a worker")


async def _approve_and_kill(lab: Lab, customers: Sequence[Customer]) -> None:
    approving = asyncio.gather(*(customer.approve() for customer in customers))
    lab.say("the customers send their approvals, each of them twice")
    try:
        worker = await _worker_in_last_step(lab)
        lab.say(f"{worker} is in the middle of a step, which it has not saved")
        async with lab.killed(worker), lab.killed(await lab.observer.leader()):
            await approving
            await lab.seen(lambda event: event.kind == "worker_lost")
            lab.say(f"the new leader declares {worker} lost, and returns its sagas to the queue")
            await _wait_for_all(lab, customers, "completed")
            lab.say(f"all {ORDERS} sagas have completed")
    finally:
        approving.cancel()


async def _worker_in_last_step(lab: Lab) -> str:
    async def poll() -> str | None:
        for name, log in lab.target.logs().items():
            if any(call.step != "reserve#1" for call in function_calls({name: log})):
                return name
        return None

    return await wait_until(poll, what="a saga's last step", timeout_seconds=PATIENCE_SECONDS)


async def _wait_for_all(lab: Lab, customers: Sequence[Customer], kind: str) -> None:
    for customer in customers:
        await lab.seen(partial(is_task_event, kind, customer.task_id))
        await customer.read_steps()


SHEET = Sheet(
    name="interrupt-a-saga",
    question="Does a saga survive the death of the leader and of its worker?",
    prediction="Which steps of the twelve sagas run twice? Is any card charged twice?",
    explanation=(
        "A handler goes on only after a majority of the nodes has stored its step, so the new"
        " leader has every saved step. The other worker gets them with its lease, and starts the"
        " handler from the top: saved steps return their results at once. Only the function that"
        " was running at the kill runs again, with the same step key."
    ),
    method=method,
    setting=SETTING,
    promises=(*PROMISES, *WORKFLOW_PROMISES),
    broken=SETTING._replace(bug="leases-without-steps"),
    why_broken="Leases carry no saved steps, so every run of a saga reserves the goods again.",
    reason="the other worker went on after the saved steps",
    reason_broken="the workers did not get the saved steps, and ran them again",
)
