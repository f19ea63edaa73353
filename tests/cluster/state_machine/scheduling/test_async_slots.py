"""A worker's first 100 leases of its async types need none of its slots."""

import pytest

from quorate.cluster.state_machine.scheduling.commands import Drain, Offer
from tests.cluster.state_machine.invariants import check

ASYNC = {"async_types": ("z", "t")}


def submit(driver, count, type_="t"):
    driver.submit(*[f"{type_}{number}" for number in range(count)], type=type_)


def test_async_tasks_fill_their_own_slots_and_then_the_others(driver):
    driver.worker(slots=2, **ASYNC)
    submit(driver, 1, "plain")
    submit(driver, 110)
    assert len(driver.held()) == 102

    driver.complete("t0")

    session = driver.session()
    assert driver.held()[-1] == "t101"
    assert (len(session.running), session.slots_used, session.async_slots_used) == (102, 2, 100)


def test_other_tasks_get_only_the_slots(driver):
    driver.worker(slots=2, **ASYNC)
    submit(driver, 5)
    submit(driver, 5, "plain")
    assert driver.held()[5:] == ["plain0", "plain1"]

    driver.complete("t0")
    assert len(driver.held()) == 6
    driver.complete("plain0")
    assert driver.held()[-1] == "plain2"


def test_the_worker_with_fewer_async_tasks_gets_the_next(driver):
    driver.worker("a", slots=4, **ASYNC)
    submit(driver, 10, "z")
    driver.worker("b", slots=4, **ASYNC)

    submit(driver, 30)

    assert (len(driver.held("a")), len(driver.held("b"))) == (20, 20)


def test_an_async_task_runs_although_a_task_before_it_is_prefetched(driver):
    driver.register(**ASYNC)
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("plain", 2), ("t", 2))))
    submit(driver, 3, "plain")
    submit(driver, 1)

    driver.complete("plain0")

    assert driver.held() == ["plain1", "plain2", "t0"]
    assert driver.session().current_tasks == ("plain1", "t0")


def test_a_session_gains_them_after_an_upgrade_but_not_for_its_batches(driver):
    driver.register()
    driver.do(Offer("w", 1, 1, is_standing=True, batching=(("z", 5, 0, False),)))
    submit(driver, 3)
    assert len(driver.held()) == 1

    driver.register(**ASYNC)

    assert (len(driver.held()), driver.session().async_types) == (3, ("t",))


def test_an_async_type_is_not_run_in_batches(driver):
    submit(driver, 3)
    driver.register(**ASYNC)

    driver.do(Offer("w", 1, 1, is_standing=True, batching=(("t", 5, 0, False),)))

    assert [lease.batch for lease in driver.leases()] == [None] * 3


@pytest.mark.parametrize("is_stopping", [False, True])
def test_the_loss_of_the_worker_counts_against_all_of_them(driver, is_stopping):
    driver.worker(**ASYNC)
    submit(driver, 3)
    driver.do(Drain("w", is_stopping=is_stopping))

    for _ in range(3):
        driver.after(60_000)

    error = None if is_stopping else "the worker was lost once while it ran this task"
    assert {(driver.task(f"t{n}").error or ":").partition(":")[0] or None for n in range(3)} == {
        error
    }


def test_a_wrong_count_is_found(driver):
    driver.worker(**ASYNC)
    submit(driver, 1)
    driver.machine.state.tables.workers["w"].async_types = ("z",)

    assert "worker w has a wrong count of async leases" in check(driver.machine)
