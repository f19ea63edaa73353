"""Logs a warning when tasks run unlimited because they name a limit that does not exist."""

from __future__ import annotations

import asyncio
import logging

from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.flow_control.queries import ListUnknownLimits

_log = logging.getLogger(__name__)

CHECK_SECONDS = 1.0


class UnknownLimits:
    """Warns once of each unknown limit, and again only after its tasks have paused."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._warned: set[str] = set()

    async def run(self) -> None:
        """Check for unknown limits until cancelled."""
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            if not self._replica.is_out:
                self.check()

    def check(self) -> None:
        """Warn of the limits that have become unknown since the last call."""
        uses = {use.name: use for use in self._replica.machine.answer(ListUnknownLimits())}
        for name in sorted(uses.keys() - self._warned):
            _log.warning(
                "task %s of type %r names the limit %s, which does not exist, so it is not limited;"
                " create the limit with `quorate apply` or `quorate limits set`",
                uses[name].task_id,
                uses[name].type,
                name,
            )
        self._warned = set(uses)
