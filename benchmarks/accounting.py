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

from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.new_task import Debounce, Extras, NewTask
from quorate.base.values.payloads import JSON, Stored
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.commands import Command, RaiseVersion
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.output.commands import KeepLogs
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.store.commands import PutKey
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Signal, Suspend

BATCH_TASKS = 1_000
PAYLOAD_BYTES = 100
WALL_MS = 1_700_000_000_000
DAY_MS = 86_400_000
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


class Dropped(Bodies):
    """Keeps no bodies, because a node has them on its disk."""

    def add(self, stored: Stored, content: bytes) -> None:
        """Do nothing."""


class Log:
    """Applies commands to a state machine as a node does, one log entry per call."""

    def __init__(self) -> None:
        self.machine = StateMachine(bodies=Dropped())
        self.random = random.Random(SEED)
        self._index = 0
        self.entry(RaiseVersion(NEWEST_VERSION))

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

    def submit(self, count: int, **fields: Any) -> tuple[str, ...]:
        """Submit *count* tasks with the same options in one entry; return their ids."""
        tasks = tuple([self.task(**fields) for _ in range(count)])
        self.entry(Submit(tasks))
        return tuple([task.id for task in tasks])

    def worker(self, slots: int = SLOTS_MAX) -> str:
        """Register a worker that takes as many tasks as it has slots; return its id."""
        worker_id = self.uuid()
        register = Register(worker_id, f"host-{worker_id}", ("default",), (), (), slots, "node1")
        self.entry(register, Offer(worker_id, 1, slots, is_standing=True))
        return worker_id

    def task(self, payload_bytes: int = PAYLOAD_BYTES, **fields: Any) -> NewTask:
        """A task with a random id and payload."""
        payload = self.random.randbytes(payload_bytes)
        return NewTask.of(self.uuid(), "images.resize", payload, JSON, **fields)

    def uuid(self) -> str:
        """A random id."""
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


def large(log: Log) -> None:
    """Waiting tasks whose data is stored outside the state."""
    for _ in range(400_000 // BATCH_TASKS):
        log.submit(BATCH_TASKS, payload_bytes=1_000)


def logged(log: Log) -> None:
    """Completed tasks that have sent ten batches of log lines each."""
    worker_id, lines = log.worker(), (bytes(PAYLOAD_BYTES),) * 10
    for _ in range(1_000):
        log.submit(10)
        for task_id, token, *_ in log.machine.answer(WorkerLeases(worker_id)):
            batches = [KeepLogs(task_id, token, at, lines) for at in range(0, 100, 10)]
            log.entry(*batches, Complete(task_id, token, b"1", JSON))


def scheduled(log: Log) -> None:
    """Delayed tasks with metadata. Each batch has a different delay and different metadata."""
    for number in range(200_000 // BATCH_TASKS):
        meta = (("customer", f"{number:08}"), ("source", "nightly"))
        log.submit(BATCH_TASKS, delay_ms=1_000_000 + number, meta=meta)


def debounced(log: Log) -> None:
    """Waiting tasks, each with a debounced key of its own."""
    options = Debounce(DAY_MS, made_us=WALL_MS * 1_000)
    for _ in range(100_000 // BATCH_TASKS):
        extras = [
            Extras(key=f"debounce:{log.uuid()}", debounce=options) for _ in range(BATCH_TASKS)
        ]
        log.entry(
            Submit(tuple([log.task(delay_ms=DAY_MS)._replace(extras=each) for each in extras]))
        )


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


def sleepers(log: Log) -> None:
    """Workflows that have saved one function, and wait for a signal or its timeout."""
    steps = NewStep("reserve#1", bytes(PAYLOAD_BYTES)), NewStep("timeout:paid#1", sleep_ms=DAY_MS)
    _workflows(log, 30_000, steps, (("signal:paid#1",), ("timeout:paid#1",)))


def long_workflows(log: Log) -> None:
    """Workflows that have saved 500 functions each."""
    steps = tuple([NewStep(f"think#{n}", bytes(PAYLOAD_BYTES)) for n in range(500)])
    _workflows(log, 400, steps, (("signal:paid#1",),))


def parents(log: Log) -> None:
    """Workflows that wait for 100 children each, which no worker takes."""
    steps = tuple([NewStep(f"label#{n}", task=n) for n in range(100)])
    _workflows(log, 800, steps, (tuple([step.name for step in steps]),))


def signals(log: Log) -> None:
    """Waiting tasks with five signals each."""
    for _ in range(20_000):
        (task_id,) = log.submit(1)
        payload = bytes(PAYLOAD_BYTES)
        log.entry(*[Signal(task_id, "message", payload, JSON, log.uuid()) for _ in range(5)])


def chains(log: Log) -> None:
    """Tasks that each depend on the one before."""
    ids = log.submit(1)
    for _ in range(40_000):
        ids = log.submit(1, depends_on=ids)


def joins(log: Log) -> None:
    """Delayed tasks that each depend on 100 completed ones."""
    worker_id = log.worker()
    for _ in range(400):
        log.submit(2, depends_on=log.submit(100), delay_ms=DAY_MS)
        leases = log.machine.answer(WorkerLeases(worker_id))
        log.entry(*[Complete(each.task_id, each.token, bytes(20), JSON) for each in leases])


def _workflows(
    log: Log, count: int, steps: tuple[NewStep, ...], until: tuple[tuple[str, ...], ...]
) -> None:
    worker_id = log.worker()
    for _ in range(count // 10):
        log.submit(10)
        commands: list[Command[Any]] = []
        for task_id, token, *_ in log.machine.answer(WorkerLeases(worker_id)):
            children = tuple([log.task(queue="other") for each in steps if each.task is not None])
            commands += (
                AddSteps(task_id, token, steps, children, JSON),
                Suspend(task_id, token, until),
            )
        log.entry(*commands)


def _outcome(rng: random.Random, task_id: str, token: int) -> Command[Any]:
    if rng.random() < 0.05:
        return Fail(task_id, token, f"ValueError: {'no such picture ' * 12}", retry=False)
    return Complete(task_id, token, rng.randbytes(rng.randrange(2_000)), JSON)


def stored_keys(log: Log) -> None:
    """Evictable values in one bucket of the store, with the receipts of their puts."""
    _put_keys(log, lambda: "results")


def small_buckets(log: Log) -> None:
    """The same, with a bucket for each value."""
    _put_keys(log, log.uuid)


def _put_keys(log: Log, bucket: Callable[[], str]) -> None:
    for _ in range(200):
        options = bytes(PAYLOAD_BYTES), JSON, log.uuid(), DAY_MS, True
        log.entry(*(PutKey(bucket(), log.uuid(), *options) for _ in range(BATCH_TASKS)))


MIXES: Mapping[str, Callable[[Log], None]] = {
    mix.__name__: mix
    for mix in (
        waiting,
        one_by_one,
        large,
        logged,
        scheduled,
        debounced,
        finished,
        busy,
        sleepers,
        long_workflows,
        parents,
        signals,
        chains,
        joins,
        stored_keys,
        small_buckets,
    )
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
