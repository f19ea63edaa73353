"""`Lab` runs a test cluster, sends it client traffic, and injects temporary faults.

Experiments reach the cluster only through `Lab`, so the same code runs on local processes and in
Docker. Every fault is undone when its context ends, also after an error. Builds on `cluster.py` and
`faults.py`.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, ClassVar

from quorate.base.errors import QuorateError
from quorate.chaos.checkers.accounting import FINAL, account
from quorate.chaos.checkers.evidence import Evidence, Workflows
from quorate.chaos.checkers.serving import IN_A_ROW, PROBE
from quorate.chaos.lab import sagas
from quorate.chaos.lab.faults import FaultInjector
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.worker_runs import worker_runs
from quorate.node.local.cluster import wait_until
from quorate.protocol.wire.ids import new_id

START_SECONDS = 60.0  # How long a started node may take to answer.
DRAIN_SECONDS = 60.0
EVENTS_SECONDS = 20.0
SERVE_SECONDS = 20.0  # How long a node may refuse writes after the last fault was undone.
DEPOSED_SECONDS = 2.0  # Time limit for an isolated leader to step down. It should need 1 s.
POLL_SECONDS = 0.1
JOIN_SECONDS = 60.0
READS_AT_ONCE = 50  # How many tasks are read at once to get their final status.
# Half of a client's requests are submissions, 45 % are reads, and the rest are cancellations.
_SUBMIT_BELOW, _READ_BELOW = 0.5, 0.95
_RECENT_TASKS = 20  # A client reads and cancels only this many of its newest tasks.
# Names of the lab's internal clients. The checkers do not see their requests.
_DRAIN, _MARKER = "drain", "marker"


@dataclass
class Lab(FaultInjector):
    """The API that experiments use to send traffic, inject faults and observe the cluster."""

    final: dict[str, str | None] | None = None  # Status of each task; None before it is read.
    # Ids of the marker tasks that `_wait_for_events` submits. The checkers do not see them.
    markers: set[str] = field(default_factory=set)
    is_drained: bool = False  # See `Evidence`.
    has_all_events: bool = False
    workflows: Workflows = field(default_factory=Workflows)
    start_seconds: ClassVar[float] = START_SECONDS

    @asynccontextmanager
    async def traffic(
        self, *, clients: int = 4, pause: float = 0.03, nodes: Sequence[str] = (), **task: Any
    ) -> AsyncIterator[None]:
        """Run clients that submit, read and sometimes cancel tasks. Each client uses one node."""
        among = nodes or self.target.nodes
        running = []
        for number in range(clients):
            process, node = Process(f"client{number}"), among[number % len(among)]
            running.append(asyncio.create_task(self._run_client(process, node, pause, task)))
        try:
            yield
        finally:
            for client in running:
                client.cancel()
            await asyncio.gather(*running, return_exceptions=True)

    async def submit(self, process: Process, node: str, **task: Any) -> Row:
        """Submit one task, of the built-in type `noop` unless *task* says otherwise."""
        return await self.client.ask(process, "submit", submission(**task), node=node)

    async def add_workers(self, count: int) -> list[str]:
        """Start *count* more workers, wait until they have joined, and return their names."""
        names = await self.target.add_workers(count)
        await asyncio.gather(*map(self._wait_joined, names))
        return names

    async def _wait_joined(self, name: str) -> None:
        async def session() -> str | None:
            return self.target.session_of(name)

        what = f"{name} to join"
        joined = await wait_until(session, what=what, timeout_seconds=JOIN_SECONDS)
        async with asyncio.timeout(JOIN_SECONDS):
            await self.seen(lambda event: event.worker_id == joined)
        self.say(f"{name} has joined")

    async def _run_client(
        self, process: Process, node: str, pause: float, task: Mapping[str, Any]
    ) -> None:
        task_ids: list[str] = []
        while True:
            chance = self.random.random()
            if not task_ids or chance < _SUBMIT_BELOW:
                row = await self.submit(process, node, **task)
                if row.type is not Type.FAIL:
                    task_ids.append(row.args["id"])
            else:
                f = "task" if chance < _READ_BELOW else "cancel"
                args = {"id": self.random.choice(task_ids[-_RECENT_TASKS:])}
                await self.client.ask(process, f, args, node=node)
            await asyncio.sleep(pause)

    async def expect_deposed(self, leader: str, since: float) -> None:
        """Wait until *leader* steps down, and record whether it did so in time.

        *since* is the time at which the leader was isolated.
        """
        await self.observer.until(
            f"{leader} steps down",
            lambda views: (view := views[leader]) is not None and view.role != "leader",
        )
        took, limit = self.now() - since, DEPOSED_SECONDS * self.setting.pace
        self.expect(
            f"{leader} steps down within {limit:g} s", f"{took:.2f} s", is_met=took <= limit
        )

    async def settle(self) -> None:
        """Wait until every node serves and all tasks have ended, then read all remaining events.

        If the nodes do not serve again, this still tries to read the status of each task, so that
        the checkers can find lost tasks.

        Raises:
            TimeoutError: the cluster did not recover in time; the message says what is missing.
        """
        self.healed = max(self.healed, self.now())
        try:
            await self._wait_serving()
        except (TimeoutError, QuorateError):
            with suppress(TimeoutError, QuorateError):
                await self._drain()
            raise
        await self._drain()
        self.is_drained = True
        if self.setting.has_sagas:
            self.workflows = await sagas.collect(self)
        await self._wait_for_events()
        self.has_all_events = True

    async def _wait_serving(self) -> None:
        await self.observer.until(
            "every node answers",
            lambda views: None not in views.values(),
            timeout_seconds=self.start_seconds,
        )
        nodes = self.target.nodes
        served = await asyncio.gather(*map(self._probe, nodes))
        silent = [node for node, serves in zip(nodes, served, strict=True) if not serves]
        if silent:
            limit = f"within {SERVE_SECONDS:g} s after the last fault"
            raise TimeoutError(f"{', '.join(silent)} did not serve again {limit}")
        self.say("every node serves again")

    async def _probe(self, node: str) -> bool:
        """Write through *node* until ten writes in a row succeed, and return whether they did.

        Give up after `SERVE_SECONDS` without a success, or after three times as long in all.
        """
        patience = SERVE_SECONDS * self.setting.pace
        until = self.now() + 3 * patience
        process = Process(f"{PROBE}-{node}")
        in_a_row, served_at = 0, self.now()
        while in_a_row < IN_A_ROW and self.now() < min(until, served_at + patience):
            row = await self.submit(process, node)
            if row.type is Type.OK:
                in_a_row, served_at = in_a_row + 1, self.now()
            else:
                in_a_row = 0
                await asyncio.sleep(POLL_SECONDS)
        return in_a_row == IN_A_ROW

    async def _drain(self) -> None:
        """Wait until every task that may exist has ended, and record its final status."""
        rows = self.recorder.history()
        # Also look up the tasks of failed submissions, to check that they do not exist.
        unfinished = {row.task_id for row in rows if row.f == "submit" and row.task_id is not None}
        self.final = final = {}  # Filled in place, so that a partial result survives an error.
        until = self.now() + DRAIN_SECONDS
        process, nodes = Process(_DRAIN), itertools.cycle(self.target.nodes)

        async def read_status(task_id: str, node: str) -> None:
            row = await self.client.ask(process, "task", {"id": task_id}, node=node)
            if row.type is Type.OK:
                status = final[task_id] = row.value["status"]
                if status is None or status in FINAL:
                    unfinished.discard(task_id)

        while unfinished and self.now() < until:
            # Ask a different node in each round, because some nodes may be down.
            ids, node = sorted(unfinished), next(nodes)
            for start in range(0, len(ids), READS_AT_ONCE):
                batch = ids[start : start + READS_AT_ONCE]
                if self.now() < until:
                    await asyncio.gather(*(read_status(task_id, node) for task_id in batch))
            if unfinished:
                await asyncio.sleep(POLL_SECONDS)
        self.say(account(self.evidence()).describe())

    async def _wait_for_events(self) -> None:
        """Make sure that all events so far were read: submit a marker task and await its event."""
        process, marker = Process(_MARKER), ""
        try:
            async with asyncio.timeout(EVENTS_SECONDS):
                while not marker:
                    row = await self.submit(process, self.target.nodes[0])
                    self.markers.add(row.args["id"])
                    marker = row.args["id"] if row.type is Type.OK else ""
                await self.seen(lambda event: event.task_id == marker)
        except TimeoutError as error:
            why = str(error) or f"none arrived within {EVENTS_SECONDS:g} s"
            raise TimeoutError(f"the newest events could not be read: {why}") from None

    def evidence(self) -> Evidence:
        """Return everything that this run recorded."""
        rows = [row for row in self.recorder.history() if row.client not in (_DRAIN, _MARKER)]
        arrivals = [
            (at, event)
            for at, event in zip(self.event_times, self.events, strict=True)
            if event.task_id not in self.markers
        ]
        return Evidence(
            rows=rows,
            events=[event for _at, event in arrivals],
            observations=self.observer.observations,
            faults=self.faults,
            begun_anew=self.begun_anew,
            restores=self.restores,
            final=self.final,
            is_drained=self.is_drained,
            has_all_events=self.has_all_events,
            healed=self.healed,
            nodes=self.target.nodes,
            workers=self.target.workers,
            worker_runs=worker_runs(arrivals, self.sessions),
            workflows=self.workflows,
            successes_min=50,
        )


def submission(**task: Any) -> dict[str, Any]:
    """Return the arguments of a submission, of type `noop` unless *task* says otherwise."""
    defaults = {"id": new_id(), "type": "noop", "data": None, "queue": "default", "priority": 4}
    return defaults | task
