"""Records requests and their results, and checks at the end that the cluster kept its guarantees.

The ledger sends submissions, completions and reads through every node. It records each outcome as
acknowledged, refused or unknown.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import uuid
import zlib
from collections import Counter
from collections.abc import AsyncIterator

from quorate.base.values.new_task import NewTask
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.tasks.commands import Complete, Report, Submit
from tests.crash.nodes import Gone, Nodes, Object

CLIENTS = 8
WORKERS = 2
LEASES = 8
READ_TASKS = 1_000  # How many tasks one request reads.
LARGE_BYTES = (*[1_500] * 12, 4_000, 4_000, 4_000, 50_000)  # Each body draws one as its limit.
# Progress is replaced at once, which leaves packs that are dead, or mostly dead.
PROGRESS_BYTES = (0, 0, 25_000, 40_000)
_LEADS = re.compile(r" (\w+) leads term (\d+)$")


class BrokenWord(AssertionError):
    """The cluster lost, duplicated or contradicted something that it had acknowledged."""


class Ledger:
    """The requests that were sent to one cluster, and their outcomes."""

    def __init__(self, nodes: Nodes, *, seed: int, has_large_bodies: bool = False) -> None:
        self.nodes = nodes
        self.has_large_bodies = has_large_bodies
        self.random = random.Random(seed)
        self.attempted: dict[str, int] = {}  # The checksum of each task's data.
        self.acknowledged: dict[str, None] = {}
        self.refused: set[str] = set()
        self.results: dict[str, str] = {}  # The results of acknowledged completions.
        self.archived = 0  # How many tasks `check_disks` has found in the archive.
        self.hashes: dict[int, str] = {}
        self.fates: Counter[str] = Counter()
        self._progress = asyncio.Event()

    # Load.

    async def submit(self, *, name: str | None = None, delay_ms: int = 0) -> str:
        """Submit one task through *name* or any node. Return "done", "refused" or "unknown"."""
        task_id = str(uuid.UUID(int=self.random.getrandbits(128), version=4))
        payload = self._body(task_id).encode()
        task = NewTask.of(task_id, "echo", payload, "application/json", delay_ms=delay_ms)
        command = Submit((task,))
        self.attempted[task_id] = zlib.crc32(payload)
        name = name or self._any_node()
        if name is None:
            self.refused.add(task_id)  # No node was asked.
            await self._pause()
            return "refused"
        answer = await self.nodes.propose(name, command)
        if answer["fate"] == "unknown" and self.random.random() < 0.5:
            # Retry on another node. The id is the same, so the retry cannot create a second task.
            self._note(answer["fate"])
            other = self._any_node()
            if other is not None:
                again = await self.nodes.propose(other, command)
                answer = again if again["fate"] == "done" else answer
        if answer["fate"] == "done":
            self.acknowledged[task_id] = None
            await self._read_back(task_id, answer["index"])
        elif answer["fate"] == "refused":
            self.refused.add(task_id)
        self._note(answer["fate"])
        return str(answer["fate"])

    async def submit_many(self, count: int, *, name: str | None = None) -> None:
        """Submit until *count* tasks are acknowledged, several at a time."""
        until = len(self.acknowledged) + count

        async def client() -> None:
            while len(self.acknowledged) < until:
                await self.submit(name=name)

        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            for _ in range(CLIENTS):
                group.create_task(client())

    async def load(self) -> None:
        """Submit, complete and read through any node, until cancelled."""
        async with asyncio.TaskGroup() as group:
            for _ in range(CLIENTS):
                group.create_task(self._submit_on())
            for number in range(WORKERS):
                group.create_task(self._work_on(number))

    @contextlib.asynccontextmanager
    async def under_load(self) -> AsyncIterator[None]:
        """Generate load during the block. A violated guarantee aborts the load and the block."""
        async with asyncio.TaskGroup() as group:
            load = group.create_task(self.load())
            yield
            load.cancel()

    async def acknowledgements(self, count: int, *, seconds: float = 30.0) -> None:
        """Wait until *count* more tasks or completions are acknowledged."""

        def so_far() -> int:
            return self.fates["done"] + self.fates["completed"]

        until = so_far() + count
        async with asyncio.timeout(seconds):
            while so_far() < until:
                await self._progress.wait()

    async def _submit_on(self) -> None:
        while True:
            await self.submit()

    async def _work_on(self, number: int) -> None:
        worker_id = str(uuid.UUID(int=self.random.getrandbits(128), version=4))
        session = Register(worker_id, f"worker{number}", ("default",), (), (), 100, "node1")
        await self._insist(session)
        for epoch in range(1, 1_000_000):
            answer = await self._insist(Offer(worker_id, epoch, LEASES, is_standing=False))
            kind, leases = answer["reply"][0], answer["reply"][1]
            if kind != "Offered":
                raise BrokenWord(f"{worker_id} was refused its offer: {answer}")
            for lease in leases:
                await self._complete(lease)
            if not leases:
                await self._pause()

    async def _complete(self, lease: list[object]) -> None:
        task_id, token = str(lease[0]), int(str(lease[1]))
        result = f"{task_id} under {token}"
        if self.has_large_bodies:
            result = self._body(result)
            if size := self.random.choice(PROGRESS_BYTES):
                await self._insist(Report(task_id, token, self.random.randbytes(size)))
                await self._insist(Report(task_id, token, b"done"))
        answer = await self._insist(Complete(task_id, token, result.encode()))
        if answer["reply"][0] not in {"Accepted", "Settled"}:  # Version 0.1.0 uses the second name.
            raise BrokenWord(f"a completion of {task_id} under {token} was refused: {answer}")
        self.results[task_id] = result
        self._note("completed")

    def _body(self, label: str) -> str:
        """A text of random length, which repeats *label*."""
        limit = self.random.choice(LARGE_BYTES) if self.has_large_bodies else 1_500
        return label * (1 + self.random.randrange(limit) // len(label))

    async def _insist(self, command: Register | Offer | Report | Complete) -> Object:
        """Repeat an idempotent command until it is done."""
        while True:
            name = self._any_node()
            if name is not None:
                answer = await self.nodes.propose(name, command)
                if answer["fate"] == "done":
                    return answer
            await self._pause()

    async def _read_back(self, task_id: str, index: int) -> None:
        """A read through any node, started after the acknowledgement, must return the task."""
        name = self._any_node()
        if name is None or self.random.random() > 0.2:
            return
        try:
            answer = await self.nodes[name].ask("tasks", ids=[task_id])
        except Gone:
            return
        if answer["fate"] != "done":
            return
        if answer["tasks"] == [None] or answer["index"] < index:
            raise BrokenWord(f"{name} does not know {task_id}, acknowledged at {index}: {answer}")
        self._check_payload(name, task_id, answer["tasks"][0])

    def _check_payload(self, name: str, task_id: str, task: list[object]) -> None:
        # The runners of released versions report no checksum.
        if task[2:] not in ([], [self.attempted[task_id]]):
            raise BrokenWord(f"{name} has other data for {task_id} than was submitted")

    async def _pause(self) -> None:
        """Wait briefly for other requests to make progress."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.05):
                await self._progress.wait()

    def _any_node(self) -> str | None:
        running = self.nodes.running
        return self.random.choice(running).name if running else None

    def _note(self, fate: str) -> None:
        self.fates[fate] += 1
        self._progress.set()  # Wake only the coroutines that are already waiting.
        self._progress.clear()

    # Checks.

    async def settle(self) -> None:
        """Check the whole history against every node, with all nodes running and no load."""
        await self.serves_everywhere()
        statuses = await self.nodes.all_level()
        self.note_hashes(statuses)
        hashes = {status["state_hash"] for status in statuses}
        if len(hashes) != 1:
            raise BrokenWord(f"the nodes differ at index {statuses[0]['applied_index']}: {hashes}")
        for name in self.nodes.names:
            await self._hold_to_its_word(name)
        self._hold_terms()

    async def serves_everywhere(self, *, seconds: float = 20.0) -> None:
        """Wait until a write succeeds through every running node."""
        for process in self.nodes.running:

            async def succeeds(name: str = process.name) -> bool:
                return await self.submit(name=name) == "done"

            await self.nodes.until(succeeds, f"{process.name} to serve", seconds=seconds)

    def note_hashes(self, statuses: list[Object]) -> None:
        """Compare each state with all states seen at the same index, on any node."""
        for status in statuses:
            index, state_hash = status["applied_index"], status["state_hash"]
            if self.hashes.setdefault(index, state_hash) != state_hash:
                raise BrokenWord(f"{status['node_id']} has another state at index {index}")

    async def _hold_to_its_word(self, name: str) -> None:
        attempted, tasks = list(self.attempted), {}
        for first in range(0, len(attempted), READ_TASKS):
            ids = attempted[first : first + READ_TASKS]
            answer = await self.nodes[name].ask("tasks", ids=ids)
            assert answer["fate"] == "done", answer
            tasks.update(zip(ids, answer["tasks"], strict=True))
        present = {task_id for task_id, task in tasks.items() if task is not None}

        lost = self.acknowledged.keys() - present
        if lost:
            raise BrokenWord(f"{name} lost {len(lost)} acknowledged tasks, {min(lost)} among them")
        for task_id in present:
            self._check_payload(name, task_id, tasks[task_id])
        undead = self.refused & present
        if undead:
            raise BrokenWord(f"{name} has tasks that it certainly refused: {undead}")
        if answer["total"] != len(present):
            raise BrokenWord(f"{name} has {answer['total']} tasks; {len(present)} were submitted")
        completed = {task_id: task[1] for task_id, task in tasks.items() if task and task[1]}
        for task_id, result in self.results.items():
            if completed.get(task_id) != result:
                raise BrokenWord(f"{name} lost the completion of {task_id}: {tasks[task_id]}")
        if answer["completed_ever"] != len(completed):
            raise BrokenWord(
                f"{name} took {answer['completed_ever']} completions of {len(completed)} tasks"
            )

    async def check_disks(self) -> None:
        """After `settle`, kill all nodes. Each disk must hold all bodies without a peer's help."""
        assert self.nodes.packs(), "no pack was written: the test proves too little"
        if self.nodes.count_lines(r"damaged|missing"):
            raise BrokenWord("a node found damage, although no disk was damaged")
        await self.nodes.kill(*self.nodes.names)
        for name, data in self.nodes.data.items():
            machine = read_directory(data).machine
            self.archived = machine.state.of(Archive).tasks
            for task_id in self.acknowledged:
                task = machine.answer(GetTask(task_id))
                if task is None or zlib.crc32(task.payload) != self.attempted[task_id]:
                    raise BrokenWord(f"the disk of {name} lacks the data of {task_id}")

    def _hold_terms(self) -> None:
        leaders: dict[int, str] = {}
        for _, line in self.nodes.log:
            if (match := _LEADS.search(line)) is not None:
                name, term = match[1], int(match[2])
                if leaders.setdefault(term, name) != name:
                    raise BrokenWord(f"{name} and {leaders[term]} both led term {term}")

    def summary(self) -> str:
        """A readable summary of the history."""
        return (
            f"{len(self.acknowledged)} tasks acknowledged, {len(self.results)} completed, "
            f"{self.fates['unknown']} unknown, {self.fates['refused']} refused; "
            f"{len(self.hashes)} states compared, {self.archived} tasks archived"
        )
