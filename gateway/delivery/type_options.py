"""Store the default options that workers register for their task types.

These options need state machine version 3. If the cluster still uses an earlier version, the
options are kept in memory here and proposed after the cluster upgrade.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from quorate.cluster.errors import QuorateError
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.scheduling.workers import OPTIONS_KEPT_FROM
from quorate.gateway.schema.outcomes import after_step

LOOK_SECONDS = 0.25
WAITING_MAX = 1_000  # Maximum number of waiting commands. If there are more, the oldest is dropped.

_log = logging.getLogger(__name__)


class RegisteredOptions:
    """The options that workers have registered through this node."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        # Commands that wait for the upgrade, keyed by their task types.
        self._waiting: dict[tuple[str, ...], SetTypeOptions] = {}
        self._task: asyncio.Task[None] | None = None  # Waits for the cluster upgrade.

    @asynccontextmanager
    async def registering(
        self, command: SetTypeOptions | None, worker_id: str
    ) -> AsyncIterator[None]:
        """Store the options, if any, of the worker that the body of this context registers.

        They are stored first, so that they apply once the worker is listed. The options of a lost
        worker, whose registration will be refused, are ignored.

        Raises:
            QuorateError: see `Replica.propose`; storing the same options again is safe.
        """
        machine = self._replica.machine
        worker = None if command is None else machine.answer(GetWorker(worker_id))
        if command is None or (worker is not None and worker.status is WorkerStatus.LOST):
            yield
        elif machine.version >= OPTIONS_KEPT_FROM:
            await self._replica.propose(command)
            with after_step("the options of the task types were stored"):
                yield
        else:
            yield
            self._keep(command)

    def _keep(self, command: SetTypeOptions) -> None:
        self._waiting.pop(command.types, None)
        self._waiting[command.types] = command
        if len(self._waiting) > WAITING_MAX:
            del self._waiting[next(iter(self._waiting))]
        if self._task is None:
            self._task = asyncio.create_task(self._store_later())

    async def close(self) -> None:
        """Stop waiting for the cluster upgrade."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def _store_later(self) -> None:
        while self._waiting:
            await asyncio.sleep(LOOK_SECONDS)
            if self._replica.machine.version < OPTIONS_KEPT_FROM:
                continue
            command = next(iter(self._waiting.values()))
            try:
                await self._replica.propose(command)
            except QuorateError as error:
                _log.info("storing options of task types failed, retrying: %s", error)
                continue
            if self._waiting.get(command.types) is command:
                del self._waiting[command.types]
        self._task = None
