"""Takes this node out of service when it halts or diverges, and heals it from the majority.

A node that is *out* (of service) applies no entries, serves no reads, takes no snapshots, and
transfers the leadership. It keeps its term, vote and log, so it still counts towards a majority.

To heal, the node installs the leader's snapshot, once a majority is known to agree with the leader.
Without such a majority, a copy of the leader's state would wrongly count as independent agreement.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import replace
from importlib.metadata import version
from typing import Any

from quorate.base.errors import StorageError
from quorate.cluster.agreement import evidence, trouble
from quorate.cluster.agreement.marks import Marks
from quorate.cluster.agreement.trouble import MANUAL, Kind, Trouble
from quorate.cluster.agreement.verdicts import Report, Verdict, parse_report
from quorate.cluster.raft.driver import Driver
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.compaction import Snapshots
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.transport.wire import Channel

logger = logging.getLogger(__name__)

REPORT_SECONDS = 0.5
DISPUTE_SECONDS = 3.0  # A difference is a dispute if no majority has decided it for this long.
CONFIRM_SECONDS = 10.0  # How long a received snapshot waits for a majority to confirm it.


class Watchdog:
    """Exchanges reports with the other nodes, and acts on them."""

    def __init__(
        self,
        settings: ReplicaSettings,
        driver: Driver,
        machine: StateMachine,
        snapshots: Snapshots,
        on_out: Callable[[], None],
    ) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._machine = machine
        self._snapshots = snapshots
        self._storage = snapshots.bodies.packs.storage
        self._on_out = on_out
        self._loop = asyncio.get_running_loop()
        self.marks = Marks(driver, machine, snapshots, whole_seconds=settings.compare_seconds)
        self.heals = 0  # Since this node started.
        self._reports: dict[str, Report] = {}  # The last report of each connected peer.
        self._next_report_at = 0.0  # Event-loop time. 0 makes the next `poll` report at once.
        self._cause: Trouble | None = None  # Why this node is out.
        self._dispute: Trouble | None = None
        self._undecided_index = -1  # The oldest entry at which members differ; -1 if there is none.
        self._undecided_since = 0.0
        self._recording: asyncio.Task[None] | None = None  # Saves the evidence.
        self._recording_heal: asyncio.Task[None] | None = None
        self._may_heal = False  # While out: whether no earlier heal is on record.
        snapshots.await_confirmation = self._await_confirmation

    def start(self) -> None:
        """Stay out of service if this node was not healed before it stopped."""
        if (unhealed := evidence.read(self._storage).unhealed) is not None:
            self._go_out(unhealed)

    @property
    def trouble(self) -> Trouble | None:
        """What is wrong, and what happens next."""
        cause = self._cause
        if cause is None:
            return self._dispute
        if not self._may_heal:
            outlook = "It stays out of service, because it was healed before"
        elif self._is_leader_confirmed():
            outlook = "It is being healed from the majority"
        else:
            outlook = "It is out of service, and no majority that could heal it is known"
        return replace(cause, message=f"{cause.message}. {outlook}")

    @property
    def is_disputed(self) -> bool:
        """Whether members differ without a majority, for however short a time."""
        return self._verdict().dispute() is not None

    def halt(self, index: int, raw: bytes, error: Exception) -> None:
        """Go out of service, because applying the entry *raw* has raised *error*."""
        self._go_out(trouble.halted(self._machine, raw, index, error), error)

    def poll(self) -> None:
        """Every `REPORT_SECONDS`, compare the reports and send this node's report. Called often.

        A leader that is out also tries to hand over its leadership, at every call.
        """
        now = self._loop.time()
        if self._engine.is_out and self._engine.is_leader and self._engine.transfer_target is None:
            self._engine.hand_over(None)
        if now < self._next_report_at:
            return
        self._next_report_at = now + REPORT_SECONDS
        self.marks.note()
        verdict = self._verdict()
        if self._cause is None and (comparison := verdict.against(self._engine.node_id)):
            self._go_out(trouble.diverged(self._engine.node_id, comparison))
        self._note_dispute(verdict, now)
        self._record_if_outvoted()
        self._send(self._own_report())

    def message(self, peer: str, content: Any) -> None:
        """Process the report of *peer*. Raises `WireError` if the report is invalid."""
        report = self._reports[peer] = parse_report(content)
        if report.is_out:
            self._engine.unfit.add(peer)
        else:
            self._engine.unfit.discard(peer)
        if report.wanted_index and self._engine.is_serving:
            self._send_snapshot(peer, report.wanted_index)

    def peer_disconnected(self, peer: str) -> None:
        """Forget what *peer* has reported."""
        self._reports.pop(peer, None)
        self._engine.unfit.discard(peer)

    def installed(self) -> bool:
        """A snapshot has replaced the state. Return whether that has healed this node."""
        self.marks.restart()
        cause = self._cause
        if cause is None:
            return False
        if not (self._may_heal and self._is_recorded()):  # Stay out, and apply nothing after it.
            self._engine.stop_index = self._engine.applied_index + 1
            return False
        self._recording_heal = self._snapshots.run(self._write_report(cause, is_healed=True))
        self._cause = self._recording = None
        self.heals += 1
        self._engine.unfit.discard(self._engine.node_id)
        self._engine.stop_index = math.inf
        self._next_report_at = 0.0
        logger.warning(
            "this node is healed, and serves again. Please report the bug, with the files %s",
            self._storage.path("evidence-*"),
        )
        return True

    def _go_out(self, cause: Trouble, error: Exception | None = None) -> None:
        self._cause, self._dispute = cause, None
        # The report of a recent heal may not be on the disk yet.
        is_just_healed = self._recording_heal is not None and not self._recording_heal.done()
        self._may_heal = not (is_just_healed or evidence.read(self._storage).heals)
        self._engine.unfit.add(self._engine.node_id)
        self._engine.stop_index = self._engine.applied_index + 1
        self._next_report_at = 0.0
        self._driver.wake()
        suspects = "".join(f". It was working on the {suspect}" for suspect in cause.suspects)
        logger.error("this node has %s%s. %s", cause.message, suspects, MANUAL, exc_info=error)
        self._on_out()

    def _note_dispute(self, verdict: Verdict, now: float) -> None:
        comparison = verdict.dispute()
        if comparison is None:
            if self._dispute is not None:
                logger.warning("the nodes no longer differ, or those that differ are gone")
            self._dispute = None
            self._undecided_index, self._undecided_since = -1, now
        elif comparison.log_index != self._undecided_index:
            self._undecided_index, self._undecided_since = comparison.log_index, now
        elif self._dispute is None and now - self._undecided_since >= DISPUTE_SECONDS:
            self._dispute = trouble.disputed(comparison)
            logger.error("this node has %s. %s", self._dispute.message, MANUAL)

    def _verdict(self) -> Verdict:
        report = Report({} if self._engine.is_out else self.marks.all())
        members = [member.id for member in self._engine.configuration.members]
        return Verdict({**self._reports, self._engine.node_id: report}, members)

    def _own_report(self) -> Report:
        if self._cause is None:
            return Report(self.marks.all())
        # A node that stays out needs snapshots too, or its log would grow for ever.
        needs_snapshot = self._may_heal or self._snapshots.is_log_long
        if not (needs_snapshot and self._is_recorded() and self._is_leader_confirmed()):
            return Report({}, is_out=True)
        min_index = self._cause.index if self._may_heal else self._engine.certain_index
        return Report({}, is_out=True, wanted_index=max(self._engine.applied_index + 1, min_index))

    def _send(self, report: Report) -> None:
        content = report.serialize()
        for peer in self._driver.mesh.connections:
            self._driver.tell(peer, content, channel=Channel.HASHES)

    # Healing.

    def _is_leader_confirmed(self) -> bool:
        leader, cause = self._engine.leader, self._cause
        return bool(leader and cause and self._verdict().confirms(leader, cause.index))

    def _is_recorded(self) -> bool:
        """Whether saving the evidence has ended. No snapshot may replace the state before that."""
        return self._recording is not None and self._recording.done()

    def _record_if_outvoted(self) -> None:
        """Save the evidence. If all nodes halt, none is saved, so a fixed release can start."""
        cause = self._cause
        if cause is None or self._recording is not None:
            return
        if cause.kind is Kind.DIVERGED or self._is_leader_confirmed():
            self._recording = self._snapshots.run(self._record(cause))

    async def _record(self, cause: Trouble) -> None:
        """Write the report, and a diverged state. A halted state is half applied: never save it."""
        is_known = evidence.read(self._storage).unhealed == cause  # True after a restart.
        await self._write_report(cause, is_healed=False)
        if cause.kind is Kind.DIVERGED and not is_known:
            try:
                await self._snapshots.save_as(evidence.state_name(cause))
            except StorageError as error:
                logger.warning("cannot keep the diverged state: %s", error)
        self._next_report_at = 0.0

    async def _write_report(self, cause: Trouble, *, is_healed: bool) -> None:
        incident = evidence.Incident(version("quorate"), cause, is_healed)
        try:
            await self._snapshots.bodies.on_thread(evidence.write, self._storage, incident)
        except OSError as error:
            raise StorageError(f"cannot write the evidence: {error}") from error

    def _send_snapshot(self, peer: str, index: int) -> None:
        """As the leader, send *peer* a snapshot that is newer than its own state."""
        if self._engine.applied_index >= index:
            self._snapshots.send(peer, index)
        elif self._engine.applied_index == self._engine.log.last_index == index - 1:
            self._engine.append_no_op()  # The cluster is idle, so nothing else creates that entry.
            self._driver.wake()

    async def _await_confirmation(self, sender: str, received: StateMachine) -> None:
        """If this node is out, wait until a majority has confirmed the *received* state.

        Raises:
            StorageError: no majority has confirmed the state in time.
        """
        until = self._loop.time() + CONFIRM_SECONDS
        while self._cause is not None:
            if self._is_recorded() and self._verdict().confirms(sender, received.applied_index):
                return
            if self._loop.time() >= until:
                raise StorageError("no majority has confirmed its state")
            await asyncio.sleep(self._engine.timing.heartbeat)
