"""Simulated people and applications whose actions the audit trail records."""

from __future__ import annotations

from typing import Any

from quorate.base.values.new_task import NewTask, TypeOptions, Unique, UniqueAmong
from quorate.chaos.simulation.clients.clients import Client
from quorate.cluster.state_machine.audit.part import ReadTrail
from quorate.cluster.state_machine.audit.recording import Announce, Audited, SetAuditRetention
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions

NAMES = ("audited-a", "audited-b")  # Of limits and types that no other client uses.
# Three commands with this many records fill the space that the trail has for one action.
FLOOD = 900


class Auditor(Client):
    """Changes settings, often to what they are already, floods the trail, and reads it."""

    async def run(self) -> None:
        while True:
            await self.rest(self.plan.pause_seconds)
            await self.propose(self._draw())
            await self.read(ReadTrail(5))
            if self.rng.random() < 0.2:
                await self.write(_message)

    def _draw(self) -> Command[Any]:
        rng = self.rng
        name, number = rng.choice(NAMES), rng.choice((1, 2))
        options = tuple(TypeOptions(type_, priority=rng.choice((1, 2))) for type_ in NAMES)
        # Each has a command, its caller, and the targets, of which each gets a record.
        draws: tuple[tuple[Command[Any], str | None, tuple[str, ...]], ...] = (
            (SetLimit(name, LimitSettings(number)), "ann", (name,)),
            (DeleteLimit(name), None, (name,)),
            (SetTypeOptions(NAMES, options), "worker", NAMES),
            (SetAuditRetention(number * 4_000), "ann", ("",)),
            (Announce(), "ann", ("",)),
            (Announce(), "shop", ("",) * FLOOD),
        )
        command, by, targets = rng.choice(draws)
        return Audited(command, command.op, by, tuple((target, "{}") for target in targets))


def _message(tag: str) -> Command[Any]:
    unique = Unique(b"audited", UniqueAmong.UNFINISHED, in_queue=False)
    new = NewTask.of(tag.replace("/", "-"), "echo", b"", "text/plain", unique=unique)
    return Audited(Send((new,), "note", b""), "send", "ann", (("note", "{}"),))
