"""The checks for unresponsive workers detect each violation in a synthetic series of events."""

from __future__ import annotations

import pytest

from quorate.chaos.simulation.invariants.lost_workers import IN_FORCE_FROM, Losses
from quorate.cluster.state_machine.commands import RaiseVersion, Tick
from quorate.cluster.state_machine.events import Event
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register
from quorate.cluster.state_machine.tasks.commands import Complete

LEASE_MS = 15_000


class Told:
    """Feeds events to the `Losses` checker one by one, and returns the violated invariants."""

    def __init__(self, version: int = IN_FORCE_FROM) -> None:
        self.machine = StateMachine(lease_ms=LEASE_MS)
        self.losses = Losses(self.machine)
        self._entries = 0
        self._enter(RaiseVersion(version), 0)

    def _enter(self, command: RaiseVersion | Tick, ms: int) -> None:
        self._entries += 1
        times = {"cluster_time_ms": ms, "wall_time_ms": ms}
        self.machine.apply_entry((command,), index=self._entries, term=1, **times)

    def pass_to(self, ms: int) -> None:
        """Advance the time, as if all timers due until then had run."""
        self._enter(Tick(), ms)
        self.losses.before()

    def tell(self, kind: str, task: str | None = None, error: str | None = None) -> list[str]:
        """Pass one event about `worker` and *task* to the checker. Return its violations."""
        now_ms = self.machine.cluster_time_ms
        event = Event(1, 1, 1, now_ms, kind, task_id=task, worker_id="worker", error=error)
        return [rule for rule, _ in self.losses.check_event(event)]

    def lose(self, *tasks: str) -> None:
        """Lease *tasks* to the worker, let the lease time pass, and declare the worker lost."""
        for task in tasks:
            self.tell("leased", task)
        self.pass_to(self.machine.cluster_time_ms + LEASE_MS)
        assert self.tell("worker_lost") == []
        for task in tasks:
            self.tell("released", task, "worker lost")
        self.losses.note_commands([(Register("worker", "", (), (), (), 1, "node1"), None)])


@pytest.fixture
def told() -> Told:
    return Told()


def test_a_lease_that_was_cut_short_is_seen(told: Told) -> None:
    told.pass_to(1)
    told.tell("leased", "a")
    told.pass_to(LEASE_MS)

    assert told.tell("worker_lost") == ["a worker keeps a task for a whole lease"]


def test_under_the_former_rules_nothing_of_it_is_promised() -> None:
    told = Told(IN_FORCE_FROM - 1)
    told.tell("leased", "a")

    assert told.tell("worker_lost") == []


def test_a_task_for_a_silent_worker_is_seen(told: Told) -> None:
    told.pass_to(LEASE_MS)

    assert told.tell("leased", "a") == ["a silent worker gets no new tasks"]


@pytest.mark.parametrize("command", [Heartbeat("worker", (), "node1"), Complete("a", 1, b"")])
def test_a_task_for_a_worker_that_was_heard_is_right(told: Told, command: Heartbeat) -> None:
    told.tell("leased", "a")
    told.pass_to(LEASE_MS - 1)
    told.losses.note_commands([(command, None)])
    told.pass_to(LEASE_MS)

    assert told.tell("leased", "b") == []


def test_a_suspect_beside_another_task_is_seen(told: Told) -> None:
    told.lose("a", "b")
    told.tell("leased", "c")

    assert told.tell("leased", "a") == ["a suspected task runs alone"]


@pytest.mark.parametrize(
    ("kind", "error", "is_cleared"),
    [("retrying", "broken", True), ("released", None, True), ("retrying", "timeout", False)],
)
def test_a_suspect_is_one_until_its_worker_ends_a_run(
    told: Told, kind: str, error: str | None, *, is_cleared: bool
) -> None:
    told.lose("a", "b")
    told.tell("leased", "a")
    told.tell(kind, "a", error)
    told.tell("leased", "c")

    assert told.tell("leased", "a") == ([] if is_cleared else ["a suspected task runs alone"])


def test_a_neighbour_that_is_charged_is_seen(told: Told) -> None:
    for _ in range(3):
        told.lose("a", "b")
    told.tell("leased", "a")

    assert told.tell("failed", "a", "the worker was lost 3 times while it ran only this task") == [
        "a task is blamed for a lost worker only if it ran alone"
    ]


def test_a_task_that_kills_its_workers_for_ever_is_seen(told: Told) -> None:
    for _ in range(3):
        told.lose("a")
    told.tell("leased", "a")

    assert told.tell("released", "a", "worker lost") == [
        "a task that kills its workers finally fails"
    ]


def test_a_task_that_is_tried_again_has_killed_nobody_yet(told: Told) -> None:
    for _ in range(3):
        told.lose("a")
    told.tell("ready", "a")

    assert told.tell("released", "a", "worker lost") == []


def test_a_new_task_with_the_id_of_a_removed_suspect_is_no_suspect(told: Told) -> None:
    told.lose("a")
    told.tell("removed", "a")
    told.tell("leased", "b")

    assert told.tell("leased", "a") == []
