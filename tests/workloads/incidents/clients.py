"""A simulated on-call engineer, who submits failing tasks and then acts on them in bulk."""

from __future__ import annotations

import json
from functools import partial
from itertools import count

from quorate.base.values.new_task import Backoff, NewTask, Policy
from quorate.base.values.payloads import JSON
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.clients.worker import ERROR_FIELD
from quorate.cluster.state_machine.model import FAILED, RETRYING
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import RunNow, Submit

BACKOFF_MS = 2_000
_SERVICES = ("bank", "post")
_CODES = ("402", "503")
_ORDERS = (1, 2, 12)


class Responder(Client):
    """Submits tasks that fail, and then deletes some, retries them or ends their backoff."""

    async def run(self) -> None:
        for number in count(1):
            await self.rest(0.05)
            await self.rng.choice((*[self._submit] * 4, self._act, self._run_now))(number)

    async def _submit(self, number: int) -> None:
        rng = self.rng
        error = f"{rng.choice(_SERVICES)} answered HTTP {rng.choice(_CODES)}"
        data = {
            ERROR_FIELD: error,
            "order": rng.choice(_ORDERS),
            "note": "x" * rng.choice((0, 600)),
        }
        policy = Policy(rng.choice((1, 2)), Backoff(initial_ms=BACKOFF_MS))
        payload = json.dumps(data).encode()
        new = partial(NewTask.of, f"{self.name}-{number}", "echo", payload, JSON, policy=policy)
        await self.write_until_known(lambda tag: Submit((new(submitted_by=tag),)))

    async def _run_now(self, number: int) -> None:
        command = RunNow(f"{self.name}-{number - self.rng.randrange(12)}")
        await self.write(lambda _tag: command)

    async def _act(self, number: int) -> None:
        rng = self.rng
        action = rng.choice((OperationKind.DELETE, OperationKind.RESUME, OperationKind.RUN_NOW))
        status = RETRYING if action is OperationKind.RUN_NOW else FAILED
        task_filter = TaskFilter(status, arguments=(("order", str(rng.choice(_ORDERS))),))
        if status is FAILED and rng.random() < 0.6:
            group = f"{rng.choice(_SERVICES)} answered HTTP …"
            code = rng.choice(_CODES)
            task_filter = TaskFilter(status, error=ErrorFilter(group, code))
        await self.write(lambda _tag: ActOnTasks(f"{self.name}-op{number}", action, task_filter))
