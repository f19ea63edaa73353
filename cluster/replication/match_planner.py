"""On the leader, searches stored bodies for the bulk action that waits for that.

`state_machine/operations/text_matches.py` has the rules.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from quorate.cluster.errors import BodyUnavailable
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.replication.leader import Duty, Sequencer
from quorate.cluster.results import PROPOSE_TIMEOUT_SECONDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.operations.text_matches import FindMatches
from quorate.cluster.state_machine.payloads import Stored

logger = logging.getLogger(__name__)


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
            self._step = asyncio.create_task(self._search(operation.id))
            self._step.add_done_callback(self._ended)

    def stop(self) -> None:
        """Cancel the step."""
        if self._step is not None:
            self._step.cancel()

    async def _search(self, operation_id: str) -> None:
        skipped: dict[Stored, bytes] = {}
        while True:
            try:
                command = await self._reads.answer(FindMatches(), PROPOSE_TIMEOUT_SECONDS, skipped)
                break
            except BodyUnavailable as error:
                # Waiting for a lost body would hold up all later operations.
                logger.warning(
                    "operation %s does not search %d bodies: %s",
                    operation_id,
                    len(error.bodies),
                    error,
                )
                skipped |= dict.fromkeys(error.bodies, b"")
        if command is not None:
            self._sequencer.decide(Duty.MATCHES, command)

    def _ended(self, step: asyncio.Task[None]) -> None:
        self._step = None
        if not step.cancelled() and (error := step.exception()) is not None:
            self._on_failure(error)
