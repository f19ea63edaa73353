"""A queue wants a slot for each task that runs, or that lacks nothing but a worker."""

import random

import pytest

from quorate.base.values.new_task import Batching, TypeOptions
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.read_only import wanted_slots
from quorate.cluster.state_machine.read_only.wanted_slots import (
    CountMissingSlots,
    CountWantedSlots,
)
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Leave,
    Offer,
    PauseQueue,
    SetTypeOptions,
)
from quorate.cluster.state_machine.scheduling.queries import CountWorkerSlots
from quorate.cluster.state_machine.tasks.commands import Fail
from tests.cluster.state_machine.scheduling.test_batches import BatchDriver

API = (("api", 1),)
HOURLY = Rate(1, 3_600_000)


@pytest.fixture
def driver():
    return BatchDriver()


def wanted(driver, queue="default", now_ms=0):
    return driver.machine.answer(CountWantedSlots((queue,), now_ms))[queue]


def test_tasks_count_without_workers_whatever_they_require(driver):
    driver.submit("a", "b")
    driver.submit("c", type="other", requires=("gpu",))

    assert (wanted(driver), wanted(driver, "unknown")) == (3, 0)


def test_a_delayed_task_counts_once_it_is_due(driver):
    driver.submit("a", delay_ms=500)
    assert wanted(driver) == 0

    driver.after(500)
    assert wanted(driver) == 1


def test_a_key_counts_once(driver):
    driver.submit("a", "b", "c", key="k")
    driver.submit("d", "e", key="l")

    assert wanted(driver) == 2


def test_a_prefetched_task_counts_once(driver):
    driver.register()
    driver.do(Offer("w", 1, 1, True, ahead=(("t", 2),)))
    driver.submit(*"abcde")

    driver.complete("a")

    assert (driver.session().leased_ahead, wanted(driver)) == (2, 4)


@pytest.mark.parametrize("stop", [PauseQueue("default"), BeginMaintenance()])
def test_only_running_tasks_count_while_none_may_start(driver, stop):
    driver.worker()
    driver.submit("a", "b", "c")

    driver.do(stop)

    assert wanted(driver) == 1


@pytest.mark.parametrize("settings", [{}, {"rate": HOURLY}, {"tenant_rate": HOURLY}])
def test_99_tasks_behind_a_rate_want_no_slot_until_it_opens(driver, settings):
    driver.limit("api", concurrency=9, rate=None if settings else HOURLY)
    driver.queue(**settings)
    driver.submit(*map(str, range(100)), limits=API)
    driver.worker()
    driver.complete("0")
    driver.do(Leave("w"))
    assert wanted(driver) == 0

    driver.after(driver.machine.next_deadline().cluster_ms)
    assert wanted(driver) == 1


def test_a_burst_recovers_without_log_entries(driver):
    driver.queue(rate=Rate(1, 1_000, burst=5))
    driver.worker(slots=4)
    driver.submit(*map(str, range(20)))

    assert [wanted(driver, now_ms=ms) for ms in (0, 999, 1_000, 60_000)] == [5, 5, 6, 9]


@pytest.mark.parametrize(("units", "slots"), [(1, 7), (3, 2), (8, 0)])
def test_tasks_count_as_far_as_their_units_fit(driver, units, slots):
    driver.limit("api", concurrency=7)

    driver.submit(*"abcdefghij", limits=(("api", units),))

    assert wanted(driver) == slots


def test_a_paused_limit_wants_no_slot(driver):
    driver.limit("api", concurrency=5)
    driver.worker()
    driver.submit("a", "b", limits=API)
    driver.submit("c", limits=API, queue="other")

    driver.do(Fail("a", driver.token("a"), "429", retry_after_ms=500, pause="api"))

    assert wanted(driver) == 0


def test_each_queue_counts_all_free_units_of_a_shared_limit(driver):
    driver.limit("api", concurrency=2)
    driver.submit("a", "b", "c", limits=API)
    driver.submit("x", "y", "z", limits=API, queue="other")

    assert (wanted(driver), wanted(driver, "other")) == (2, 2)


@pytest.mark.parametrize("per_tenant", [False, True])
@pytest.mark.parametrize("settings", [{"concurrency": 1}, {"rate": Rate(1, 1_000)}])
def test_a_queue_gets_its_turn_at_a_limit_that_another_keeps_full(driver, settings, per_tenant):
    driver.limit("api", per_tenant=per_tenant, **settings)
    driver.submit("a", "b", limits=API)
    driver.worker("busy", slots=9, queues=("other",))
    driver.submit("x", "y", "z", limits=API, queue="other")
    driver.complete("x")
    driver.after(1_000)
    assert (driver.running(), wanted(driver)) == (["y"], 1)

    driver.worker()
    driver.complete("y")
    driver.after(1_000)
    assert driver.running() == ["a"]


@pytest.mark.slow
def test_blocked_tenants_do_not_hide_other_tasks(driver, monkeypatch):
    monkeypatch.setattr(wanted_slots, "VISITS_MAX", 10)
    driver.queue(tenant_rate=HOURLY._replace(burst=2))
    driver.limit("api", concurrency=1)
    driver.worker(types=("t",))
    for n in range(12):
        driver.submit(f"a{n}", f"b{n}", f"c{n}", tenant=f"spent{n}")
    driver.work_off()
    assert wanted(driver) == 0

    for n in range(12):
        driver.submit(f"d{n}", type="u", tenant=f"sharing{n}", limits=API)
    driver.submit("x", "y", type="u", tenant="last")
    assert wanted(driver) == 3


def declare_batches(driver, *batching):
    driver.do(SetTypeOptions(("t",), (TypeOptions("t", batch=Batching(*batching)),)))


@pytest.mark.parametrize("seed", range(12))
def test_a_queue_wants_as_many_slots_as_its_batches_then_fill(driver, seed):
    choice, size, per_tenant = random.Random(seed).choice, 2 + seed % 5, seed % 2 == 0
    declare_batches(driver, size, 0, per_tenant)
    driver.limit("api", concurrency=choice((1, 3)), per_tenant=True)
    driver.submit("single", "another", type="u")
    for n in range(25):
        key, limits = choice((None, None, "k")), choice(((), API))
        driver.submit(str(n), tenant=choice((None, "a", "b")), key=key, limits=limits)
    counts = [wanted(driver)]

    for name, slots in (("v", 3), ("w", 99)):
        driver.batcher(name, slots, size, 0, per_tenant)
        counts.append(wanted(driver))

    assert counts == [len(driver.groups("v") + driver.groups("w"))] * 3


def test_items_that_gather_want_a_slot_after_their_wait_although_the_worker_has_left(driver):
    declare_batches(driver, 3, 1_000, False)
    driver.batcher()
    driver.submit("a", "b")
    driver.do(Leave("w"))
    assert wanted(driver) == 0

    driver.skip()
    assert wanted(driver) == 1


def test_slots_are_missing_only_for_tasks_that_could_start(driver):
    driver.worker()
    driver.submit("a", "b", key="k")
    driver.submit("c")

    assert driver.machine.answer(CountMissingSlots(("default",))) == {"default": 1}


def test_a_draining_worker_offers_no_slots_to_its_queue(driver):
    for name, slots in {"v": 2, "w": 3, "x": 4}.items():
        driver.worker(name, slots)
    driver.do(Drain("x"))

    assert driver.machine.answer(CountWorkerSlots(("default", "b"))) == {"default": 5, "b": 0}
