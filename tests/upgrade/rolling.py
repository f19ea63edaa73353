"""Restart the nodes of a cluster one at a time with another version of Quorate, under load.

This file only records what happens. The checkers and the tests judge it.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.targets.local import LocalTarget
from quorate.node.local.cluster import LocalSettings
from quorate.runtime.child_process import QUORATE, Child
from tests.upgrade import load_client, released

BACK_SECONDS = 60.0
WORKERS = ("worker1", "worker2")

Program = tuple[str, ...]


class Stopped(Exception):
    """A node ended unexpectedly. The message contains its last output."""


class Phase(NamedTuple):
    """One rolling restart, or the time between two."""

    name: str
    began: float
    ended: float


@dataclass
class Rolling:
    """A cluster during a rolling upgrade, with clients of the released and the current version."""

    lab: Lab
    target: LocalTarget
    former: Program
    rows: list[Row] = field(default_factory=list)  # The calls of all clients, with their results.
    phases: list[Phase] = field(default_factory=list)
    complaints: list[str] = field(default_factory=list)  # All other output of the clients.
    settled_tasks: int = 20  # This many more are acknowledged before the next node is replaced.
    _offset: float = 0.0  # The lab's time minus the host's monotonic time.

    @asynccontextmanager
    async def clients(self, root: Path) -> AsyncIterator[None]:
        """While the context is open, one client of each program submits and reads."""
        self._offset = self.lab.now() - time.monotonic()
        urls = ",".join(self.target.urls.values())
        programs = {
            "client-former": released.program(root, load_client.__name__),
            "client-today": (load_client.__name__,),
        }
        logs = self.target.cluster.settings.data / "logs"
        running = [
            await Child.start(
                name,
                [urls],
                log=logs / f"{name}.log",
                on_line=self._take,
                on_exit=lambda _name, _status: None,
                program=program,
            )
            for name, program in programs.items()
        ]
        try:
            yield
        finally:
            await asyncio.gather(*(child.stop(timeout_seconds=BACK_SECONDS) for child in running))
            self.lab.recorder.rows += self.rows

    async def phase(self, name: str, program: Program) -> None:
        """Restart every node with *program*, the leader last; clients work after each restart."""
        began = self.lab.now()
        leader = await self.lab.observer.leader()
        others = [node for node in self.target.nodes if node != leader]
        for node in (*others, leader):
            await self.replace(node, program)
            await self.work()
        self.phases.append(Phase(name, began, self.lab.now()))

    async def replace(self, node: str, program: Program) -> None:
        """Restart *node* with *program*, and wait until it has caught up.

        Raises:
            Stopped: it ended instead.
        """
        self.target.cluster.programs[node] = program
        await self.lab.restart(node, until=lambda: self._back(node))

    async def revive(self, node: str, program: Program) -> None:
        """Start *node*, which has ended, with *program*; wait until it has caught up."""
        self.target.cluster.programs[node] = program
        await self.target.revive(node)
        await self._back(node)

    async def work(self) -> None:
        """Wait until `settled_tasks` more tasks of the clients are acknowledged.

        Raises:
            Stopped: a node ended meanwhile.
        """
        wanted = self._acknowledged + self.settled_tasks
        async with asyncio.timeout(BACK_SECONDS):
            while self._acknowledged < wanted:
                await self.lab.observer.next_poll()
                self._refuse_the_ended()

    def longest_waits(self) -> Sequence[tuple[str, float]]:
        """The name of each phase, and the longest time in seconds that a client waited in it."""
        return [(phase.name, max(self._waits(phase), default=0.0)) for phase in self.phases]

    def _waits(self, phase: Phase) -> Iterator[float]:
        for row in self.rows:
            if row.invoked < phase.ended and row.returned > phase.began:
                yield row.returned - row.invoked

    @property
    def unanswered(self) -> Sequence[Row]:
        """Calls to which no node responded in time."""
        return [row for row in self.rows if row.type is not Type.OK]

    @property
    def _acknowledged(self) -> int:
        return sum(row.f == "submit" and row.type is Type.OK for row in self.rows)

    async def _back(self, node: str) -> None:
        """Wait until *node* has applied everything that was committed when it started."""
        sights = [sight for sight in self.lab.observer.newest.values() if sight is not None]
        index = max(sight.commit_index for sight in sights)
        await self.lab.observer.until(
            f"{node} is back",
            lambda views: (
                self.target.has_ended(node)
                or ((sight := views[node]) is not None and sight.applied_index >= index)
            ),
            timeout_seconds=BACK_SECONDS,
        )
        self._refuse_the_ended()

    def _refuse_the_ended(self) -> None:
        for node in filter(self.target.has_ended, self.target.nodes):
            last_words = self.target.logs()[node].splitlines()[-1]
            raise Stopped(f"{node} ended by itself; its last words: {last_words}")

    def _take(self, name: str, line: str) -> None:
        if not line.startswith("{"):
            self.complaints.append(f"{name}: {line}")
            return
        told = json.loads(line)
        is_read = told["f"] == "task"
        unsure = Type.FAIL if is_read else Type.INFO
        self.rows.append(
            Row(
                process=name,
                f=told["f"],
                args={"id": told["id"]},
                request_id="",
                invoked=told["invoked"] + self._offset,
                returned=told["returned"] + self._offset,
                type=unsure if told["error"] else Type.OK,
                value=told["error"] or {"id": told["id"]},
            )
        )


@asynccontextmanager
async def rolling(
    data: Path, root: Path, *, http_port: int, raft_port: int
) -> AsyncIterator[Rolling]:
    """Start three nodes and a worker from the code at *root*, plus a worker from this checkout."""
    settings = LocalSettings(
        data=data, workers=len(WORKERS), http_port=http_port, raft_port=raft_port
    )
    target, former = LocalTarget(settings), released.program(root)
    target.cluster.programs = dict.fromkeys((*target.nodes, WORKERS[0]), former)
    lab = Lab(target)
    async with lab:
        yield Rolling(lab, target, former)


TODAY: Program = QUORATE
