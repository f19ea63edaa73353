"""Runs the saga of `saga_tasks.py` in a lab, and collects the evidence about it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Mapping
from typing import Any

from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.checkers.evidence import FunctionCall, SeenStep, StepList, StepResult, Workflows
from quorate.chaos.lab import saga_tasks
from quorate.chaos.lab.cluster import TestCluster
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.recording_client import Process
from quorate.client.client import Client
from quorate.protocol.wire.ids import new_id

NOTIFY = {"type": saga_tasks.DELIVERY}
PAUSE_SECONDS = 0.2  # Before a request is repeated.


class Customer:
    """Places one order. Repeats each request on random nodes until it gets a definite reply."""

    def __init__(self, lab: TestCluster, process: Process) -> None:
        self.task_id = new_id()
        self._lab = lab
        self._process = process

    async def order(self, **terms: Any) -> None:
        """Submit the saga, with the *terms* that `saga_tasks.order` reads."""
        await self._ask("submit", type=saga_tasks.ORDER, data=terms, notify=NOTIFY)

    async def approve(self) -> None:
        """Send all approvals, each of them twice, as if the first reply had been lost."""
        for number in range(1, saga_tasks.APPROVALS + 1):
            for _ in range(2):
                await self._ask("signal", name=saga_tasks.SIGNAL, data=f"approval-{number}")
            await self.read_steps()

    async def read_steps(self) -> None:
        """Add the saga's current steps to the history."""
        await self._ask("steps")

    async def _ask(self, f: str, **args: Any) -> None:
        lab = self._lab
        while True:
            node = lab.random.choice(lab.target.nodes)
            row = await lab.client.ask(self._process, f, {"id": self.task_id, **args}, node=node)
            if row.type is Type.OK or row.value in ("task_ended", "task_unknown"):
                return
            await asyncio.sleep(PAUSE_SECONDS)


def function_calls(logs: Mapping[str, str]) -> list[FunctionCall]:
    """The calls of step functions that these logs show."""
    return [FunctionCall(*fields) for fields in _printed_records(logs, "call")]


async def collect(lab: TestCluster) -> Workflows:
    """Read the steps, children and delivery tasks, and what the handlers have printed.

    Raises:
        QuorateError: no node answers.
    """
    async with Client(",".join(lab.target.urls.values())) as reader:
        tasks = [task async for task in reader.tasks()]
        notices = [task["id"] for task in tasks if task["type"] == saga_tasks.DELIVERY]
        ends = {task_id: (await reader.task(task_id))["data"] for task_id in notices}
    process, node = Process("auditor"), lab.target.nodes[0]
    for task in tasks:
        if task["type"] == saga_tasks.ORDER:
            await lab.client.ask(process, "steps", {"id": task["id"]}, node=node)
    rows, logs = lab.recorder.history(), lab.target.logs()
    return Workflows(
        calls=function_calls(logs),
        results=[StepResult(*fields) for fields in _printed_records(logs, "result")],
        lists=[_step_list(row) for row in rows if row.f == "steps" and row.type is Type.OK],
        parents={task["id"]: task["parent"] for task in tasks if task["parent"] is not None},
        notify={row.args["id"]: sorted(FINAL) for row in rows if "notify" in row.args},
        deliveries={task_id: (end["id"], end["status"]) for task_id, end in ends.items()},
    )


def _printed_records(logs: Mapping[str, str], record_kind: str) -> Iterator[list[Any]]:
    for log in logs.values():
        for line in log.split("\n")[:-1]:  # The last line may be incomplete.
            if saga_tasks.MARK in line:
                kind, *fields = json.loads(line.partition(saga_tasks.MARK)[2])
                if kind == record_kind:
                    yield fields


def _step_list(row: Row) -> StepList:
    steps = [SeenStep(*(step[name] for name in SeenStep._fields)) for step in row.value["steps"]]
    return StepList(row.args["id"], row.index, tuple(steps))
