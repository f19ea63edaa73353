"""Simulated hosts on which old and new workers start and stop in any order.

They run the real `Declarer` and the code of `quorate apply`. Only the gateway is left out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from itertools import count
from typing import Any, cast

from quorate.base.errors import OutcomeUnknown
from quorate.base.values.new_task import TaskSpec
from quorate.base.values.timing import Timing
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.history import Attempt, Outcome
from quorate.cli.declaring import Declarer
from quorate.client.failover import Object
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.owners.in_force import Declare
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.queries import ListSchedules, ScheduleView
from quorate.cluster.state_machine.schedules.records import Definition, Overlap
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Leave, Register
from quorate.worker.loading.declared import Modules
from quorate.worker.schedules import schedule
from quorate.worker.tasks import task

QUEUE = "declaring"  # No worker takes its tasks.
VERSIONS = 4
_STALLS = 0.1  # The share of changes before which a worker stalls until its session has ended.


def code_of(version: int) -> Modules:
    """The module of a version. They rename a schedule, a type and the module, and drop one."""
    report = task("report", queue=QUEUE)(lambda: None)
    clean = task("clean", queue=QUEUE)(lambda: None)
    if version == 3:
        report = task("summary", queue=QUEUE, former_names=["report"])(lambda: None)
    schedule(every=1, name="often" if version == 1 else None, overlap="allow")(report)
    report.schedules[0].options["every"] = 0.5  # More often than the decorator allows.
    if seconds := {0: 2, 3: 3}.get(version):
        schedule(every=seconds, overlap="allow")(clean)
    return {"jobs" if version == 3 else "shop": [report, clean]}


class Host(Client):
    """Runs one worker after another. After the faults, all hosts run the same version."""

    is_done = False
    promise = "in the end, the declarations of the live workers are in force"

    async def run(self) -> None:
        for number in count(1):
            await self.rest(0.3)
            is_last = self.world.now > self.plan.seconds
            version = self.plan.seed % VERSIONS if is_last else self.rng.randrange(VERSIONS)
            self._id = f"{self.name}-{number}"
            node = self.pick().name
            await self.write_until_known(
                lambda tag: Register(self._id, tag, (QUEUE,), ("none",), (), 1, node)  # noqa: B023
            )
            await self._work(Declarer(code_of(version), ""), is_last=is_last)
            self.is_done = False
            if self.rng.random() < 0.9:  # Otherwise it has crashed.
                await self.propose(Leave(self._id))

    async def _work(self, declarer: Declarer, *, is_last: bool) -> None:
        while is_last or self.rng.random() < 0.75:
            beat = await self.propose(Heartbeat(self._id, (), self.pick().name))
            if isinstance(beat.value, Refused):
                return
            with suppress(OutcomeUnknown):
                waiting = await declarer.take_turn(cast("Any", self), self._id)
                self.is_done = is_last and not waiting
            await self.rest(0.2)

    # The methods of `quorate.Client` that the declarer calls.

    async def queues(self) -> list[Object]:
        """No version declares any."""
        return []

    limits = queues

    async def schedules(self) -> list[Object]:
        """The schedules, as the gateway shows them."""
        page = _value_of(await self.read(ListSchedules(100)))
        return [_shown(view) for view in page.schedules]

    async def call(self, name: str, body: Mapping[str, Any]) -> Object:
        """Answer a call as the gateway would."""
        match name:
            case "declare_types":
                return {"shared": {}}
            case "set_type_options":  # Any schedule of this type has had a worker of version 3.
                alias = {"type": "summary", "option": "aliases", "old": ["report"]}
                return {"options": [alias] if "summary" in body["options"] else []}
            case "declare":
                modules = tuple((o, tuple(sorted(d.items()))) for o, d in body["modules"].items())
                turn = await self._change(Declare(modules, body["worker"], tuple(body["applied"])))
                return dict(turn._asdict())
            case "put_schedule":
                return await self._put(body)
        assert name == "disown_schedule", name
        owners = tuple(body["owners"])
        leaving = Disown(Kind.SCHEDULE, body["name"], owners, worker_id=body["worker"])
        return {"owners": (await self._change(leaving)).owners}

    async def _put(self, body: Mapping[str, Any]) -> Object:
        name, type_ = body["name"], body["task"]["type"]
        if body.get("dry_run"):
            stored = [(s["name"], s["every"], s["task"]["type"]) for s in await self.schedules()]
            return {"change": "none" if (name, body["every"], type_) in stored else "updated"}
        spec = TaskSpec(type_, "text/plain", queue=QUEUE, schedule=name)
        timing = Timing(every_ms=round(body["every"] * 1_000))
        definition = Definition(timing, b"", spec, overlap=Overlap.ALLOW)
        owners = tuple(body["owners"])
        await self._change(PutSchedule(name, definition, owners=owners, worker_id=body["worker"]))
        return {}

    async def _change(self, command: Command[Any]) -> Any:
        is_stalling = self.world.now < self.plan.seconds and self.rng.random() < _STALLS
        if is_stalling and not isinstance(command, Declare):
            await self.propose(Leave(self._id))
            await asyncio.sleep(self.rng.uniform(0.5, 2))
        return _value_of(await self.propose(command))


def _value_of(attempt: Attempt) -> Any:
    """Any failure ends the turn, and the next attempt begins anew."""
    if attempt.outcome is not Outcome.OK or isinstance(attempt.value, Refused):
        raise OutcomeUnknown(f"{attempt.request} has failed")
    return attempt.value


def _shown(view: ScheduleView) -> Object:
    return {
        "name": view.name,
        "every": (view.definition.timing.every_ms or 0) / 1_000,
        "task": {"type": view.definition.spec.type, "queue": view.queue, "data": {}},
        "owners": view.owners,
        "paused": False,
        "last": None,
    }
