"""Reads the archived rows that a command needs, and proposes the command again with these rows.

Applying an entry cannot read the archive. A command that may need archived tasks or keys therefore
changes nothing, and gets the reply `NotLookedUp`. Its caller does not see that reply, and just
waits longer. `state_machine/archive/lookups.py` has the rules.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from quorate.base.errors import NoQuorum, Overloaded, QuorateError
from quorate.cluster import codec
from quorate.cluster.bodies.peers import RunInBackground
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.replication.proposals import Proposal
from quorate.cluster.replication.sequencer import pack_checked
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.archive.commands import ReadRows, WithRows
from quorate.cluster.state_machine.commands import NotLookedUp, Refusal, Refused

NAMES_PER_QUERY = 16  # Each id or key may need its own archive block in memory.
LOOKUPS_MAX = 4  # How many commands are looked up at a time.
ROWS_BYTES_MAX = 8 << 20  # For one command.


class ArchiveLookups:
    """The commands of this node that wait for rows. None of them has had an effect."""

    def __init__(
        self, reads: BodyReads, propose: Callable[[Proposal], None], run: RunInBackground
    ) -> None:
        self._reads = reads
        self._propose = propose
        self._run = run
        self._loop = asyncio.get_running_loop()
        self._slots = asyncio.Semaphore(LOOKUPS_MAX)

    def start(self, proposal: Proposal, committed: Committed[NotLookedUp]) -> asyncio.Task[None]:
        """Read the rows that *proposal* needs, and propose it again with the same deadline."""

        def ended(task: asyncio.Task[None]) -> None:
            if task.cancelled():
                proposal.fail(NoQuorum("this node is stopping: use another node"))

        task = self._run(self._look_up(proposal, committed))
        task.add_done_callback(ended)
        return task

    async def _look_up(self, proposal: Proposal, committed: Committed[NotLookedUp]) -> None:
        try:
            async with asyncio.timeout_at(proposal.deadline), self._slots:
                command = await self._with_rows(proposal, committed.reply)
            packed = b"" if isinstance(command, Refused) else pack_checked(command)
        except TimeoutError:
            count = len(committed.reply.names)
            advice = "try again later, or with fewer tasks"
            proposal.fail(
                Overloaded(f"looking up {count:,} old ids or keys took too long: {advice}")
            )
        except QuorateError as error:
            proposal.fail(error)
        else:
            if proposal.future.done():
                return
            if isinstance(command, Refused):
                proposal.future.set_result(Committed(command, committed.index, committed.term))
            else:
                self._propose(Proposal(packed, proposal.future, proposal.deadline))

    async def _with_rows(self, proposal: Proposal, needs: NotLookedUp) -> WithRows[Any] | Refused:
        """The command with the rows that it *needs* added; a refusal if they are too large."""
        (command,) = codec.unpack_commands([proposal.packed])
        outer = command if isinstance(command, WithRows) else WithRows(command, ())
        found = {item.name: item for item in outer.found}
        size = 0
        for start in range(0, len(needs.names), NAMES_PER_QUERY):
            query = ReadRows(needs.names[start : start + NAMES_PER_QUERY], needs.needs_whole_rows)
            timeout_seconds = (proposal.deadline - self._loop.time()) / 2  # Of the time left.
            for item in await self._reads.answer(query, timeout_seconds):
                found[item.name] = item
                size += sum([len(row) for _, _, row in item.rows])
            if size > ROWS_BYTES_MAX and len(needs.names) > 1:
                detail = (
                    f"the {len(needs.names):,} old tasks that the request names have more than "
                    f"{ROWS_BYTES_MAX:,} bytes, which is the limit: send fewer tasks at a time"
                )
                return Refused(Refusal.TOO_LARGE, detail)
            await asyncio.sleep(0)  # A query that needs no load does not yield to other requests.
        return WithRows(outer.command, tuple(found.values()))
