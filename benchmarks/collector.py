"""Measure the garbage collection pauses while a million tasks are submitted, saved and loaded.

    python benchmarks/collector.py            # with a node's settings, then with Python's defaults
    python benchmarks/collector.py --tasks 100000

It runs once with a node's garbage collection settings and once with Python's defaults, and prints
one line of JSON with two values for each run, in milliseconds. The first value is the processor
time of the longest collection. Other programs on the host hardly affect this value. The second
value is the longest time between two iterations of the loop.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import subprocess
import sys
import time
from contextlib import nullcontext

from benchmarks.load import make_commands
from quorate.cluster import codec
from quorate.cluster.state_machine.machine import StateMachine
from quorate.node.runtime import tidied

_PAUSE_SECONDS = 0.001


async def measure(tasks: int, *, is_tidied: bool) -> dict[str, float]:
    """On the running event loop, submit *tasks* tasks in batches, then dump and load the state."""
    longest: dict[str, float] = {"collection_cpu_ms": 0.0, "gap_ms": 0.0}
    started = 0.0

    def collects(phase: str, _info: dict[str, int]) -> None:
        nonlocal started
        if phase == "start":
            started = time.process_time()
        else:
            took = (time.process_time() - started) * 1e3
            longest["collection_cpu_ms"] = max(longest["collection_cpu_ms"], took)

    with tidied() if is_tidied else nullcontext():
        gc.callbacks.append(collects)
        watching = asyncio.create_task(_watch_gaps(longest))
        machine = StateMachine()
        commands = make_commands(1, tasks=1_000, payload_bytes=100, is_recycled=False)
        for index in range(1, tasks // 1_000 + 1):
            machine.apply_entry(
                codec.unpack_commands([codec.pack_command(next(commands))]),
                index=index,
                term=1,
                cluster_time_ms=index,
                wall_time_ms=index,
            )
            await asyncio.sleep(0)
        loader = codec.StateMachineLoader()
        for section in codec.dump_state_machine(machine):
            loader.feed(section)
            await asyncio.sleep(0)
        copy = loader.finish()
        watching.cancel()
        gc.callbacks.remove(collects)
    assert len(copy.state.namespaces["default"].tasks) == tasks // 1_000 * 1_000
    return {name: round(value, 1) for name, value in longest.items()}


async def _watch_gaps(longest: dict[str, float]) -> None:
    while True:
        before = time.monotonic()
        await asyncio.sleep(_PAUSE_SECONDS)
        gap = (time.monotonic() - before - _PAUSE_SECONDS) * 1e3
        longest["gap_ms"] = max(longest["gap_ms"], gap)


def main() -> None:
    """Measure both settings, each in its own process, or only the one that `--only` names."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000)
    parser.add_argument("--only", choices=("tidied", "python"))
    options = parser.parse_args()
    if options.only:
        is_tidied = options.only == "tidied"
        print(json.dumps(asyncio.run(measure(options.tasks, is_tidied=is_tidied))))
        return
    found = {}
    for name in ("tidied", "python"):
        arguments = [sys.executable, __file__, "--only", name, "--tasks", str(options.tasks)]
        found[name] = json.loads(subprocess.run(arguments, capture_output=True, check=True).stdout)
    print(json.dumps(found))


if __name__ == "__main__":
    main()
