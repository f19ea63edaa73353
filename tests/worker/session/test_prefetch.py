"""Tasks that wait in a worker for a slot, and results that are sent together."""

from __future__ import annotations

import pytest

from quorate.worker.outcomes import STOPPED, Completed
from quorate.worker.session.held_leases import BATCHED_BYTES_MAX
from quorate.worker.session.prefetch import (
    RUNS_MIN,
    TASKS_MAX,
    WAIT_SECONDS_MAX,
    Prefetcher,
)
from quorate.worker.session.slots import Slots
from tests.worker.session.test_session import Wire


def measured(ahead: Prefetcher, seconds: float, runs: int = 2_000) -> int:
    for _ in range(runs):
        ahead.measure("t", seconds)
    return ahead.counts.get("t", 0)


@pytest.mark.parametrize("seconds", [0.002, 0.02, 0.06, 0.099])
def test_a_worker_asks_for_up_to_200_ms_of_work(seconds):
    tasks = measured(Prefetcher(Slots(4)), seconds)

    assert 0.09 <= tasks * seconds / 4 <= 0.2


def test_longer_tasks_are_prefetched_only_for_many_slots():
    assert measured(Prefetcher(Slots(4)), 0.15) == 0
    assert measured(Prefetcher(Slots(4, ["t"])), 0.15) > 100
    assert measured(Prefetcher(Slots(4, ["t"])), 0.21) == 0


def test_a_worker_asks_for_no_long_or_hardly_known_tasks() -> None:
    assert measured(Prefetcher(Slots(1_000)), 0.21) == 0
    assert measured(Prefetcher(Slots(4)), 0.0, RUNS_MIN - 1) == 0


def test_a_type_that_becomes_slow_is_dropped_after_few_runs() -> None:
    ahead = Prefetcher(Slots(4))
    assert measured(ahead, 0.0) == TASKS_MAX

    assert measured(ahead, 1.0, 2) == 0


def test_one_short_run_is_enough_for_a_further_type_unless_it_was_slow():
    ahead = Prefetcher(Slots(4))
    measured(ahead, 0.001)
    ahead.measure("slow", 5)
    ahead.forget()
    measured(ahead, 0.001)

    ahead.measure("new", 0.001)
    ahead.measure("slow", 0.001)

    assert set(ahead.counts) == {"t", "new"}


def test_a_worker_prefetches_each_of_its_types():
    wire = Wire(slots=1)
    wire.session.connected()
    wire.actions()
    wire.answer("register", 201, {"worker_id": "w1", "heartbeat_seconds": 5})
    wire.actions()
    for token in range(600):
        lease = {"id": f"t{token}", "lease_token": token, "cancel_requested": False}
        wire.session.leases.accept([{**lease, "type": f"type{token % 300}"}])
        wire.session.finished(token, Completed(None))
    wire.actions()

    wire.answer("offer")

    assert len(wire.actions()[0].body["ahead"]) == 300


@pytest.fixture
def wire() -> Wire:
    """A worker with one slot that prefetches tasks. Task 1 is running, and tasks 2 to 4 wait."""
    wire = Wire(slots=1)
    wire.session.connected()
    wire.actions()
    wire.answer("register", 201, {"worker_id": "w1", "heartbeat_seconds": 5})
    wire.actions()
    wire.answer("offer")
    for token in range(100, 100 + RUNS_MIN):
        wire.lease(token)
        wire.session.finished(token, Completed(None))
        said = wire.said()
        wire.answer("complete")
    assert ("offer", "w1", 2, 1, {"t": 64}) in said
    wire.answer("offer")
    wire.lease(1, 2, 3, 4)
    assert wire.said() == [("start", 1)]
    return wire


RETURNED = [("release", f"t{token}", token) for token in (2, 3, 4)]


def test_the_next_task_starts_before_the_last_result_is_sent(wire: Wire) -> None:
    wire.session.finished(1, Completed(7))

    assert wire.said() == [("start", 2)]


def test_tasks_behind_a_slow_handler_are_returned(wire: Wire) -> None:
    assert wire.session.return_overdue() == WAIT_SECONDS_MAX
    wire.now += WAIT_SECONDS_MAX

    assert wire.session.return_overdue() == 0
    assert wire.said() == [*RETURNED, ("offer", "w1", 3, 1)]


def test_a_blocked_worker_neither_renews_nor_starts_its_waiting_tasks(wire: Wire) -> None:
    assert wire.session.leases.renewed == {1}
    wire.now += 60

    wire.session.finished(1, Completed(7))

    assert wire.said() == [*RETURNED, ("offer", "w1", 3, 1), ("complete", "t1", 1, 7)]


def test_a_draining_worker_returns_its_waiting_tasks(wire: Wire) -> None:
    wire.session.drain()

    assert wire.said()[1:4] == RETURNED


def test_cancelled_and_lost_tasks_never_start(wire: Wire) -> None:
    wire.order(cancel=["t2"], lost=[3])
    wire.session.finished(1, Completed(7))

    assert wire.said()[:2] == [("release", "t2", 2), ("start", 4)]


def test_a_handler_whose_lease_is_lost_keeps_its_slot_until_it_ends(wire: Wire) -> None:
    wire.order(lost=[1])
    assert ("start", 2) not in wire.said()

    wire.session.finished(1, STOPPED)
    assert ("start", 2) in wire.said()


def test_results_wait_for_the_last_batch_only_while_more_tasks_wait(wire: Wire) -> None:
    leases = wire.session.leases
    wire.session.finished(1, Completed(7))
    leases.send_batch()
    wire.session.finished(2, Completed(8))
    was_due = leases.is_batch_due

    wire.session.finished(3, Completed(9))

    assert (was_due, leases.is_batch_due) == (False, True)
    leases.send_batch()
    assert wire.said()[-1] == ("complete_batch", [("t2", 2, 8), ("t3", 3, 9)])


def test_results_wait_until_half_of_the_prefetched_tasks_are_done(wire):
    wire.session.finished(1, Completed(7))
    was_due = wire.session.leases.is_batch_due

    wire.session.finished(2, Completed(8))

    assert (was_due, wire.session.leases.is_batch_due) == (False, True)


def test_a_result_does_not_wait_for_a_slow_handler(wire):
    wire.session.finished(1, Completed(7))
    wire.now += WAIT_SECONDS_MAX

    wire.session.return_overdue()

    assert wire.session.leases.is_batch_due


def test_the_result_of_a_task_with_a_timeout_waits_for_no_other(wire):
    wire.session.leases.waiting[2].lease["timeout"] = 1
    wire.lease(5, 6, 7)

    for token in (1, 2):
        wire.session.finished(token, Completed(7))

    assert wire.session.leases.is_batch_due


@pytest.mark.parametrize(
    ("status", "value", "again"), [(200, {"refused": [2]}, [2]), (400, {}, [1, 2])]
)
def test_refused_results_are_sent_alone(
    wire: Wire, status: int, value: object, again: list[int]
) -> None:
    wire.session.finished(1, Completed(7))
    wire.session.finished(2, Completed(7))
    wire.session.leases.send_batch()
    wire.actions()

    wire.answer("complete_batch", status, value)

    assert wire.said() == [("complete", f"t{token}", token, 7) for token in again]


def test_sent_and_collected_results_are_repeated_on_the_next_connection(wire: Wire) -> None:
    wire.session.finished(1, Completed(7))
    wire.session.leases.send_batch()
    wire.session.finished(2, Completed(8))
    wire.actions()

    wire.reconnect()

    offer = ("offer", "w1", 3, 1, (1, 2, 3, 4), {"t": 64})
    assert wire.said() == [offer, ("complete", "t1", 1, 7), ("complete", "t2", 2, 8)]


def test_a_large_result_is_sent_alone(wire: Wire) -> None:
    wire.session.finished(1, Completed("large", BATCHED_BYTES_MAX + 1))

    assert wire.said()[0] == ("complete", "t1", 1, "large")


@pytest.mark.parametrize(("seconds_left", "is_due"), [(1.5, False), (0.5, True)])
def test_a_result_waits_for_others_while_over_a_second_of_its_timeout_is_left(
    wire, seconds_left, is_due
):
    wire.session.leases.waiting[2].lease["timeout"] = seconds_left + 0.05
    wire.lease(5, 6, 7)
    wire.session.finished(1, Completed(7))
    wire.now += 0.05

    wire.session.finished(2, Completed(7))

    assert wire.session.leases.is_batch_due == is_due


def test_a_worker_prefetches_tasks_with_timeouts_too(wire):
    wire.reconnect()

    assert wire.actions()[0].body["ahead_timeouts"]
