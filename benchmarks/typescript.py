"""Compare what a task costs with the TypeScript package and with Python, in turns.

    python benchmarks/typescript.py

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from benchmarks.host import cpu_seconds_of, free_ports, scratch_directory
from benchmarks.program import Measurement, main
from benchmarks.results import Result, Results, rounded
from benchmarks.typescript_parts import handlers
from quorate import Client
from quorate.node.local.cluster import LocalCluster, LocalSettings

ROOT = Path(__file__).resolve().parents[1]
PATH = os.pathsep.join([str(Path(sys.prefix, "programs")), os.environ["PATH"]])
CALLERS, SLOTS, READERS = 32, 64, 1_000
RATIOS = ("submit_process", "submit_node", "work_process", "work_node")


@dataclass(frozen=True)
class Effort:
    """The size of the workload."""

    tasks: int
    ticks: int
    repeats: int


@dataclass
class Program:
    """A process that takes orders."""

    process: asyncio.subprocess.Process

    async def order(self, *words: object) -> float:
        """Wait until it has done that."""
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(f"{json.dumps(words)}\n".encode())
        return float(await self.process.stdout.readline())


async def measure(effort: Effort) -> Results:
    """Use one node, so that it does all the cluster's work."""
    http_port, raft_port = free_ports(2)
    async with scratch_directory() as scratch:
        await asyncio.to_thread(_install, scratch)
        settings = LocalSettings(
            data=scratch / "data",
            nodes=1,
            workers=1,
            modules=(handlers.__name__,),
            http_port=http_port,
            raft_port=raft_port,
        )
        async with LocalCluster(settings) as cluster, Client(cluster.urls) as client:
            await cluster.start()
            node, url = cluster.children[await cluster.wait_ready()].pid, cluster.urls[0]
            async with (
                _running(url, "node24", str(scratch / "program.mjs")) as ours,
                _running(url, sys.executable, "-m", "benchmarks.typescript_parts.program") as other,
            ):
                ratios = await _ratios(client, node, {"typescript": ours, "python": other}, effort)
                idle = handlers.add.using(queue="idle")
                handles = await client.submit_many(idle.submission(n, 1) for n in range(READERS))
                delay = await ours.order("read", [each.id for each in handles], effort.ticks)
                return ratios | {
                    "reader_delay_max_s": Result(value=delay, bar=0.2),
                    "check_depth_ratio": await _checking(ours, effort),
                }


def _install(directory: Path) -> None:
    def run(*command: object) -> str:
        variables = os.environ | {"PATH": PATH, "PYTHONPATH": str(ROOT)}
        words = list(map(str, command))
        return subprocess.check_output(words, cwd=directory, env=variables, text=True).strip()

    if shutil.which("node24", path=PATH) is None:
        sys.exit("node24 is missing: run scripts/install-typescript .venv long")
    (directory / "package.json").write_text('{"type": "module"}')
    archive = run(ROOT / "scripts/pack-typescript", directory)
    run("npm", "install", "--offline", "--no-audit", "--no-update-notifier", "--cache=npm", archive)
    run(sys.executable, "-m", "quorate", "codegen", handlers.__name__, "--output=tasks.ts")
    shutil.copy(ROOT / "benchmarks/typescript_parts/program.mjs", directory)


@asynccontextmanager
async def _running(url: str, *command: str) -> AsyncIterator[Program]:
    variables = os.environ | {"PATH": PATH, "QUORATE_URL": url}
    process = await asyncio.create_subprocess_exec(
        *command, cwd=ROOT, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        yield Program(process)
    finally:
        assert process.stdin is not None
        process.stdin.close()
        await process.wait()


async def _ratios(
    client: Client, node: int, programs: dict[str, Program], effort: Effort
) -> Results:
    """Each language fills its paused queue, and then empties it. The first round is a warm-up."""
    costs: dict[tuple[str, str], list[float]] = defaultdict(list)
    for queue, program in programs.items():
        await program.order("work", queue, SLOTS)
    for _ in range(1 + effort.repeats):
        for queue, program in programs.items():
            pids = program.process.pid, node
            await client.pause_queue(queue)
            used = await _cpu_ms(program.order("submit", queue, effort.tasks, CALLERS), *pids)
            used += await _cpu_ms(_empty(client, queue), *pids)
            for key, each in zip(RATIOS, used, strict=True):
                costs[key, queue].append(each / effort.tasks)
    return {
        f"{key}_ratio": _ratio({name: costs[key, name][1:] for name in programs}, bar=5)
        for key in RATIOS
    }


async def _empty(client: Client, queue: str) -> None:
    last = await client.submit(handlers.add.using(queue=queue), 1, 1)
    await client.resume_queue(queue)
    assert await last.result() == 2


async def _checking(program: Program, effort: Effort) -> Result:
    costs: dict[str, list[float]] = defaultdict(list)
    for _ in range(1 + effort.repeats):
        for depth in (60, 6):
            (used,) = await _cpu_ms(program.order("check", 6_000, depth), program.process.pid)
            costs[f"depth_{depth}"].append(used / 6_000)
    return _ratio({name: each[1:] for name, each in costs.items()}, bar=2)


async def _cpu_ms(work: Awaitable[object], *pids: int) -> list[float]:
    before = {pid: cpu_seconds_of(pid) for pid in pids}
    await work
    return [1000 * (cpu_seconds_of(pid) - before[pid]) for pid in pids]


def _ratio(costs: dict[str, list[float]], *, bar: float) -> Result:
    ratios = [one / other for one, other in zip(*costs.values(), strict=True)]
    medians = {f"{name}_ms": round(median(each), 4) for name, each in costs.items()}
    spread = {"range": rounded([min(ratios), max(ratios)])}
    return Result(value=median(ratios), bar=bar, details=medians | spread)


if __name__ == "__main__":
    keys = (*(f"{key}_ratio" for key in RATIOS), "reader_delay_max_s", "check_depth_ratio")
    full, quick = Effort(6_400, 100, 10), Effort(320, 3, 1)
    sys.exit(main(__doc__, [Measurement(keys, measure)], full=full, quick=quick))
