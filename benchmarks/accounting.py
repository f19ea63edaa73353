"""Compare the state machine's estimate of its memory use with the actual growth of the process.

    python benchmarks/accounting.py waiting

prints `{"grown_bytes": …, "accounted_bytes": …, "ratio": …}`. Each mix of tasks is measured in its
own process. The commands are serialized and decoded again, as they are in a node.
"""

from __future__ import annotations

import argparse
import gc
import json
import os
import random
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import SLOTS_MAX
from quorate.cluster.state_machine.new_task import NewTask
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit

BATCH_TASKS = 1_000
PAYLOAD_BYTES = 100
WALL_MS = 1_700_000_000_000
SEED = 1


class Accounted(NamedTuple):
    """The memory that a mix of tasks takes, as measured and as counted by the state machine."""

    grown_bytes: int
    accounted_bytes: int

    @property
    def ratio(self) -> float:
        """The state machine's memory estimate, divided by the actual growth of the process.

        A ratio above 1 means that the estimate is too high.
        """
        return self.accounted_bytes / self.grown_bytes


class Log:
    """Applies commands to a state machine as a node does, one log entry per call."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.random = random.Random(SEED)
        self._index = 0

    def entry(self, *commands: Command[Any]) -> tuple[Any, ...]:
        """Apply one entry and return the replies."""
        self._index += 1
        packed = [codec.pack_command(command) for command in commands]
        raw = codec.pack_entry(self._index, WALL_MS + self._index, [("n1/a", self._index, packed)])
        entry = codec.unpack_entry(raw)
        return self.machine.apply_entry(
            [command for group in entry.groups for command in group.commands],
            index=self._index,
            term=1,
            cluster_time_ms=entry.cluster_time_ms,
            wall_time_ms=entry.wall_time_ms,
        ).replies

    def submit(self, count: int, **fields: Any) -> None:
        """Submit *count* tasks with the same options in one entry."""
        self.entry(Submit(tuple([self._task(**fields) for _ in range(count)])))

    def worker(self, slots: int = SLOTS_MAX) -> str:
        """Register a worker that takes as many tasks as it has slots; return its id."""
        worker_id = self._uuid()
        register = Register(worker_id, f"host-{worker_id}", ("default",), (), (), slots, "node1")
        self.entry(register, Offer(worker_id, 1, slots, is_standing=True))
        return worker_id

    def _task(self, payload_bytes: int = PAYLOAD_BYTES, **fields: Any) -> NewTask:
        payload = self.random.randbytes(payload_bytes)
        return NewTask.of(self._uuid(), "images.resize", payload, "application/json", **fields)

    def _uuid(self) -> str:
        digits = f"{self.random.getrandbits(128):032x}"
        return "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))


def waiting(log: Log) -> None:
    """A million tasks of 100 bytes that no worker takes."""
    for _ in range(1_000_000 // BATCH_TASKS):
        log.submit(BATCH_TASKS)


def one_by_one(log: Log) -> None:
    """Tasks of 100 bytes that no worker takes, each submitted in its own log entry."""
    for _ in range(200_000):
        log.submit(1)


def scheduled(log: Log) -> None:
    """Delayed tasks with metadata. Each batch has a different delay and different metadata."""
    for number in range(200_000 // BATCH_TASKS):
        meta = (("customer", f"{number:08}"), ("source", "nightly"))
        log.submit(BATCH_TASKS, delay_ms=1_000_000 + number, meta=meta)


def finished(log: Log) -> None:
    """Tasks that have ended: most with a result of up to 2,000 bytes, some with an error."""
    worker_id = log.worker()
    for _ in range(300_000 // BATCH_TASKS):
        log.submit(BATCH_TASKS)
        leases = log.machine.answer(WorkerLeases(worker_id))
        log.entry(*[_outcome(log.random, lease.task_id, lease.token) for lease in leases])


def busy(log: Log) -> None:
    """Thousands of workers that use all their slots."""
    for _ in range(5_000):
        log.worker(slots=20)
    for _ in range(100_000 // BATCH_TASKS):
        log.submit(BATCH_TASKS)


def _outcome(rng: random.Random, task_id: str, token: int) -> Command[Any]:
    if rng.random() < 0.05:
        return Fail(task_id, token, f"ValueError: {'no such picture ' * 12}", retry=False)
    return Complete(task_id, token, rng.randbytes(rng.randrange(2_000)), "application/json")


MIXES: Mapping[str, Callable[[Log], None]] = {
    mix.__name__: mix for mix in (waiting, one_by_one, scheduled, finished, busy)
}


def accounted_ratios(mixes: Mapping[str, object] = MIXES) -> Iterator[tuple[str, Accounted]]:
    """Measure each mix of tasks in its own process."""
    for name in mixes:
        done = subprocess.run(
            [sys.executable, __file__, name], check=True, capture_output=True, text=True
        )
        told = json.loads(done.stdout)
        yield name, Accounted(told["grown_bytes"], told["accounted_bytes"])


def main() -> int:
    """Measure the memory use of one mix of tasks in this process."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("mix", choices=tuple(MIXES))
    mix = MIXES[parser.parse_args().mix]
    log = Log()
    gc.collect()
    before = _resident_bytes(), _accounted_bytes(log)
    mix(log)
    gc.collect()
    after = _resident_bytes(), _accounted_bytes(log)
    accounted = Accounted(after[0] - before[0], after[1] - before[1])
    print(json.dumps({**accounted._asdict(), "ratio": round(accounted.ratio, 3)}))
    return 0


def _accounted_bytes(log: Log) -> int:
    state = log.machine.state
    return state.bytes_used + state.ring.bytes_used


def _resident_bytes() -> int:
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


if __name__ == "__main__":
    sys.exit(main())
