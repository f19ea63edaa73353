"""Prefetching: the tasks that a worker leases beyond its slots, and what happens if it is lost."""

from __future__ import annotations

import pytest

from quorate.base.values.constants import SLOTS_MAX
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings
from quorate.cluster.state_machine.scheduling.commands import Drain, Heartbeat, Offer, SuspendNode
from quorate.cluster.state_machine.scheduling.scheduler import PREFETCH_BYTES_MAX
from quorate.cluster.state_machine.tasks.commands import Complete, Release
from tests.cluster.state_machine.conftest import Driver


def join(driver: Driver, worker_id: str = "w", ahead: int = 2) -> None:
    """Add a worker with one slot, and fill the slot with a task whose id is *worker_id*."""
    driver.register(worker_id)
    driver.do(Offer(worker_id, 1, 1, is_standing=True, ahead=(("t", ahead),)))
    driver.submit(worker_id)


@pytest.fixture
def busy(driver: Driver) -> Driver:
    join(driver)
    return driver


def test_a_worker_gets_tasks_ahead_only_when_it_reports_an_outcome(busy: Driver) -> None:
    busy.submit(*"abcd")
    assert busy.held() == ["w"]

    busy.complete("w")

    assert busy.held() == ["a", "b", "c"]
    session = busy.session()
    assert session is not None
    assert (session.current_tasks, session.leased_ahead) == (("a",), 2)


def test_older_rules_lease_nothing_ahead() -> None:
    driver = Driver(2)
    join(driver)
    driver.submit(*"abc")

    driver.complete("w")

    assert driver.held() == ["a"]


def test_free_slots_are_filled_first_and_then_workers_take_turns(busy: Driver) -> None:
    join(busy, "v")
    busy.register("idle")
    busy.submit(*"abcdef")

    outcomes = [Complete(task_id, busy.token(task_id), b"") for task_id in "wv"]
    busy.entry(*outcomes, Offer("idle", 1, 1, is_standing=True))

    assert ["".join(busy.held(each)) for each in ("w", "v", "idle")] == ["adf", "be", "c"]


@pytest.mark.parametrize(
    "fields",
    [
        {"type": "other"},
        {"limits": (("api", 1),)},
        {"timeout_ms": 60_000},
        {"ttl_ms": 1_000},
        {"payload": bytes(PREFETCH_BYTES_MAX + 1)},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_some_tasks_wait_for_a_free_slot_and_are_not_overtaken(busy: Driver, fields) -> None:
    busy.do(SetLimit("api", LimitSettings(concurrency=9)))
    busy.submit("a")
    busy.submit("special", **fields)
    busy.submit("b")

    busy.complete("w")
    assert busy.held() == ["a"]

    busy.complete("a")
    assert busy.held() == ["special", "b"]


@pytest.mark.parametrize(("last_key", "held"), [("other", ["a", "b", "c"]), ("k", ["a"])])
def test_a_task_with_a_key_is_prefetched_unless_others_wait_for_it(busy, last_key, held):
    busy.submit("a")
    busy.submit("b", key="k")
    busy.submit("c", key=last_key)

    busy.complete("w")

    assert busy.held() == held


@pytest.mark.parametrize(
    ("command", "held"),
    [
        (SetQueue("default", QueueSettings(max_concurrency=9)), ["a"]),
        (Offer("w", 2, 1, is_standing=True), ["a"]),
        (Offer("w", 2, 0, is_standing=True, ahead=(("t", 2),)), []),
        (Offer("w", 2, 1, is_standing=False, ahead=(("t", 2),)), []),
        (Heartbeat("w", (1,), "n1", blocked_slots=1), []),
        (Drain("w"), []),
        (SuspendNode("n1"), []),
    ],
)
def test_these_commands_end_leasing_ahead(busy: Driver, command, held) -> None:
    busy.submit(*"abc")
    busy.do(command)

    busy.complete("w")

    assert busy.held() == held


def test_a_worker_never_holds_more_than_one_entry_can_return(busy: Driver) -> None:
    busy.do(Offer("w", 2, 1, is_standing=True, ahead=(("t", SLOTS_MAX),)))
    busy.submit(*map(str, range(SLOTS_MAX + 5)))

    busy.complete("w")

    assert len(busy.held()) == SLOTS_MAX


def test_a_returned_task_is_no_attempt_and_stays_in_its_queue(busy: Driver) -> None:
    busy.submit(*"ab")
    busy.complete("w")

    busy.do(Release("b", busy.token("b")))

    assert (busy.status("b"), busy.task("b").attempts) == ("pending", 0)


def test_tasks_ahead_of_a_lost_worker_are_no_suspects(busy: Driver) -> None:
    busy.submit(*"abc")
    busy.complete("w")

    busy.after(15_000)
    assert [busy.task(each).error is not None for each in "abc"] == [True, False, False]


def test_a_task_that_may_have_crashed_a_worker_is_not_leased_ahead_again(busy: Driver) -> None:
    busy.do(Offer("w", 2, 1, is_standing=True, ahead=(("t", 3),)))
    busy.submit(*"abcd")
    busy.complete("w")
    busy.after(15_000)
    busy.complete("a")
    join(busy, "v")

    busy.complete("b")

    assert busy.held("v") == ["c"]
