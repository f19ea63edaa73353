"""Simulated administrators of schedules: they create, pause, run and delete them."""

from __future__ import annotations

import asyncio

from quorate.base.values.new_task import Policy, TaskSpec
from quorate.base.values.timing import Timing
from quorate.chaos.simulation.clients.clients import QUEUES, TYPES, Client
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
)
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Overlap
from quorate.cluster.state_machine.type_options.records import QUEUE_LEFT_OUT

NAMES = ("cleanup", "invoices", "report")
# How long a schedule stays paused. This is long enough for tasks to become more than ten seconds
# late, so that the schedule may drop them.
PAUSED_SECONDS = 11.0
TIMEOUT_MS = 1_000  # The tasks of all schedules but the last have this timeout.


class ScheduleAdmin(Client):
    """One administrator, who makes random changes."""

    _runs = 0

    async def run(self) -> None:
        makes = (*(self._put, self._run) * 2, PauseSchedule, DeleteSchedule)
        for name in NAMES:
            await self.propose(self._put(name))
        while True:
            await self.rest(3 * self.plan.pause_seconds)
            name = self.rng.choice(NAMES)
            command = self.rng.choice(makes)(name)
            await self.propose(command)
            if isinstance(command, PauseSchedule):
                await asyncio.sleep(PAUSED_SECONDS)
                await self.propose(self._run(name))  # By now, its last run may have failed.
                await self.propose(ResumeSchedule(name))

    def _put(self, name: str) -> PutSchedule:
        rng = self.rng
        left_out = QUEUE_LEFT_OUT if name == NAMES[0] else 0  # This one follows its type.
        spec = TaskSpec(
            TYPES[0], "text/plain", rng.choice(QUEUES), left_out=left_out, schedule=name
        )
        if name != NAMES[-1]:
            spec = spec._replace(policy=Policy(max_attempts=1, timeout_ms=TIMEOUT_MS))
        definition = Definition(
            Timing(every_ms=rng.choice((50, 50, 100, 1_000))),
            b"",
            spec,
            overlap=rng.choice(list(Overlap)),
            catch_up=rng.choice(list(CatchUp)),
            jitter_ms=rng.choice((0, 0, 40)),
        )
        if name != NAMES[1]:
            definition = definition._replace(is_latest_stated=definition.catch_up is CatchUp.LATEST)
        return PutSchedule(name, definition)

    def _run(self, name: str) -> RunSchedule:
        self._runs += 1
        return RunSchedule(name, f"{self.name}-{self._runs}")
