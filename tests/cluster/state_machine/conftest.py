"""A state machine with a driver that checks all invariants after every entry."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.base.values.events import Event
from quorate.base.values.new_task import NewTask, Policy
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import Command, RaiseVersion, Tick
from quorate.cluster.state_machine.machine import Applied, StateMachine
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import GetWorker, WorkerLeases, WorkerView
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from tests.cluster.state_machine.invariants import check


class Driver:
    """Applies each command as one entry. Only `after` advances the two clocks.

    The first entry raises the rules to *version*. Name one only to test how old logs are replayed.
    """

    def __init__(self, version: int = NEWEST_VERSION) -> None:
        self.machine = StateMachine(lease_ms=15_000, heartbeat_ms=5_000)
        self.index = 0
        self.cluster_ms = 0
        self.wall_ms = 1_000_000
        self.events: tuple[Event, ...] = ()  # The events of the newest entry.
        self.entry(RaiseVersion(version))

    def entry(self, *commands: Command[Any]) -> Applied:
        self.index += 1
        applied = self.machine.apply_entry(
            commands,
            index=self.index,
            term=1,
            cluster_time_ms=self.cluster_ms,
            wall_time_ms=self.wall_ms,
        )
        self.events = applied.events
        assert check(self.machine) == []
        return applied

    def do(self, command: Command[Any]) -> Any:
        return self.entry(command).replies[0]

    def after(self, ms: int) -> Applied:
        """Advance both clocks and take the due actions."""
        self.cluster_ms += ms
        self.wall_ms += ms
        return self.entry(Tick())

    def submit(self, *ids: str, **fields: Any) -> Any:
        """Submit tasks with these ids; `Policy` fields can be given as keywords as well."""
        names = Policy._fields
        policy = Policy(**{name: fields.pop(name) for name in names if name in fields})
        wanted = {"type": "t", "payload": b"{}", "content_type": "json", "policy": policy} | fields
        return self.do(Submit(tuple(NewTask.of(id=task_id, **wanted) for task_id in ids)))

    def worker(self, worker_id: str = "w", slots: int = 1, **fields: Any) -> None:
        """Register a worker that offers all of its slots continuously."""
        self.register(worker_id, slots, **fields)
        self.do(Offer(worker_id, 1, slots, is_standing=True))

    def register(self, worker_id: str = "w", slots: int = 1, **fields: Any) -> Any:
        wanted = {"name": worker_id, "queues": ("default",), "types": (), "tags": (), "node": "n1"}
        return self.do(Register(worker_id, slots=slots, **(wanted | fields)))

    def heartbeat(self, worker_id: str = "w", *tokens: int) -> Any:
        return self.do(Heartbeat(worker_id, tokens, "n1"))

    def time_out(self, ms: int) -> None:
        """Let *ms* pass. Then each busy worker sends a heartbeat, which confirms its timeouts."""
        self.after(ms)
        for worker in list(self.machine.state.sessions.values()):
            if worker.leases:
                self.heartbeat(worker.id, *worker.leases)

    def complete(self, task_id: str, token: int | None = None, result: bytes = b"r") -> Any:
        return self.do(Complete(task_id, token or self.token(task_id), result))

    def fail(
        self,
        task_id: str,
        token: int | None = None,
        *,
        error: str = "broken",
        retry: bool = True,
        started: bool = True,
    ) -> Any:
        token = token or self.token(task_id)
        return self.do(Fail(task_id, token, error, retry, started=started))

    def task(self, task_id: str) -> TaskView:
        view = self.machine.answer(GetTask(task_id))
        assert view is not None, f"task {task_id} is not there"
        return view

    def find(self, task_id: str) -> TaskView | None:
        return self.machine.answer(GetTask(task_id))

    def status(self, task_id: str) -> str:
        return self.task(task_id).status.value

    def token(self, task_id: str) -> int:
        token = self.task(task_id).lease_token
        assert token is not None, f"task {task_id} was never leased"
        return token

    def session(self, worker_id: str = "w") -> WorkerView | None:
        return self.machine.answer(GetWorker(worker_id))

    def leases(self, worker_id: str = "w") -> tuple[Lease, ...]:
        return self.machine.answer(WorkerLeases(worker_id))

    def held(self, worker_id: str = "w") -> list[str]:
        return [lease.task_id for lease in self.leases(worker_id)]

    def kinds(self) -> list[str]:
        return [event.kind for event in self.events]

    def work_off(self, worker_id: str = "w") -> list[str]:
        """Complete all tasks that the worker gets, one by one, and return their order."""
        done = []
        while held := self.leases(worker_id):
            done.append(held[0].task_id)
            self.complete(held[0].task_id)
        return done


@pytest.fixture
def driver() -> Driver:
    return Driver()
