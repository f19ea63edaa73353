"""Tenants take turns within a queue, and queues with weights take turns too."""

import pytest

from tests.cluster.state_machine.flow_control.conftest import FlowDriver


def numbered(name, count):
    return [f"{name}{number}" for number in range(count)]


@pytest.mark.slow
def test_a_flood_of_one_tenant_delays_nobody_for_more_than_a_round(driver):
    driver.submit(*numbered("a", 100), tenant="a")
    driver.worker()
    driver.complete("a0")
    driver.submit(*numbered("b", 3), tenant="b")
    driver.submit(*numbered("c", 2), tenant="c")

    order = driver.work_off()

    assert sorted(order[1:4]) == ["a2", "b0", "c0"]
    assert sorted(order[4:7]) == ["a3", "b1", "c1"]
    assert [task for task in order if task.startswith("a")] == numbered("a", 100)[1:]


def test_tasks_without_a_tenant_are_one_of_them(driver):
    driver.submit(*numbered("plain", 3))
    driver.submit(*numbered("typed", 3), type="other")
    driver.submit(*numbered("a", 3), tenant="a")
    driver.worker()

    order = driver.work_off()

    assert [task[0] == "a" for task in order[1:6]] == [True, False, True, False, True]


@pytest.mark.slow
def test_who_submits_one_at_a_time_gains_nothing(driver):
    driver.submit(*numbered("flood", 20), tenant="flood")
    driver.worker()
    order = []
    for number in range(10):
        driver.submit(f"single{number}", tenant="single")
        while driver.status(f"single{number}") == "pending":
            order += driver.running()
            driver.complete(order[-1])
        order += driver.running()
        driver.complete(order[-1])

    assert sum(task.startswith("flood") for task in order) >= 10


@pytest.mark.slow
def test_weights_give_a_tenant_more_turns(driver):
    driver.queue(tenant_weights=(("big", 3),))
    driver.submit(*numbered("big", 30), tenant="big")
    driver.submit(*numbered("small", 30), tenant="small")
    driver.worker()

    order = driver.work_off()

    assert 28 <= sum(task.startswith("big") for task in order[:40]) <= 31


def test_priority_orders_the_tasks_of_a_tenant_only(driver):
    driver.submit("a-low", tenant="a", priority=0)
    driver.submit("a-high", tenant="a", priority=9)
    driver.submit(*numbered("b", 2), tenant="b", priority=9)
    driver.worker()

    order = driver.work_off()

    assert order.index("a-high") < order.index("a-low")
    assert order[1][0] != order[2][0]


def test_tenants_take_turns_across_types_and_tags(driver):
    driver.submit(*numbered("a", 4), tenant="a", type="x")
    driver.submit(*numbered("b", 4), tenant="b", type="y", requires=("gpu",))
    driver.worker(types=("x", "y"), tags=("gpu",))

    order = driver.work_off()

    assert [task[0] for task in order[1:7]] in (list("bababa"), list("ababab"))


@pytest.mark.slow
def test_queues_take_turns_by_weight(driver):
    driver.queue("big", weight=3)
    driver.submit(*numbered("small", 30), queue="small")
    driver.submit(*numbered("big", 30), queue="big")
    driver.worker(queues=("small", "big"))

    order = driver.work_off()

    assert 28 <= sum(task.startswith("big") for task in order[:40]) <= 31


def test_between_queues_with_weights_the_higher_priority_goes_first(driver):
    driver.queue("big", weight=100)
    driver.submit(*numbered("big", 3), queue="big")
    driver.submit("urgent", queue="small", priority=9)
    driver.worker(queues=("small", "big"))

    assert driver.running() == ["urgent"]


def test_a_suspect_counts_as_its_tenants_turn(driver):
    driver.submit("suspect", tenant="a")
    driver.worker("w")
    driver.submit(*numbered("a", 3), tenant="a")
    driver.submit(*numbered("b", 3), tenant="b")
    driver.after(20_000)
    driver.after(20_000)
    driver.worker("v")
    driver.after(0)

    assert "suspect" in driver.work_off("v")


def test_a_suspect_needs_no_other_tasks_of_its_tenant(driver):
    driver.limit("api", concurrency=1, per_tenant=True)
    driver.submit("suspect", tenant="a", limits=(("api", 1),))
    driver.worker("w")
    driver.after(20_000)
    driver.after(20_000)
    driver.submit(*numbered("b", 9), tenant="b")
    driver.worker("v")
    driver.after(0)

    assert "suspect" in driver.work_off("v")[:3]


def test_a_suspect_that_is_its_tenants_only_task_runs(driver):
    driver.submit("suspect", tenant="a")
    for worker_id in ("w", "v"):
        driver.worker(worker_id)
        driver.after(20_000)
        driver.after(20_000)
    driver.submit(*numbered("b", 3), tenant="b")
    driver.worker("u")
    driver.after(0)

    assert "suspect" in driver.work_off("u")


def test_tasks_without_a_tenant_take_turns_with_a_tenant_that_arrives_in_the_same_entry(driver):
    driver.worker(slots=4)
    driver.submit(*numbered("none", 4), delay_ms=100)
    driver.submit(*numbered("acme", 4), tenant="acme", delay_ms=100)

    driver.after(100)

    assert [task[:4] for task in driver.running()] == ["none", "acme", "none", "acme"]


def flood_with_own_workers(driver, types, **fields):
    """The tenants of the tasks in the order of their starts, if each type has its own worker."""
    for tenant, tasks in (("a", 6), ("b", 2)):
        for number in range(tasks):
            type_ = f"{tenant}{number % types}"
            driver.submit(
                f"{tenant}{number}", tenant=tenant, type=type_, requires=(type_,), **fields
            )
            if number < types:
                driver.worker(type_, tags=(type_,))
    started = ""
    while running := driver.running():
        started += running[0][0]
        driver.complete(running[0])
    return started


@pytest.mark.parametrize("types", [1, 6])
def test_tenants_take_turns_at_a_limit_even_if_their_workers_differ(driver, types):
    driver.limit("api", concurrency=1)

    assert flood_with_own_workers(driver, types, limits=(("api", 1),)) == "aababaaa"


@pytest.mark.parametrize("types", [1, 6])
def test_tenants_take_turns_at_a_queue_s_limit_even_if_their_workers_differ(driver, types):
    driver.queue(max_concurrency=1)

    assert flood_with_own_workers(driver, types) == "aababaaa"


def test_before_an_upgrade_the_older_task_starts_if_the_workers_differ():
    driver = FlowDriver(version=3)
    driver.queue(max_concurrency=1)

    assert flood_with_own_workers(driver, 1) == "aaaaaabb"


def test_a_task_that_yields_to_a_saving_does_not_keep_the_turn_from_other_tenants(driver):
    api = (("api", 1),)
    driver.limit("api", concurrency=1)
    driver.limit("db", concurrency=2)
    driver.worker("a", tags=("a",))
    driver.worker("b", tags=("b",))
    driver.worker("other", slots=5, queues=("other",))
    driver.submit("long", queue="other", limits=(("db", 1),))
    driver.submit("large", queue="other", limits=(("db", 2),))
    driver.submit("first", "second", queue="other", limits=api)
    driver.submit("yielding", tenant="a", requires=("a",), limits=(("db", 1),), priority=1)
    driver.submit("earlier", tenant="b", requires=("b",))
    driver.complete("earlier")
    driver.submit("urgent", tenant="b", requires=("b",), limits=api, priority=9)

    driver.complete("first")

    assert driver.running() == ["long", "urgent"]
