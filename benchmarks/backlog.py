"""Measure a cluster whose backlog is larger than its memory.

    python -m benchmarks.backlog --node-mib 1024
    python -m benchmarks.backlog --gigabytes 0.1

Three nodes get waiting tasks of 100 KB. They are killed and restarted, a fourth node joins under
load, and a backup is restored to one node. Then all tasks are run, and their data is verified. The
run needs five times the backlog in free disk space, and Linux. It prints JSON, and its exit status
is 0 if all targets are met.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import re
import resource
import shutil
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from random import Random
from uuid import UUID

import uvloop

from benchmarks.host import children_of, free_ports, scratch_directory
from benchmarks.results import Result, Results, say
from quorate.base.errors import ChangeRefused, OutcomeUnknown
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.runtime.child_process import Child

TASK_BYTES = 100_000
NODES = ("node1", "node2", "node3")
NEW, RESTORED = "node4", "restored"
CALLERS = 16
WORKERS, SLOTS = 2, 16
LOAD_PER_SECOND = 20  # Submissions while the new node catches up.
SAMPLED = 200  # How many tasks are verified on the new node and on the restored one.
PATIENCE_SECONDS = 120.0
PHASE_SECONDS = 3_600.0  # A phase that takes longer is considered hung.
MIB = 1 << 20


class Processes:
    """The nodes and the commands, and the most memory that each has used."""

    def __init__(self, data: Path, *, backlog_bytes: int, node_mib: int | None) -> None:
        names = (*NODES, NEW, RESTORED)
        ports = iter(free_ports(2 * len(names)))
        self.http = {name: f"127.0.0.1:{next(ports)}" for name in names}
        self.raft = {name: f"127.0.0.1:{next(ports)}" for name in names}
        self.data = data
        self.children: dict[str, Child] = {}
        self.peak_mib: Counter[str] = Counter()
        self._disk_bytes_max = 4 * backlog_bytes + (4 << 30)
        self._node_mib = node_mib
        self.variables: dict[str, str] = {}  # For the environment of the next processes.

    def client(self, *names: str) -> Client:
        urls = [f"http://{self.http[name]}" for name in names]
        return Client(urls, patience_seconds=PATIENCE_SECONDS)

    async def start_node(self, name: str, members: Sequence[str], *options: str) -> None:
        cluster = ",".join(f"{each}={self.raft[each]}" for each in members)
        flags = [f"--cluster={cluster}", f"--http={self.http[name]}", f"--data={self.data / name}"]
        flags.append(f"--disk-bytes-max={self._disk_bytes_max}")
        if self._node_mib:
            flags.append(f"--memory-bytes-max={self._node_mib * MIB // 3}")
        await self.start(name, "node", f"--id={name}", *flags, *options)

    async def run(self, command: str, *arguments: str) -> None:
        await self.start(command, command, *arguments)
        if await self.children[command].wait():
            raise self._failure(command)
        del self.children[command]

    async def kill(self, *names: str) -> None:
        await asyncio.gather(*[self.children.pop(name).kill() for name in names])

    async def discard(self, name: str) -> None:
        await self.kill(name)
        await asyncio.to_thread(shutil.rmtree, self.data / name)

    async def watch(self) -> None:
        """Sample the memory for ever. Fail if a node ends, for example for lack of memory."""
        while True:
            for name, child in self.children.items():
                if name in self.http and not child.is_running:
                    raise self._failure(name)
                with contextlib.suppress(OSError):  # A process may end at any time.
                    self.peak_mib[name] = max(self.peak_mib[name], memory_mib(child.pid))
            await asyncio.sleep(0.5)

    async def start(self, name: str, *arguments: str) -> None:
        child = self.children[name] = await Child.start(
            name,
            arguments,
            log=self.data / f"{name}.log",
            on_line=lambda *_: None,
            on_exit=lambda *_: None,
            variables=self.variables,
        )
        if self._node_mib:
            limit = self._node_mib * MIB
            resource.prlimit(child.pid, resource.RLIMIT_DATA, (limit, limit))

    def _failure(self, name: str) -> RuntimeError:
        return RuntimeError(f"{name} failed:\n{(self.data / f'{name}.log').read_text()[-3_000:]}")


class Run:
    """The phases of the benchmark. Tasks are numbered, and their data follows from the number."""

    def __init__(self, processes: Processes, count: int) -> None:
        self.results: Results = {}
        self._processes = processes
        self._count = count
        self._wrong = 0

    async def fill(self) -> None:
        for name in NODES:
            await self._processes.start_node(name, NODES)
        numbers = iter(range(self._count))

        async def submit(client: Client) -> None:
            for number in numbers:
                await self._submit(client, number)

        async with self._processes.client(*NODES) as client:
            await self._submit(client, next(numbers))
            async with self._timed("fill_s"), asyncio.TaskGroup() as group:
                for _ in range(CALLERS):
                    group.create_task(submit(client))
        await self.measure_disks("disk_full_mib")

    async def restart(self) -> None:
        """Kill all nodes, and measure until each returns the oldest and the newest task."""
        await self._processes.kill(*NODES)
        async with self._timed("restart_s"):
            for name in NODES:
                await self._processes.start_node(name, NODES)
            await asyncio.gather(*[self._verify(name, (0, self._count - 1)) for name in NODES])

    async def add_node(self) -> None:
        await self._add_under_load(NEW, NODES)
        async with self._processes.client(*NODES) as client:
            await client.call("remove_member", {"id": NEW})
        await self._processes.discard(NEW)

    async def _add_under_load(self, new: str, members: Sequence[str]) -> None:
        processes = self._processes
        async with processes.client(*members) as client, asyncio.TaskGroup() as group:
            await processes.start_node(new, (*members, new))
            joining = group.create_task(self._join(client, new))
            longest = 0.0
            while not joining.done():
                began = time.monotonic()
                await self._submit(client, self._count)
                self._count += 1
                longest = max(longest, time.monotonic() - began)
                await asyncio.sleep(began + 1 / LOAD_PER_SECOND - time.monotonic())
            self._note("longest_submit_during_catch_up_s", Result(value=longest))
            await self.measure_disks("disk_of_new_node_mib", (new,))
            await self._verify(new, self._sample())

    async def restore(self) -> None:
        processes = self._processes
        file = processes.data / "all.backup"
        async with self._timed("backup_s"):
            await processes.run("backup", str(file), f"--url=http://{processes.http[NODES[0]]}")
        async with self._timed("restore_s"):
            data = f"--data={processes.data / RESTORED}"
            await processes.run("restore", str(file), data, "--no-maintenance")
            await processes.start_node(RESTORED, (RESTORED,))
            await self._verify(RESTORED, (self._count - 1,))
        await self._verify(RESTORED, self._sample())
        await processes.discard(RESTORED)
        await asyncio.to_thread(file.unlink)

    async def drain(self) -> None:
        missing = set(range(self._count))
        async with self._timed("drain_s"), asyncio.TaskGroup() as group:
            for _ in range(WORKERS):
                group.create_task(self._work(missing))
        self._note("tasks_lost", Result(value=len(missing), bar=0, details={"of": self._count}))
        self._note("bodies_wrong", Result(value=self._wrong, bar=0))

    async def measure_disks(self, key: str, names: Sequence[str] = NODES) -> None:
        sizes = {}
        for name in names:
            async with self._processes.client(name) as client:
                sizes[name] = (await client.cluster())["disk_bytes"] // MIB
        self._note(key, Result(value=max(sizes.values()), details=sizes))

    async def _join(self, client: Client, new: str) -> None:
        member = {"id": new, "raft": self._processes.raft[new]}
        async with self._timed("catch_up_s"):
            while True:
                try:
                    await client.call("add_member", member, wait=PATIENCE_SECONDS)
                    break
                except (ChangeRefused, OutcomeUnknown, RequestRefused) as error:
                    say(f"  adding {new} again after: {error}")
                    await asyncio.sleep(1)
            await self._verify(new, (self._count - 1,))

    async def _work(self, missing: set[int]) -> None:
        async with self._processes.client(*NODES) as client:
            worker = (await client.register(slots=SLOTS))["worker_id"]
            leased_at = time.monotonic()
            while missing and time.monotonic() - leased_at < PATIENCE_SECONDS:
                leases = await client.lease(worker, slots=SLOTS, wait=1)
                for lease in leases:
                    number = UUID(lease["id"]).int
                    self._wrong += lease["data"] != _data(number)
                    missing.discard(number)
                    leased_at = time.monotonic()
                await asyncio.gather(
                    *[client.complete(each["id"], each["lease_token"], None) for each in leases]
                )
                await client.heartbeat(worker, [])
            await client.leave(worker)

    async def _submit(self, client: Client, number: int) -> None:
        await client.submit("large", _data(number), id=_id(number), retention=1)

    async def _verify(self, name: str, numbers: Iterable[int]) -> None:
        async with self._processes.client(name) as client:
            for number in numbers:
                task = await client.task(_id(number))
                self._wrong += task["data"] != _data(number)

    def _sample(self) -> range:
        return range(0, self._count, max(1, self._count // SAMPLED))

    @contextlib.asynccontextmanager
    async def _timed(self, key: str) -> AsyncIterator[None]:
        began = time.monotonic()
        async with asyncio.timeout(PHASE_SECONDS):
            yield
        self._note(key, Result(value=time.monotonic() - began))

    def _note(self, key: str, result: Result) -> None:
        self.results[key] = result
        say(f"{key}: {json.dumps(result.report())}; peak MiB: {dict(self._processes.peak_mib)}")


async def measure(gigabytes: float, *, node_mib: int | None, idle_seconds: float) -> Results:
    """Run all phases."""
    count = max(1, round(gigabytes * 1e9 / TASK_BYTES))
    async with scratch_directory() as data:
        processes = Processes(data, backlog_bytes=count * TASK_BYTES, node_mib=node_mib)
        run = Run(processes, count)

        async def rest() -> None:
            await asyncio.sleep(idle_seconds)
            await run.measure_disks("disk_drained_mib")

        phases = run.fill, run.restart, run.add_node, run.restore, run.drain, rest
        return await run_phases(processes, run, phases, node_mib)


async def run_phases(
    processes: Processes,
    run: Run,
    phases: Iterable[Callable[[], Awaitable[None]]],
    node_mib: int | None,
) -> Results:
    """Run *phases* while the memory is watched, and end all processes."""
    try:
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(processes.watch())
            for phase in phases:
                await phase()
            watching.cancel()
    finally:
        await processes.kill(*processes.children)
    peaks = dict(processes.peak_mib)
    peak = Result(value=max(peaks.values()), bar=node_mib, details=peaks)
    return run.results | {"peak_memory_mib": peak}


def _id(number: int) -> str:
    return str(UUID(int=number))


def _data(number: int) -> str:
    return Random(number).randbytes(TASK_BYTES // 2).hex()


def memory_mib(pid: int) -> int:
    """The peak of a process, or its current use with its snapshot writers if that is more."""
    now = kib_of(pid, "status", "VmRSS")
    now += sum(kib_of(child, "smaps_rollup", "Private_Dirty") for child in children_of(pid))
    return max(now, kib_of(pid, "status", "VmHWM")) // 1024


def kib_of(pid: int, file: str, field: str) -> int:
    found = re.search(rf"^{field}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)
    return int(found[1]) if found else 0


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--gigabytes", type=float, default=5, help="default: %(default)s")
    parser.add_argument("--node-mib", type=int, help="limit each process's memory (RLIMIT_DATA)")
    parser.add_argument(
        "--idle-seconds", type=float, default=60, help="the pause after the drain (default: 60)"
    )
    return printed(uvloop.run(measure(**vars(parser.parse_args()))))


def printed(results: Results) -> int:
    """Print *results* as JSON, and return the exit status."""
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result.get("met", True) for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
