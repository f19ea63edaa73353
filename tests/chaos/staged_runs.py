"""Generate a run for the checkers: clients and workers of a real state machine, from one seed.

Each request takes effect at some moment between its call and its answer, and some answers are lost.
Workers get lost, repeat their reports and send them late. The checkers get the same kind of
evidence as from a real cluster.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from quorate.base.values.events import Event
from quorate.base.values.new_task import Idempotency, NewTask, Policy
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.checkers.evidence import Entry, Evidence, Fault, Observation
from quorate.chaos.lab.history import Row, Type
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Command, RaiseVersion, Refused
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Heartbeat,
    Leave,
    Offer,
    Register,
)
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    Fail,
    Release,
    Retry,
    Submit,
)

NODES = ("node1", "node2", "node3")
STEP_MS = 10
LEASE_MS = 3_000
GRACE_MS = 15_000  # No worker is lost this soon after the first term has begun.
DRAIN_STEPS_MAX = 10_000


@dataclass
class StagedRun:
    """One client, two workers at a time, and some faults without any effect."""

    seed: int = 0
    rules: int = NEWEST_VERSION
    machine: StateMachine = field(default_factory=StateMachine)
    rows: list[Row] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    log: list[Entry] = field(default_factory=list)
    observations: list[Observation] = field(default_factory=list)
    now_ms: int = 0

    def __post_init__(self) -> None:
        self.random = random.Random(self.seed)
        self.priorities: dict[str, int] = {}
        self.workers: list[str] = []
        self.former_leases: list[tuple[int, str]] = []
        self.do(BeginTerm(node="node1", lease_ms=LEASE_MS, heartbeat_ms=LEASE_MS // 3))
        self.do(RaiseVersion(self.rules))
        self.now_ms += GRACE_MS
        self.add_worker()
        self.add_worker()

    def do(self, *commands: Command[Any]) -> tuple[Any, ...]:
        """Apply an entry, as the leader does, and record the state of every node."""
        self.now_ms += STEP_MS
        index = len(self.log) + 1
        packed = [codec.pack_command(command) for command in commands]
        entry = codec.pack_entry(self.now_ms, self.now_ms, [("node1", index, packed)])
        applied = self.machine.apply_entry(
            commands,
            index=index,
            term=1,
            cluster_time_ms=self.now_ms,
            wall_time_ms=self.now_ms,
        )
        self.machine.seal(entry, codec.pack_outcome(self.machine, applied))
        self.log.append(Entry(index, 1, entry))
        self.events += applied.events
        for node in NODES:
            role = "leader" if node == "node1" else "follower"
            hash_ = self.machine.state_hash.hex()
            self.observations.append(
                Observation(self.now_ms / 1_000, node, role, 1, index, index, hash_)
            )
        return tuple(applied.replies)

    def ask(self, process: str, f: str, args: dict[str, Any], command: Command[Any]) -> Any:
        """Send a client's request. Some answers are lost. Returns the machine's reply."""
        invoked = self.now_ms / 1_000
        (reply,) = self.do(command)
        returned = self.now_ms / 1_000 + self.random.random() / 1_000
        node = self.random.choice(NODES)
        id_ = f"{process}-{len(self.rows)}"
        index = len(self.log)
        if isinstance(reply, Refused):
            row = Row(process, f, args, id_, invoked, returned, Type.FAIL, str(reply.refusal), node)
        elif self.random.random() < 0.05:
            row = Row(f"{process}{id_}", f, args, id_, invoked, returned + 5, Type.INFO, None, node)
        else:
            value = self._value(f, args, reply)
            row = Row(process, f, args, id_, invoked, returned, Type.OK, value, node, index)
        self.rows.append(row)
        return reply

    def submit(self, process: str = "client") -> None:
        task_id = f"{self.random.getrandbits(128):032x}"
        priority = self.random.choice((1, 4, 4, 7))
        args = {"id": task_id, "type": "noop", "queue": "default", "priority": priority}
        args["idempotency_key"] = task_id
        self._submit(process, args, task_id)
        if self.random.random() < 0.2:  # The client repeats it as a new request.
            self._submit(process, {**args, "id": f"{self.random.getrandbits(128):032x}"}, task_id)

    def _submit(self, process: str, args: dict[str, Any], key: str) -> None:
        id_, priority = args["id"], args["priority"]
        idempotency = Idempotency(key, b"the same")
        task = NewTask.of(
            *(id_, "noop", b"{}", "application/json"),
            priority=priority,
            idempotency=idempotency,
            policy=Policy(timeout_ms=self.random.choice((None, None, 2 * LEASE_MS))),
        )
        (told,) = self.ask(process, "submit", args, Submit((task,))).tasks
        self.priorities[told.task_id] = priority

    def add_worker(self) -> None:
        name, slots = f"worker{len(self.log)}", self.random.choice((1, 1, 4))
        self.do(Register(name, name, ("default",), (), (), slots, "node1"))
        self.do(Offer(name, 1, slots, is_standing=True))
        self.workers.append(name)

    def lose_worker(self) -> None:
        """Let one worker stay silent until its session ends, and replace it."""
        silent = self.workers.pop(self.random.randrange(len(self.workers)))
        self.former_leases += self._leases(silent)
        for _ in range(3):
            self.wait(LEASE_MS // 2)
        self.add_worker()

    def drop_leases(self) -> None:
        """Let one worker leave, or send a heartbeat which shows that its leases never arrived."""
        name = self.random.choice(self.workers)
        self.former_leases += self._leases(name)
        if self.random.random() < 0.5:
            self.wait(LEASE_MS // 2)
            self.do(Heartbeat(name, (), "node1"))
            return
        self.workers.remove(name)
        self.do(Leave(name))
        self.add_worker()

    def wait(self, ms: int) -> None:
        """Let time pass, while the workers keep their sessions."""
        self._send_heartbeats()
        self.now_ms += ms
        self._send_heartbeats()

    def _send_heartbeats(self) -> None:
        held = {name: tuple(token for token, _ in self._leases(name)) for name in self.workers}
        self.do(*(Heartbeat(name, tokens, "node1") for name, tokens in held.items()))

    def _leases(self, worker: str) -> list[tuple[int, str]]:
        return list(self.machine.state.tables.workers[worker].leases.items())

    def work(self) -> None:
        """Report on one leased task. If there is none, wait for tasks that are to be retried."""
        leases = [lease for name in self.workers for lease in self._leases(name)]
        if not leases:
            self.wait(LEASE_MS // 2)
            return
        self._send_heartbeats()
        self.former_leases.append(self.random.choice(leases))
        self._report(*self.former_leases[-1])

    def report_late(self) -> None:
        """Report on a lease that was reported on before, or whose worker was lost."""
        if self.former_leases:
            self._report(*self.random.choice(self.former_leases[-4:]))

    def _report(self, token: int, task_id: str) -> None:
        """Complete, fail or release a task, sometimes with a wrong token."""
        args = {"id": task_id, "lease_token": token, "result": f"r{token}"}
        kind = self.random.random()
        if kind < 0.5:
            self.ask("worker", "complete", args, Complete(task_id, token, args["result"].encode()))
        elif kind < 0.7:
            self.ask("worker", "fail", args, Fail(task_id, token, "no", retry=kind < 0.6))
        elif kind < 0.9:
            self.ask("worker", "release", args, Release(task_id, token))
        else:
            late = {**args, "lease_token": token + 1_000}
            self.ask("worker", "complete", late, Complete(task_id, token + 1_000, b"late"))

    def look(self) -> None:
        """Read, cancel or retry an existing task."""
        ran = [task_id for _, task_id in self.former_leases[-10:]]
        task_id = self.random.choice([*ran, *list(self.priorities)[-10:]])
        kind = self.random.random()
        if kind < 0.6:
            view = self.machine.answer(GetTask(task_id))
            at = self.now_ms / 1_000
            value = None if view is None else self._seen(view)
            self.rows.append(
                Row("reader", "task", {"id": task_id}, f"read-{len(self.rows)}", at, at + 0.001,
                    Type.OK, value, "node2", len(self.log))
            )  # fmt: skip
            self.now_ms += STEP_MS
        elif kind < 0.7:
            self.ask("client", "cancel", {"id": task_id}, Cancel(task_id))
        else:
            dead = [each for each in self.priorities if self._status(each) in _RETRYABLE]
            task_id = self.random.choice([task_id, *dead[-3:]])
            self.ask("client", "retry", {"id": task_id}, Retry(task_id))

    def run(self, steps: int, *, losses: int = 1) -> StagedRun:
        """Let clients and workers take this many steps, then complete all waiting tasks.

        *losses* workers are lost for every ten other steps.
        """
        weights = {self.submit: 3, self.work: 3, self.look: 2, self.report_late: 1}
        weights |= {self.lose_worker: losses, self.drop_leases: 1}
        self.submit()
        for step in self.random.choices([*weights], [*weights.values()], k=steps):
            step()
        for _ in range(DRAIN_STEPS_MAX):
            if all(self._status(task_id) in _ENDED for task_id in self.priorities):
                break
            self.work()
        self.healed = self.now_ms / 1_000
        for node in NODES:
            for _ in range(10):
                self.probe(node)
        for _ in range(DRAIN_STEPS_MAX):
            if all(self._status(task_id) in _ENDED for task_id in self.priorities):
                break
            self.work()
        return self

    def probe(self, node: str) -> None:
        """Record a successful write through *node* after the last heal."""
        process, id_ = f"probe-{node}", f"{self.random.getrandbits(128):032x}"
        asked = {"id": id_, "type": "noop", "queue": "default", "priority": 4}
        self._submit(process, asked, id_)
        last = self.rows[-1]
        args = {**asked, "node": node}
        value = {"status": "pending", "duplicate": False, "id": id_}
        self.rows[-1] = last._replace(
            process=process, args=args, node=node, type=Type.OK, value=value, index=len(self.log)
        )

    def evidence(self, **changes: Any) -> Evidence:
        """Return the recorded evidence. *changes* replace parts of it by false data."""
        given: dict[str, Any] = {
            "rows": self.rows,
            "events": self.events,
            "logs": {"node1": self.log, "node2": self.log[:-1], "node3": self.log},
            "observations": self.observations,
            "faults": [Fault("kill", "node2", 0.0, self.healed, {"processes_ended": 1})],
            "final": {task_id: self._status(task_id) for task_id in self.priorities},
            "healed": self.healed,
            "nodes": NODES,
            "successes_min": 10,
        }
        return Evidence(**(given | changes))

    def first(self, kind: str, events: Sequence[Event] | None = None) -> int:
        """The position of the first event of this *kind*."""
        return next(at for at, event in enumerate(events or self.events) if event.kind == kind)

    def _status(self, task_id: str) -> str | None:
        view = self.machine.answer(GetTask(task_id))
        return None if view is None else str(view.status)

    def _value(self, f: str, args: dict[str, Any], reply: Any) -> dict[str, Any]:
        if f == "submit":
            told = reply.tasks[0]
            return {"id": told.task_id, "status": str(told.status), "duplicate": told.is_duplicate}
        value = {"id": args["id"], "status": str(reply.status), "duplicate": reply.is_duplicate}
        return value | ({"result": args["result"]} if f == "complete" else {})

    def _seen(self, view: Any) -> dict[str, Any]:
        result = None if view.result is None else view.result.decode()
        return {"id": view.id, "status": str(view.status), "result": result}


_RETRYABLE = ("failed", "cancelled", "expired")
_ENDED = ("completed", *_RETRYABLE)
