"""Simulated deployments: they declare and prune limits, queues and schedules.

This is what `quorate apply` does. They also change the same items by hand, and create missing
limits as workers do.
"""

from __future__ import annotations

from random import Random
from typing import Any

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.timing import Timing
from quorate.chaos.simulation.clients.clients import TYPES, Client
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit, SetQueue
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, LimitSettings, QueueSettings
from quorate.cluster.state_machine.schedules.commands import DeleteSchedule, PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition

NAME = "declared"  # Of a limit, a queue and a schedule, which no other client uses.
OWNERS = ((), ("shop",), ("shop",), ("mail",), ("mail",), ("shop", "billing"))


class Deployer(Client):
    """Makes random changes in the name of random modules."""

    async def run(self) -> None:
        while True:
            await self.rest(self.plan.pause_seconds)
            await self.propose(draw_change(self.rng))


def draw_change(rng: Random) -> Command[Any]:
    """A random command for the limit, the queue or the schedule."""
    number, owners = rng.choice((1, 2)), rng.choice(OWNERS)
    spec = TaskSpec(TYPES[number - 1], "text/plain", schedule=NAME)
    definition = Definition(Timing(every_ms=number * 1_000), b"", spec)
    draws: tuple[tuple[int, Command[Any]], ...] = (  # Each command with its weight.
        (6, SetLimit(NAME, LimitSettings(number), owners=owners)),
        (2, SetLimit(NAME, LimitSettings(number), only_if_missing=True)),
        (6, SetQueue(NAME, QueueSettings(number), owners=owners)),
        (6, PutSchedule(NAME, definition, owners=owners)),
        (9, Disown(rng.choice(list(Kind)), NAME, owners)),
        (1, DeleteLimit(NAME)),
        (1, SetQueue(NAME, NO_SETTINGS, owners=owners)),
        (1, DeleteSchedule(NAME)),
    )
    return rng.choices([command for _, command in draws], [weight for weight, _ in draws])[0]
