"""Records a simulated run as `Evidence`, the input of the checkers that verify real runs.

The record holds only data that a run of real processes also produces: the clients' history, and
what nodes report and log. Violations that the simulation's own checks find are ignored, so they do
not end the run.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

from quorate.chaos.checkers.accounting import FINAL
from quorate.chaos.checkers.evidence import Entry, Evidence, Sight
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.simulation.bugs.catalogue import plant
from quorate.chaos.simulation.bugs.patching import replace
from quorate.chaos.simulation.history import Attempt, Kind, Outcome
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.invariants.history import replay
from quorate.chaos.simulation.invariants.raft import Judge, engine_of
from quorate.chaos.simulation.plan import Plan
from quorate.chaos.simulation.runner import Simulation
from quorate.cluster.state_machine.commands import Command, Complete, Fail, Refused, Release, Submit
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.queries import GetTask

_TYPES = {Outcome.OK: Type.OK, Outcome.FAIL: Type.FAIL, Outcome.INFO: Type.INFO}
_OUTCOME_VERBS: dict[type[Command[Any]], str] = {
    Complete: "complete",
    Fail: "fail",
    Release: "release",
}
# A placeholder for the result of every task. The real results are not used, because workers report
# a different result in each attempt.
_DONE = "done"


def gather(plan: Plan, *, bug: str | None = None) -> Evidence:
    """Run *plan*, with *bug* planted, and return the data that the checkers need."""
    with ExitStack() as stack:
        stack.enter_context(plant(bug))
        logs: dict[str, dict[int, Entry]] = defaultdict(dict)
        sights: list[Sight] = []

        def make(original: Any) -> Any:
            def applied(
                self: Judge, node: SimulatedNode, index: int, term: int, command: Any, hash_: bytes
            ) -> None:
                logs[node.name][index] = Entry(index, term, command)
                sights.append(_sight(simulation.world.now, node, index, hash_))
                original(self, node, index, term, command, hash_)

            return applied

        replace(stack, Judge, "applied", make)
        replace(stack, Judge, "broken", lambda _original: lambda *_args: None)
        simulation = Simulation(plan)
        simulation.run_quietly()
        attempts = simulation.history.attempts
        return Evidence(
            rows=[row for number, each in enumerate(attempts) for row in _rows(number, each)],
            events=_events(simulation),
            logs={name: [log[index] for index in sorted(log)] for name, log in logs.items()},
            sights=sights,
            final=_final(simulation),
        )


def _sight(at: float, node: SimulatedNode, index: int, state_hash: bytes) -> Sight:
    engine = engine_of(node)
    role = "leader" if engine is not None and engine.is_leader else "follower"
    term = 0 if engine is None else engine.term
    return Sight(at, node.name, role, term, index, index, state_hash.hex())


def _rows(number: int, attempt: Attempt) -> Iterator[Row]:
    """Yield one history row for each task in a request, if the checkers cover such requests."""
    asked, value = attempt.asked, attempt.value
    type_ = _TYPES.get(attempt.outcome, Type.INFO)
    if isinstance(value, Refused):
        type_ = Type.FAIL

    def row(f: str, args: dict[str, Any], told: Any) -> Row:
        return Row(
            *(attempt.process, f, args, f"{attempt.process}-{number}"),
            *(attempt.invoked, attempt.returned, type_, told if type_ is Type.OK else None),
            *(attempt.node, attempt.index),
        )

    if isinstance(asked, Submit):
        for at, task in enumerate(asked.tasks):
            kind = task.kind
            args: dict[str, Any] = {"id": task.id, "type": kind.type, "queue": kind.queue}
            args["priority"] = kind.priority
            if task.idempotency is not None:
                args["idempotency_key"] = task.idempotency.key
            told = value.tasks[at] if type_ is Type.OK else None
            yield row(
                "submit",
                args,
                told and {"id": told.task_id, "duplicate": told.is_duplicate},
            )
    elif type(asked) in _OUTCOME_VERBS:
        told = value if type_ is Type.OK else None
        yield row(
            _OUTCOME_VERBS[type(asked)],
            {"id": asked.task_id, "lease_token": asked.lease_token, "result": _DONE},
            told
            and {"status": str(told.status), "duplicate": getattr(told, "is_duplicate", False)},
        )
    elif isinstance(asked, GetTask) and attempt.kind is Kind.READ:
        seen = {"status": None} if value is None else {"status": str(value.status), "result": _DONE}
        yield row("task", {"id": asked.task_id}, seen)


def _events(simulation: Simulation) -> list[Event]:
    ledger = simulation.judge.ledger
    return list(replay(ledger, []).events) if _is_whole(ledger) else []


def _is_whole(ledger: dict[int, Any]) -> bool:
    return all(index in ledger for index in range(min(ledger, default=1), max(ledger, default=0)))


def _final(simulation: Simulation) -> dict[str, str | None]:
    """Return the final status of each task, from the node with the highest applied index.

    The status is None if the task does not exist. Tasks that are unfinished when the run ends are
    left out.
    """
    serving = [node.replica for node in simulation.cluster.nodes if node.replica is not None]
    if not serving:
        return {}
    machine = max(serving, key=lambda replica: replica.machine.applied_index).machine
    final: dict[str, str | None] = {}
    for attempt in simulation.history.attempts:
        for task in attempt.asked.tasks if isinstance(attempt.asked, Submit) else ():
            view = machine.answer(GetTask(task.id))
            status = None if view is None else str(view.status)
            if status is None or status in FINAL:
                final[task.id] = status
    return final
