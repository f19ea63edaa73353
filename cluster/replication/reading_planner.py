"""On the leader, runs the background work that needs bodies, such as searches of the archive.

Bodies are large values in files, and applying a log entry must not read them. So the work advances
in *steps*: a query reads the bodies outside the log, and the leader proposes the resulting command.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Any, NamedTuple

from quorate.base.errors import BodyUnavailable
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.base.values.payloads import Stored
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.replication.sequencer import Duty, Sequencer
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.archiving import lost_blocks, removals, repairs
from quorate.cluster.state_machine.archiving.awaited import PlanAwaited
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.erasing import erasures
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations import archived_tasks, deleting, text_matches
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows import kept_children, orphans

PAUSE_SECONDS = 1.0  # After a step that could not read what it needed.
# While there is no such work, check only this often. Each check delays the replies to clients.
IDLE_SECONDS = 0.02


class ReadingWork(NamedTuple):
    """One kind of background work. The result of its query is the command to propose."""

    name: str  # For log messages.
    duty: Duty
    is_due: Callable[[State], object]
    query: Callable[[], Query[Command[Any] | None]]


def all_work(
    lost: Callable[[], Collection[Stored]], is_paused: Callable[[int], bool]
) -> tuple[ReadingWork, ...]:
    """All kinds of background work.

    *lost* returns the bodies that no member has. *is_paused* says whether the archive block with a
    given number is paused after a failure.
    """
    return (
        ReadingWork(
            "searching data for a bulk action",
            Duty.MATCHES,
            text_matches.waiting,
            text_matches.FindMatches,
        ),
        ReadingWork(
            "deleting children", Duty.ARCHIVE_ACTIONS, deleting.needs_search, orphans.PlanOrphans
        ),
        ReadingWork(
            "searching the archive for a bulk action",
            Duty.ARCHIVE_ACTIONS,
            archived_tasks.waiting,
            lambda: lost_blocks.PlanOperation(lost, is_paused),
        ),
        ReadingWork(
            "finishing an erasure",
            Duty.ARCHIVE_ACTIONS,
            erasures.ready,
            lambda: erasures.PlanErasure(is_paused),
        ),
        ReadingWork(
            "removing archived tasks",
            Duty.ARCHIVE_REMOVALS,
            removals.is_due,
            lambda: removals.PlanRemovals(lost(), is_paused),
        ),
        ReadingWork(
            "looking up archived dependencies",
            Duty.ARCHIVE_DEPENDENCIES,
            lambda state: state.of(Archive).awaited,
            PlanAwaited,
        ),
        ReadingWork(
            "releasing archived children",
            Duty.ARCHIVE_CHILDREN,
            kept_children.needs_rows,
            kept_children.PlanReleases,
        ),
        ReadingWork(
            "repairing the archive",
            Duty.ARCHIVE_REPAIRS,
            lambda state: lost() and state.of(Archive).blocks,
            lambda: repairs.PlanRepairs(lost, is_paused),
        ),
    )


class ReadingPlanner:
    """A `sequencer.Planner` that runs at most one step at a time for each `Duty`."""

    def __init__(self, machine: StateMachine, *, sequencer: Sequencer, reads: BodyReads) -> None:
        self._machine = machine
        self._sequencer = sequencer
        self._failures = failures = sequencer.failures
        self._reads = reads
        self._work = all_work(reads.lost, lambda block: failures.is_paused(_block_work_name(block)))
        self._loop = asyncio.get_running_loop()
        self._steps: dict[Duty, asyncio.Task[None]] = {}
        self._polled_index = -1  # The applied index at the last check; -1 forces a check.
        self._next_poll_at = 0.0  # When to check again even if no entry is applied.
        self._idle_until = 0.0

    def begin(self) -> None:
        """Check for work again. The state records where a former leader has stopped."""
        self._polled_index = -1

    def poll(self) -> None:
        """Start a step for each kind of work that is due."""
        now = self._loop.time()
        if now < self._idle_until:
            return
        if self._polled_index == self._machine.applied_index and now < self._next_poll_at:
            return
        self._polled_index = self._machine.applied_index
        self._next_poll_at = now + PAUSE_SECONDS
        is_awaited = False
        for work in self._work:
            if work.duty in self._steps or self._sequencer.is_busy(work.duty):
                is_awaited = True
            elif self._failures.attempt(work.name, partial(work.is_due, self._machine.state)):
                self._steps[work.duty] = asyncio.create_task(self._try_step(work))
                self._steps[work.duty].add_done_callback(self._ended)
        if not (is_awaited or self._steps):
            self._idle_until = now + IDLE_SECONDS

    def stop(self) -> None:
        """Cancel the steps."""
        for step in self._steps.values():
            step.cancel()

    async def _try_step(self, work: ReadingWork) -> None:
        try:
            await self._step(work)
        except removals.BlockFailed as error:
            self._failures.note(_block_work_name(error.block), error)
        except Exception as error:  # noqa: BLE001 - `note` logs it with its traceback.
            self._failures.note(work.name, error)

    async def _step(self, work: ReadingWork) -> None:
        try:
            command = await self._reads.answer(work.query(), PROPOSE_TIMEOUT_SECONDS)
        except BodyUnavailable as error:  # `poll` starts the step again.
            # Without `bodies`, the state has only changed too often, so no pause is needed.
            await asyncio.sleep(PAUSE_SECONDS if error.bodies else 0)
            return
        if command is not None:
            self._sequencer.decide(work.duty, command)
        elif work.is_due(self._machine.state):  # Nothing can be done yet, so do not spin.
            await asyncio.sleep(PAUSE_SECONDS)

    def _ended(self, step: asyncio.Task[None]) -> None:
        self._steps = {duty: task for duty, task in self._steps.items() if task is not step}
        self._polled_index = -1


def _block_work_name(block: int) -> str:
    return f"changing block {block} of the archive"
