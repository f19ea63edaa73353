"""What the simulation runs for declarations, and the promises that it checks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from quorate.base.values.events import Event
from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.schedules.queries import ListSchedules
from tests.workloads.declarations.clients import QUEUE, VERSIONS, Host
from tests.workloads.shapes import NO_COMMON_CLIENTS

if TYPE_CHECKING:
    from quorate.chaos.simulation.runner import Simulation

# For each version: the name, the type and the interval of each of its schedules.
_EXPECTED = (
    [("clean", "clean", 2_000), ("report", "report", 500)],
    [("often", "report", 500)],
    [("report", "report", 500)],
    [("clean", "clean", 3_000), ("summary", "summary", 500)],
)


class TimePromises:
    """Checks that the report gets one task for each time, under whichever name."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._task_ids: dict[int, str] = {}

    def after(self, _replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one log entry."""
        if not any(event.queue == QUEUE for event in events):
            return
        for view in self._machine.answer(ListSchedules(100)).schedules:
            if view.last is not None and view.name != "clean":
                time_ms, task_id, _ = view.last
                if self._task_ids.setdefault(time_ms, task_id) != task_id:
                    yield "no scheduled time is submitted twice", f"{view.name} repeats {time_ms}"


def _check_in_force(run: Simulation) -> Iterator[Finding]:
    if not run.plan.knobs["declaring_hosts"]:
        return
    expected = _EXPECTED[run.plan.seed % VERSIONS]
    for replica in filter(None, (node.replica for node in run.cluster.living)):
        views = replica.machine.answer(ListSchedules(100)).schedules
        found = [(v.name, v.definition.spec.type, v.definition.timing.every_ms) for v in views]
        if found != expected:
            yield Host.promise, f"the schedules are {found} instead of {expected}"


DECLARING = WorkloadProfile(
    "old and new workers start and stop in any order, and apply their schedules",
    (generators.change_leader, generators.kill, generators.isolate),
    (3.0, 6.0),
    {"nodes": (3,), "seconds": (15.0,), "declaring_hosts": (2, 3), **NO_COMMON_CLIENTS},
)
WORKLOAD = Workload(
    profiles={"declaring": DECLARING},
    knobs={"declaring_hosts": 0},
    clients=lambda plan: {Host: plan.knobs["declaring_hosts"]},
    invariants=(TimePromises,),
    at_end=_check_in_force,
)
