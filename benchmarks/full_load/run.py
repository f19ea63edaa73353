"""Run a cluster at full load for an hour, and watch its memory.

    python -m benchmarks.full_load.run
    python -m benchmarks.full_load.run --minutes 5 --clients 500

Two thousand clients submit tasks without a pause. Other clients deliberately read their responses
very slowly. Finished tasks accumulate until the nodes reach their memory limit. After a third of
the run, the disk of one node is filled up for a while. Filling the disk needs root, because a
separate file system is mounted for that node. The program prints JSON to stdout. Its exit status is
0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import aiohttp
import uvloop

from benchmarks.control import Process
from benchmarks.host import free_ports, scratch_directory
from benchmarks.results import Result, Results, say
from quorate.node.local.cluster import LocalCluster, LocalSettings, wait_until

MEMORY_BYTES_MAX = 200 << 20
DISK_BYTES = 2 << 30  # The size of the disk that is filled up during the run.
SLOTS = 32
WORKERS = 2
SLOW_READERS = 100
SAMPLE_SECONDS = 10.0
AWAY_SECONDS = 60.0  # How long the disk stays full.
DRAIN_SECONDS = 600.0
SHOWN = 20  # The approximate number of samples to print.

GROWTH_MAX = 1.1
SILENCE_MAX = 5.0


class Sample(NamedTuple):
    """The values measured at one point in time."""

    minute: float
    resident_mib: dict[str, int]  # The memory of each node's process.
    accepted_per_second: float


class Run:
    """One run: the cluster, its clients, and the measurements."""

    def __init__(self, cluster: LocalCluster, clients: Process) -> None:
        self.cluster = cluster
        self.samples: list[Sample] = []
        self.answers: Counter[str] = Counter()
        self.silence_seconds = 0.0
        self._clients = clients
        self._began = time.monotonic()

    async def watch(self, seconds: float) -> None:
        """Take samples at regular intervals until *seconds* have passed."""
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            await asyncio.sleep(min(SAMPLE_SECONDS, max(0.0, until - time.monotonic())))
            await self._sample("report")

    async def stop(self) -> None:
        """Stop the clients."""
        await self._sample("stop")

    async def _sample(self, op: str) -> None:
        report = await self._clients.ask(op)
        self.answers.update(report["answers"])
        self.silence_seconds = max(self.silence_seconds, report["silence_seconds"])
        nodes = {name: self.cluster.children[name] for name in self.cluster.places}
        sample = Sample(
            round((time.monotonic() - self._began) / 60, 1),
            {name: _resident_mib(child.pid) for name, child in nodes.items() if child.is_running},
            round(report["answers"].get("201", 0) / SAMPLE_SECONDS),
        )
        self.samples.append(sample)
        say(f"  {sample.minute} min: {sample.resident_mib} MiB, {report['answers']}")

    def growth(self) -> float:
        """The mean memory use in the last quarter of the run, divided by the third quarter's mean.

        This ratio is computed for each node, and the highest one is returned.
        """
        quarter = max(1, len(self.samples) // 4)
        last, before = self.samples[-quarter:], self.samples[-2 * quarter : -quarter]
        return max(
            _mean_mib(last, name) / max(1.0, _mean_mib(before, name))
            for name in self.cluster.places
        )


async def measure(minutes: float, clients: int) -> Results:
    """Apply load for *minutes*, wait for the workers to finish, and check for lost tasks."""
    async with scratch_directory() as data:
        with _small_disk(data / "node3") as has_disk:
            return await _measure(data, minutes * 60, clients, has_disk=has_disk)


async def _measure(data: Path, seconds: float, clients: int, *, has_disk: bool) -> Results:
    http_port, raft_port = free_ports(2)
    place = LocalSettings(
        data=data,
        workers=WORKERS,
        slots=SLOTS,
        http_port=http_port,
        raft_port=raft_port,
        memory_bytes_max=MEMORY_BYTES_MAX,
        disk_limit=3 * DISK_BYTES * 4 // 5,  # The small disk is not shared by the three nodes.
    )
    async with LocalCluster(place) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        script = Path(__file__).with_name("clients.py")
        load = {"urls": cluster.urls, "clients": clients, "slow_readers": SLOW_READERS}
        process = await Process.start(script, load)
        run = Run(cluster, process)
        await run.watch(seconds / 3)
        if has_disk:
            await _fill_disk(run, data / "node3")
        await run.watch(seconds * 2 / 3)
        await run.stop()
        await process.kill()
        submitted, completed = await _counts(cluster)
    return _results(run, submitted=submitted, completed=completed, has_disk=has_disk)


def _results(run: Run, *, submitted: int, completed: int, has_disk: bool) -> Results:
    accepted = run.answers["201"]
    return {
        "memory_growth": Result(
            value=run.growth(),
            bar=GROWTH_MAX,
            details={"samples": run.samples[:: max(1, len(run.samples) // SHOWN)]},
        ),
        "tasks_lost": Result(
            value=max(accepted - submitted, submitted - completed),
            bar=0,
            details={"accepted": accepted, "submitted": submitted, "completed": completed},
        ),
        "longest_silence_s": Result(
            value=run.silence_seconds,
            bar=SILENCE_MAX,
            details={"answers": dict(run.answers), "disk_was_full": has_disk},
        ),
    }


@contextmanager
def _small_disk(directory: Path) -> Iterator[bool]:
    """Mount a small file system on a node's *directory*, and yield whether that succeeded."""
    directory.mkdir()
    options = f"size={DISK_BYTES},mode=700"
    mount = ("/usr/bin/mount", "-t", "tmpfs", "-o", options, "tmpfs", directory)
    is_mounted = subprocess.run(mount, check=False).returncode == 0
    try:
        yield is_mounted
    finally:
        if is_mounted:
            subprocess.run(("/usr/bin/umount", directory), check=True)


async def _fill_disk(run: Run, disk: Path) -> None:
    """Fill the disk of a node until the node stops; then free the space and restart the node."""
    node = run.cluster.children[disk.name]
    filler = disk / "filler"
    say(f"  filling the disk of {disk.name}")
    with filler.open("wb", buffering=0) as file:
        while node.is_running:
            try:
                file.write(bytes(1 << 20))
            except OSError:
                await run.watch(1)
    await run.watch(AWAY_SECONDS)
    filler.unlink()
    await run.cluster.start_node(disk.name)
    say(f"  the disk of {disk.name} has room again")


async def _counts(cluster: LocalCluster) -> tuple[int, int]:
    """Wait for the workers to finish, and return the numbers of submitted and completed tasks."""
    counts = (0, 0)

    async def are_finished() -> bool:
        nonlocal counts
        async with aiohttp.ClientSession() as http, http.get(f"{cluster.urls[0]}/metrics") as page:
            text = await page.text()
        found = dict(re.findall(r"^quorate_tasks_(\w+)_total (\S+)$", text, re.MULTILINE))
        counts = int(float(found["submitted"])), int(float(found["completed"]))
        return counts[0] == counts[1] > 0

    try:
        await wait_until(are_finished, what="the workers to finish", timeout_seconds=DRAIN_SECONDS)
    except TimeoutError as error:
        say(f"  {error}")
    return counts


def _resident_mib(pid: int) -> int:
    found = re.search(r"^VmRSS:\s+(\d+)", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return int(found[1]) // 1024 if found else 0


def _mean_mib(samples: list[Sample], node: str) -> float:
    return mean([each.resident_mib.get(node, 0) for each in samples])


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=60, help="default: %(default)s")
    parser.add_argument("--clients", type=int, default=2_000, help="default: %(default)s")
    options = parser.parse_args()
    results = uvloop.run(measure(options.minutes, options.clients))
    shown = {key: result.report() for key, result in results.items()}
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
