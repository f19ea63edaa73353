"""The checks for unresponsive workers detect each violation in a synthetic series of events."""

from __future__ import annotations

import pytest

from quorate.base.values.events import Event
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Register
from quorate.cluster.state_machine.tasks.commands import Complete
from tests.workloads.lost_workers.invariants import Losses

LEASE_MS = 15_000


class Told:
    """Feeds events to the `Losses` checker one by one, and returns the violated invariants."""

    def __init__(self) -> None:
        self.machine = StateMachine(lease_ms=LEASE_MS)
        self.losses = Losses(self.machine)
        self._entries = 0
        self._enter(RaiseVersion(NEWEST_VERSION), 0)
        self.losses.note_commands([(Register("worker", "", (), (), (), 1, "node1"), None)])

    def _enter(self, command: RaiseVersion | Tick, ms: int) -> None:
        self._entries += 1
        times = {"cluster_time_ms": ms, "wall_time_ms": ms}
        self.machine.apply_entry((command,), index=self._entries, term=1, **times)

    def pass_to(self, ms: int) -> None:
        """Advance the time, as if all timers due until then had run."""
        self._enter(Tick(), ms)
        self.losses.before()

    def tell(self, kind: str, task: str | None = None) -> list[str]:
        """Pass one event about `worker` and *task* to the checker. Return its violations."""
        now_ms = self.machine.cluster_time_ms
        event = Event(1, 1, 1, now_ms, kind, task_id=task, worker_id="worker")
        return [rule for rule, _ in self.losses.check_event(event)]


@pytest.fixture
def told() -> Told:
    return Told()


def test_a_lease_that_was_cut_short_is_seen(told: Told) -> None:
    told.pass_to(1)
    told.tell("leased", "a")
    told.pass_to(LEASE_MS)

    assert told.tell("worker_lost") == ["a worker keeps a task for a whole lease"]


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
