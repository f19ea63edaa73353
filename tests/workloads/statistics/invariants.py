"""Checks that each start that a worker refuses is counted once."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.statistics.queries import ListRefusedStarts
from quorate.cluster.state_machine.tasks.commands import Accepted, Fail


class RefusalPromises:
    """Compares the statistics of refused starts before and after each entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._counted = self._total()

    def after(self, replies: Replies, _events: Sequence[Event]) -> Iterator[Finding]:
        """Check an entry that was just applied."""
        accepted = (command for command, reply in replies if _is_new(reply))
        refused = sum(isinstance(command, Fail) and not command.started for command in accepted)
        before, self._counted = self._counted, self._total()
        if self._counted - before != refused:
            yield "a refused start counts once", f"{refused} counted as {self._counted - before}"

    def _total(self) -> int:
        return sum(row.starts for row in self._machine.answer(ListRefusedStarts()))


def _is_new(reply: Any) -> bool:
    return isinstance(reply, Accepted) and not reply.is_duplicate
