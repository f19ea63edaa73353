"""Clients of a soak: they submit, resubmit, read, cancel and retry tasks on any node.

Every request is recorded. A task whose result is a dict is submitted but never read or changed,
because the checker `linearizable` needs hashable results.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from typing import Any

from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.sagas import Customer
from quorate.protocol.wire.ids import new_id

# Only the workers in `workers.py` serve this queue, and all their requests are recorded.
RECORDED_QUEUE = "recorded"
# A client reads, resubmits, cancels and retries only this many of its latest tasks.
RECENT_TASKS_MAX = 30
KEYED_SHARE = 0.2  # The share of submissions that have an idempotency key.
_PRIORITIES = (1, 4, 4, 4, 7, 9)
_ACTION_WEIGHTS = {"submit": 45, "again": 5, "task": 30, "stale": 5, "cancel": 8, "retry": 7}


async def place_orders(lab: Lab, pause_seconds: float) -> None:
    """Start one saga after another until cancelled. Some get no approval in time."""
    rng = random.Random(f"{lab.seed} orders")
    process = Process("customer")
    while True:
        customer = Customer(lab, process)
        await customer.order(
            is_covered=rng.random() < 0.7,
            approval_seconds=rng.uniform(0.1, 3.0),
            last_step_seconds=rng.uniform(0, 1.0),
        )
        await asyncio.sleep(rng.uniform(0, 10) * pause_seconds)
        await customer.approve()


class Client:
    """Sends one request at a time.

    If a request gets no reply, it may still take effect later. So the history records the client's
    later requests under a new process name.
    """

    def __init__(self, lab: Lab, number: int, *, pause_seconds: float) -> None:
        self._lab = lab
        self._process = Process(f"client{number}")
        self._pause_seconds = pause_seconds
        self._random = random.Random(f"{lab.seed} {number}")
        self._recent: deque[dict[str, Any]] = deque(maxlen=RECENT_TASKS_MAX)

    async def run(self) -> None:
        """Send requests one after another until cancelled."""
        while True:
            await self._send_request(self._random.choice(self._lab.target.nodes))
            await asyncio.sleep(self._random.uniform(0, 2) * self._pause_seconds)

    async def _send_request(self, node: str) -> None:
        rng, client = self._random, self._lab.client
        [action] = rng.choices([*_ACTION_WEIGHTS], [*_ACTION_WEIGHTS.values()])
        if action == "submit" or not self._recent:
            task = self._new_task()
            row = await client.ask(self._process, "submit", task, node=node)
            if row.type is not Type.FAIL and task["type"] != "sleep":
                self._recent.append(task)
            return
        task = rng.choice(self._recent)
        if action == "again":
            # A submission with an idempotency key is repeated under a new id, so that only the key
            # identifies the task.
            again = task | {"id": new_id()} if "idempotency_key" in task else task
            await client.ask(self._process, "submit", again, node=node)
        elif action == "stale":
            args = {"id": task["id"], "stale": True}
            await client.ask(self._process, "task", args, node=node)
        else:
            await client.ask(self._process, action, {"id": task["id"]}, node=node)

    def _new_task(self) -> dict[str, Any]:
        rng = self._random
        type_ = rng.choices(["noop", "echo", "fail", "sleep"], [40, 40, 5, 15])[0]
        task: dict[str, Any] = {
            "id": new_id(),
            "type": type_,
            "data": {"echo": "said", "sleep": round(rng.uniform(0, 0.3), 2)}.get(type_),
            "queue": "default",
            "priority": rng.choice(_PRIORITIES),
            "max_attempts": 2,
        }
        if type_ == "noop" and rng.random() < 0.7:
            task["queue"] = RECORDED_QUEUE
        if rng.random() < KEYED_SHARE:
            task["idempotency_key"] = task["id"]
        return task
