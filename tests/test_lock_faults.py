"""Processes take one lock through kills and freezes of holders and of the leader.

In its block, a holder reads a counter from the test and writes it back, increased by one. The test
checks the tokens as a database would. Its judge uses only the order of the holders' reports, and
never the cluster's state or a clock.
"""

import asyncio
import itertools
import json
import math
import random
import signal
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorate import Client
from tests.waiting import wait_until

pytestmark = [pytest.mark.faults, pytest.mark.timeout(1_800)]

TTL = 2
ROOT = Path(__file__).parents[1]


@dataclass
class Hold:
    """What a process has reported of one block."""

    process: asyncio.subprocess.Process
    token: int
    is_overtaken: bool = False  # A higher token had been used before its write returned.
    was_written: bool | None = None
    says_lost: bool | None = None
    has_raised: bool | None = None  # None until it leaves the block.


class Database:
    """A counter that rejects the writes of tokens below the highest that it has seen."""

    def __init__(self):
        self.count = self.highest = 0

    def read(self, token):
        self.highest = max(self.highest, token)
        return self.count

    def write(self, token, count):
        if token >= self.highest:
            self.count = count
        return token >= self.highest


class Run:
    """Serves the holders. While one is between its read and its write, a fault may strike."""

    def __init__(self, cluster, client, holds_per_fault):
        self.cluster, self.client = cluster, client
        self.database, self.holds, self.struck = Database(), [], Counter()
        self.processes, self.group = [], asyncio.TaskGroup()
        self.holds_per_fault = self.next_fault_at = holds_per_fault
        self.lasting, self.for_next_holder = 0, None
        self.faults = itertools.cycle(
            [
                self.freeze_holder, self.kill_leader, self.kill_holder, self.freeze_leader,
                self.hold_long, self.freeze_majority, self.freeze_waiter,
            ]
        )  # fmt: skip

    async def start_holder(self):
        kind = "async" if len(self.processes) % 2 else "blocking"
        process = await asyncio.create_subprocess_exec(
            *(
                sys.executable,
                "-m",
                "tests.lock_holder",
                ",".join(self.cluster.urls),
                str(TTL),
                kind,
            ),
            cwd=ROOT,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
        )
        self.processes.append(process)
        self.group.create_task(self.serve(process))

    async def serve(self, process):
        async for line in process.stdout:
            response = None
            match json.loads(line):
                case "read", token:
                    self.holds.append(hold := Hold(process, token))
                    response = self.database.read(token)
                    await self.strike(hold)
                case "write", token, count:
                    assert token == hold.token, "the token has changed"
                    hold.is_overtaken = any(each.token > token for each in self.holds)
                    hold.was_written = self.database.write(token, count)
                case "asked", token, says_lost:
                    hold.says_lost = says_lost
                    assert token == hold.token, "the token has changed"
                case "left", has_raised:
                    hold.has_raised = has_raised
            if process.returncode is None:
                process.stdin.write(f"{json.dumps(response)}\n".encode())
        assert await process.wait() == -signal.SIGKILL

    async def strike(self, hold):
        fault, self.for_next_holder = self.for_next_holder, None
        if not fault and not self.lasting and len(self.holds) >= self.next_fault_at:
            fault = next(self.faults)
            self.struck[fault.__name__] += 1
        if fault:
            self.lasting += 1
            await fault(hold)
            self.lasting -= 1
            self.next_fault_at = max(self.next_fault_at, len(self.holds) + self.holds_per_fault)

    async def overtaken(self, hold):
        await wait_until(lambda: self.database.highest > hold.token, "the next holder")

    async def leader(self, names):
        async def known():
            views = [await self.cluster.view(each) for each in names]
            return next(
                (each["leader"] for each in views if each and each["leader"] in names), None
            )

        return await wait_until(known)

    async def renewed(self, times):
        """Wait until the lock's key has changed so often."""
        keys, version = self.client.bucket("locks"), None
        for _ in range(times + 1):
            (entry,) = await keys.changes({"export": version}, wait=60)
            version = entry.version

    async def freeze_holder(self, hold):
        """It wakes while the next holder is in its block, and could free or steal that lock."""

        async def stay(_successor):
            await wait_until(lambda: hold.has_raised is not None, "the thawed holder to leave")
            await self.renewed(2)

        self.for_next_holder = stay
        hold.process.send_signal(signal.SIGSTOP)
        await self.overtaken(hold)
        hold.process.send_signal(signal.SIGCONT)

    async def freeze_waiter(self, hold):
        """It wakes with responses that are older than the ttl."""
        alive = [each for each in self.processes if each.returncode is None]
        waiter = random.choice([each for each in alive if each is not hold.process])
        waiter.send_signal(signal.SIGSTOP)
        await self.renewed(4)
        waiter.send_signal(signal.SIGCONT)

    async def kill_holder(self, hold):
        hold.process.kill()
        await hold.process.wait()
        await self.start_holder()

    async def hold_long(self, _hold):
        await self.renewed(5)

    async def kill_leader(self, _hold):
        leader = await self.leader(self.cluster.places)
        await self.cluster.kill(leader)
        await self.leader(self.cluster.places.keys() - {leader})
        await self.cluster.start_node(leader)
        await wait_until(lambda: self.cluster.view(leader))

    async def freeze_leader(self, _hold):
        leader = await self.leader(self.cluster.places)
        self.cluster.freeze(leader)
        await self.leader(self.cluster.places.keys() - {leader})
        self.cluster.thaw(leader)

    async def freeze_majority(self, hold):
        leader = await self.leader(self.cluster.places)
        frozen = leader, min(self.cluster.places.keys() - {leader})
        for each in frozen:
            self.cluster.freeze(each)
        hold.process.stdin.write(b'"wait for the loss"\n')
        assert json.loads(await hold.process.stdout.readline()) == ["lost", True]
        for each in frozen:
            self.cluster.thaw(each)


def judge(holds, count):
    tokens = [each.token for each in holds]
    assert len(set(tokens)) == len(tokens), "two holders had one token"
    # A holder that freezes before its first report may come late, but must then know of its loss.
    kept = [each.token for each in holds if each.has_raised is False]
    assert kept == sorted(kept), "a token has fallen"
    assert count == sum(bool(each.was_written) for each in holds), "a stale write was accepted"
    survivors = [each for each in holds if each.has_raised is not None]
    assert [each for each in survivors if each.is_overtaken and not each.says_lost] == []
    assert [each for each in survivors if each.says_lost and not each.has_raised] == []
    assert any(each.is_overtaken for each in survivors), "the faults have had no effect"


@pytest.mark.parametrize(
    ("processes", "holds", "holds_per_fault"),
    [(4, 80, 10), pytest.param(20, 2_000, 70, marks=pytest.mark.search)],
)
async def test_tokens_rise_and_each_overtaken_holder_learns_of_its_loss(
    start_cluster, processes, holds, holds_per_fault
):
    cluster = await start_cluster(nodes=3, workers=0)
    async with Client(cluster.urls) as client:
        run = Run(cluster, client, holds_per_fault)
        async with run.group:
            try:
                for _ in range(processes):
                    await run.start_holder()
                await wait_until(
                    lambda: len(run.holds) >= holds and len(run.struck) == 7 and not run.lasting,
                    timeout_seconds=1_500,
                )
            finally:
                run.next_fault_at = math.inf
                for process in run.processes:
                    if process.returncode is None:
                        process.kill()
                for node in filter(cluster.is_running, cluster.places):
                    cluster.thaw(node)

    print(  # noqa: T201 - For `pytest -s`.
        f"{len(run.holds)} holds by {len({each.process for each in run.holds})} processes,",
        f"{sum(each.is_overtaken for each in run.holds)} overtaken,",
        f"{sum(each.was_written is False for each in run.holds)} stale writes rejected,",
        f"{sum(bool(each.has_raised) for each in run.holds)} raised LockLost; {dict(run.struck)}",
    )
    judge(run.holds, run.database.count)
