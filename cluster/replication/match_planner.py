"""On the leader, searches stored bodies for the bulk action that waits for that.

`state_machine/operations/text_matches.py` has the rules.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress

from quorate.cluster.errors import BodyUnavailable
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.replication.leader import Duty, Sequencer
from quorate.cluster.results import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.operations.text_matches import FindMatches


class MatchPlanner:
    """Runs one step of the search at a time (`leader.Planner`)."""

    def __init__(
        self,
        machine: StateMachine,
        *,
        sequencer: Sequencer,
        reads: BodyReads,
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self._machine = machine
        self._sequencer = sequencer
        self._reads = reads
        self._on_failure = on_failure
        self._step: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Do nothing: the state says where a search goes on."""

    def look(self) -> None:
        """Start a step if an operation waits for one."""
        operation = self._machine.state.of(Operations).current
        if operation is None or not operation.awaits_matches:
            return
        if self._step is None and not self._sequencer.is_busy(Duty.MATCHES):
            self._step = asyncio.create_task(self._search())
            self._step.add_done_callback(self._ended)

    def stop(self) -> None:
        """Cancel the step."""
        if self._step is not None:
            self._step.cancel()

    async def _search(self) -> None:
        with suppress(BodyUnavailable):  # The tasks kept changing. `look` starts the step again.
            command = await self._reads.answer(FindMatches(), PROPOSE_TIMEOUT_SECONDS)
            if command is not None:
                self._sequencer.decide(Duty.MATCHES, command)

    def _ended(self, step: asyncio.Task[None]) -> None:
        self._step = None
        if not step.cancelled() and (error := step.exception()) is not None:
            self._on_failure(error)
