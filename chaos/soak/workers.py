"""Workers of a soak that use plain HTTP, so that all their requests are recorded.

No other workers serve their queue, so the history has every request about the tasks in this queue.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from typing import Any

from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.soak.clients import RECORDED_QUEUE

LEASES = 4  # How many tasks a worker leases with one request, at most.
WAIT_SECONDS = 2.0
WORK_SECONDS_MAX = 0.1
PAUSE_SECONDS = 0.2  # Pause after a refused or unanswered request.
# How long a worker keeps resending a task's outcome that may not have arrived.
REPEAT_SECONDS = 20.0
# For this share of the tasks, the worker lets the lease expire and then reports a result anyway.
ZOMBIE_SHARE = 0.01
_OUTCOME_WEIGHTS = {"complete": 80, "fail": 12, "release": 8}


class RecordedWorker:
    """Leases tasks, works briefly and reports the outcome.

    If the cluster has declared the worker lost, the worker registers again.
    """

    def __init__(self, lab: Lab, number: int, *, lease_seconds: float) -> None:
        self._lab = lab
        self._process = Process(f"worker-http{number}")
        self._heartbeats = Process(f"heartbeat-http{number}")
        self._random = random.Random(f"{lab.seed} worker {number}")
        self._lease_seconds = lease_seconds
        self._node = lab.target.nodes[number % len(lab.target.nodes)]
        self._held: dict[int, str] = {}  # Task ids by lease token.
        self._count = 0
        self._is_silent = False

    async def run(self) -> None:
        """Lease and run tasks until cancelled."""
        while True:
            row = await self._ask("register", {"queues": [RECORDED_QUEUE]})
            if row.type is not Type.OK:
                await self._switch_node()
                continue
            session = row.value["worker_id"]
            beating = asyncio.create_task(self._heartbeat(session, row.value["heartbeat_seconds"]))
            try:
                await self._serve(session)
            finally:
                beating.cancel()
                with contextlib.suppress(asyncio.CancelledError):
                    await beating

    async def _serve(self, session: str) -> None:
        """Lease and run tasks until the session ends."""
        while True:
            self._count += 1
            options = {"max": LEASES, "wait": WAIT_SECONDS, "request_id": str(self._count)}
            row = await self._ask("lease", {"worker": session} | options)
            if row.type is not Type.OK:
                if row.value in ("worker_unknown", "worker_lost"):
                    return
                await self._switch_node()
                continue
            leases = row.value["leases"]
            self._held |= {token: task_id for task_id, token in leases}
            async with asyncio.TaskGroup() as group:
                for task_id, token in leases:
                    group.create_task(self._work(task_id, token))

    async def _work(self, task_id: str, token: int) -> None:
        """Run one task, and send its outcome to one node after another until the reply is final."""
        rng, process, node = self._random, Process(f"run{token}"), self._node
        if rng.random() < ZOMBIE_SHARE:
            self._is_silent = True
            await asyncio.sleep(self._lease_seconds * 1.5)
            self._is_silent = False
        await asyncio.sleep(rng.uniform(0, WORK_SECONDS_MAX))
        [outcome] = rng.choices([*_OUTCOME_WEIGHTS], [*_OUTCOME_WEIGHTS.values()])
        report: dict[str, Any] = {"id": task_id, "lease_token": token}
        if outcome == "complete":
            report["result"] = f"under {token}"
        elif outcome == "fail":
            report |= {"error": "drawn to fail", "retry": rng.random() < 0.5}
        until = self._lab.now() + REPEAT_SECONDS
        while self._lab.now() < until:
            row = await self._lab.client.ask(process, outcome, report, node=node)
            # Only these replies are final. After any other reply, a retry may still succeed.
            if row.type is Type.OK or row.value in ("lease_lost", "task_unknown"):
                break
            node = rng.choice(self._lab.target.nodes)
            await asyncio.sleep(PAUSE_SECONDS)
        self._held.pop(token, None)

    async def _heartbeat(self, session: str, seconds: float) -> None:
        while True:
            await asyncio.sleep(seconds)
            if not self._is_silent:
                args = {"worker": session, "lease_tokens": [*self._held]}
                await self._lab.client.ask(self._heartbeats, "heartbeat", args, node=self._node)

    async def _ask(self, f: str, args: dict[str, Any]) -> Row:
        return await self._lab.client.ask(self._process, f, args, node=self._node)

    async def _switch_node(self) -> None:
        """Switch to another node, and record later requests under a new process name.

        The new node may return older state than the previous node did. The checkers treat that as a
        violation if both requests have the same process name in the history.
        """
        others = [node for node in self._lab.target.nodes if node != self._node]
        self._node = self._random.choice(others or [self._node])
        self._process.retire()
        self._heartbeats.retire()
        await asyncio.sleep(PAUSE_SECONDS)
