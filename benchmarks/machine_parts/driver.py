"""Drives a state machine as a node does, with serialized log entries, and times each step.

It measures the processor time of this thread, so other programs on the host hardly affect the
results.
"""

from __future__ import annotations

import random
import time
import uuid
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from quorate.base.values.constants import SLOTS_MAX
from quorate.base.values.new_task import NO_EXTRAS, NewTask, Policy
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Command, RaiseVersion
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.machine import Applied, StateMachine
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Offer, Register
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from quorate.runtime.event_loop import Tidier

ENTRY_COMMANDS = 100
ENTRY_MS = 10  # How far the cluster's clock and the wall clock advance with each log entry.
PAYLOAD_BYTES = 100
LEASE_MS = 10**12  # Long enough that the worker needs no heartbeats to keep its leases.
RESULT = b"{}"
KEYS = 100_000  # How many keys and tenants the tasks of a `FlowDriver` have.
TENANTS = 10_000
START_MS = 1_700_000_000_000
WORKER = "worker"

T = TypeVar("T")


class Driver:
    """Applies entries of up to a hundred commands, and records the time of each step."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.index = 0
        self.now_ms = 0
        self.phase = ""
        self._tidier = Tidier()  # Collects garbage as a node does.
        self._untidied_ns = 0
        self._leased: deque[tuple[str, int]] = deque()  # Task id and token of each lease.
        self.taken_ns: Counter[str] = Counter()  # Total time of each step.
        self.longest_ns: Counter[str] = Counter()  # Longest call, by phase and step.
        self.do(BeginTerm("node1", LEASE_MS, LEASE_MS), RaiseVersion(NEWEST_VERSION))

    def do(self, *commands: Command[Any]) -> Applied:
        """Apply one entry."""
        packed = [codec.pack_command(command) for command in commands]
        self.index += 1
        self.now_ms += ENTRY_MS
        raw = codec.pack_entry(self.now_ms, START_MS + self.now_ms, [("node1", 1, packed)])
        del packed, commands
        entry = self.timed("decode", lambda: codec.unpack_entry(raw))
        each = [command for group in entry.groups for command in group.commands]
        applied = self.timed(
            "apply",
            lambda: self.machine.apply_entry(
                each,
                index=self.index,
                term=1,
                cluster_time_ms=entry.cluster_time_ms,
                wall_time_ms=entry.wall_time_ms,
            ),
        )
        self.timed("seal", lambda: self._seal(raw, applied))
        self._leased.extend(
            (str(event.task_id), int(event.lease_token or 0))
            for event in applied.events
            if event.kind == "leased"
        )
        self.tidy_at_times()
        return applied

    def tidy_at_times(self) -> None:
        """Collect garbage as often as a real node does, counting the interval in processor time."""
        if self._untidied_ns >= self._tidier.seconds * 1e9:
            self.timed("tidy", self._tidier.poll)
            self._untidied_ns = 0

    def timed(self, step: str, work: Callable[[], T]) -> T:
        """Run *work* and record its time as a step of the current phase."""
        start = time.thread_time_ns()
        result = work()
        taken = time.thread_time_ns() - start
        self.taken_ns[step] += taken
        self._untidied_ns += taken
        name = f"{self.phase} {step}"
        self.longest_ns[name] = max(self.longest_ns[name], taken)
        return result

    def submit(self, tasks: int, *, policy: Policy | None = None) -> None:
        """Submit *tasks* tasks, one command for each."""
        for batch in in_batches(new_tasks(self.index, tasks, policy or Policy())):
            self.do(*[Submit((task,)) for task in batch])

    def employ(self) -> None:
        """Register a worker with `SLOTS_MAX` slots, which gets a task whenever a slot is free."""
        self.do(Register(WORKER, WORKER, ("default",), (), (), SLOTS_MAX, "node1"))
        self.do(Offer(WORKER, 1, SLOTS_MAX, is_standing=True))

    def complete(self, tasks_max: int = ENTRY_COMMANDS) -> int:
        """Complete the tasks that the worker has held longest; return their number."""
        oldest = [self._leased.popleft() for _ in range(min(tasks_max, len(self._leased)))]
        if oldest:
            self.do(*[Complete(task_id, token, RESULT, "json") for task_id, token in oldest])
        return len(oldest)

    def _seal(self, raw: bytes, applied: Applied) -> None:
        self.machine.seal(raw, codec.pack_outcome(self.machine, applied))


class FlowDriver(Driver):
    """Submits tasks with keys, tenants and limits."""

    def __init__(self) -> None:
        super().__init__()
        self._submitted = 0
        self.do(SetLimit("api", LimitSettings(concurrency=900)))
        self.do(SetQueue("default", QueueSettings(tenant_concurrency=2)))

    def submit(self, tasks: int, *, policy: Policy | None = None) -> None:
        for batch in in_batches(new_tasks(self.index, tasks, policy or Policy())):
            commands = []
            for task in batch:
                self._submitted += 1
                # Multiplying by these primes gives consecutive tasks different keys and tenants.
                key, tenant = self._submitted * 7 % KEYS, self._submitted * 13 % TENANTS
                spec = task.spec._replace(tenant=f"tenant{tenant}", limits=(("api", 1),))
                extras = NO_EXTRAS._replace(key=f"key{key}")
                commands.append(Submit((task._replace(spec=spec, extras=extras),)))
            self.do(*commands)


def new_tasks(seed: int, count: int, policy: Policy) -> Iterator[NewTask]:
    """Tasks of one type with random ids and payloads."""
    rng = random.Random(seed)
    for _ in range(count):
        task_id = str(uuid.UUID(int=rng.getrandbits(128), version=4))
        payload = rng.randbytes(PAYLOAD_BYTES)
        yield NewTask.of(task_id, "benchmark", payload, "application/json", policy=policy)


def in_batches(items: Iterator[T]) -> Iterator[Sequence[T]]:
    """Yield the items in batches of `ENTRY_COMMANDS`."""
    while batch := [item for _, item in zip(range(ENTRY_COMMANDS), items, strict=False)]:
        yield batch
