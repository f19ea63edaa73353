"""Bundles make many sets of limits cheap, and leave the order of the tasks as it is."""

import gc
import random

import pytest

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.ready import bundles
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.flow_control.test_random_histories import STEPS, History
from tests.cluster.state_machine.invariants import waiting_tasks
from tests.seeds import SEED

HOSTS = tuple(f"host{number}" for number in range(10))
SEEDS = [
    pytest.param(range(1), id="some"),
    pytest.param(range(1, 3), id="more", marks=pytest.mark.long),
    pytest.param(range(SEED, SEED + 100), id="new", marks=pytest.mark.search),
]


def crawl(driver, concurrency=1, tenant=None):
    driver.limit("shared", concurrency=concurrency)
    for host in HOSTS:
        driver.limit(host, concurrency=1)
        driver.submit(host, tenant=tenant, limits=((host, 1), ("shared", 1)))


def waiters(machine):
    return list(machine.state.flow.by_key["shared"].limiter(None).waiters)


def test_all_hosts_wait_for_their_common_limit_as_one(driver):
    crawl(driver)
    driver.worker(slots=3)

    assert len(waiters(driver.machine)) == 1
    assert driver.work_off() == list(HOSTS)
    assert waiters(driver.machine) == []


@pytest.mark.parametrize("tenant", [None, "acme"])
def test_all_hosts_of_a_tenant_wait_for_its_limit_as_one(driver, tenant):
    crawl(driver, concurrency=5, tenant=tenant)
    driver.queue(tenant_concurrency=2)
    driver.worker(slots=9)

    (limiter,) = waiters(driver.machine)[0].queue.tenant_limiters.values()
    assert (len(limiter.waiters), driver.running()) == (1, list(HOSTS[:2]))
    driver.queue()
    assert driver.running() == list(HOSTS[:5])


def test_a_host_that_later_tasks_keep_busy_saves_only_the_limit_of_its_own_tenant(driver):
    driver.queue(tenant_concurrency=1)
    driver.submit("running", tenant="acme")
    crawl(driver, concurrency=5, tenant="acme")
    driver.submit("later", tenant="b", limits=(("host0", 1),))
    driver.worker(slots=9)

    driver.complete("running")
    driver.submit("other", tenant="c", limits=(("host1", 1), ("shared", 1)))
    assert driver.running() == ["later", "other"]
    driver.complete("later")
    assert driver.running() == ["other", "host0"]


def test_a_lane_that_its_tenant_s_bundle_lacks_is_found(driver):
    driver.queue(tenant_concurrency=1)
    crawl(driver, tenant="acme")

    waiters(driver.machine)[0].by_tenant["acme"].size -= 1

    assert any("in the wrong place" in each for each in waiting_tasks.check(driver.machine.state))


def test_a_snapshot_of_version_4_keeps_a_bundle_that_has_become_small():
    driver = FlowDriver(version=4)
    crawl(driver)
    driver.entry(*map(Cancel, HOSTS[2:]))

    assert len(waiters(copy_of(driver.machine))) == 1


def test_bundles_begin_with_the_first_task_after_the_upgrade_to_version_4():
    driver = FlowDriver(version=3)
    crawl(driver)
    driver.do(RaiseVersion(4))
    assert len(waiters(driver.machine)) == len(waiters(copy_of(driver.machine))) == len(HOSTS)

    driver.submit("next", limits=(("host0", 1), ("shared", 1)))

    assert len(waiters(driver.machine)) == 1


def test_a_bundle_yields_to_a_saving_as_one(driver):
    driver.submit("running", limits=(("shared", 1),))
    driver.submit("large", limits=(("shared", 2),))
    crawl(driver, concurrency=2)
    driver.worker(slots=3)

    driver.machine = copy_of(driver.machine)

    assert len(driver.machine.state.groups.yielded) == 1
    assert driver.work_off() == ["running", "large", *HOSTS]


def test_a_saving_of_one_host_does_not_delay_the_others(driver):
    driver.submit("running", limits=(("host0", 1),))
    driver.submit("large", limits=(("host0", 2),))
    crawl(driver)
    driver.limit("host0", concurrency=2)

    driver.worker(slots=3)

    assert driver.running() == ["running", "host1"]


def test_a_member_that_later_tasks_keep_from_its_host_saves_the_common_limit(driver):
    driver.submit("running", limits=(("shared", 1),))
    crawl(driver)
    driver.submit("later", "last", limits=(("host0", 1),))
    driver.worker(slots=3)

    driver.complete("running")
    assert driver.running() == ["later"]
    driver.complete("later")
    assert driver.running() == ["host0"]


class CrowdedHistory(History):
    limits = "llmno"
    demands = (
        *History.demands[1:],
        *[(("l", units), (own, 1)) for own in "mnop" for units in (1, 1, 2)],
        (("m", 2), ("n", 1)),
    )


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
def test_limits_are_exact_and_copies_agree(seeds, monkeypatch):
    monkeypatch.setattr(bundles, "BUNDLED_MIN", 2)
    for seed in seeds:
        history = CrowdedHistory(seed)
        for _ in range(STEPS):
            history.step()


def random_crawl(seed):
    """Which tasks run after each step."""
    rng, driver = random.Random(seed), FlowDriver()
    for name in ("shared", *HOSTS[:5]):
        rate = rng.choice((None, None, Rate(3, 1_000, 2)))
        driver.limit(name, concurrency=rng.randint(2, 4), rate=rate, per_tenant=rng.random() < 0.2)
    driver.queue(max_concurrency=rng.choice((None, 3)), tenant_concurrency=rng.choice((None, 1, 2)))
    queues, tenants = rng.choice(((("default", "other"), (None,)), (("default",), "ab")))
    driver.worker("all", rng.randint(1, 3), queues=queues)
    driver.worker("some", 2, types=("t",))
    for number in range(80):
        running = driver.running()
        yield running
        if rng.random() < 0.55:
            names = (rng.choice(HOSTS[:5]), "shared")[: rng.choice((1, 2, 2, 2))]
            limits = tuple((name, rng.choice((1, 1, 1, 2))) for name in names)
            place = {"queue": rng.choice(queues), "tenant": rng.choice(tenants)}
            driver.submit(f"t{number}", type=rng.choice("tttu"), limits=limits, **place)
        elif running and rng.random() < 0.7:
            driver.complete(rng.choice(running))
        else:
            driver.after(150)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
def test_the_same_tasks_start_as_without_bundles(seeds, monkeypatch):
    for seed in seeds:
        monkeypatch.setattr(bundles, "BUNDLED_MIN", 1_000)
        expected = list(random_crawl(seed))
        monkeypatch.setattr(bundles, "BUNDLED_MIN", 3)

        assert list(random_crawl(seed)) == expected, f"seed {seed}"


def test_a_sub_queue_that_was_bundled_before_its_turn_obeys_the_common_limit(driver):
    driver.worker(slots=3)
    for name in ("shared", *HOSTS):
        driver.limit(name, concurrency=1)
    tasks = [
        NewTask.of(host, "t", b"", "json", limits=((host, 1), ("shared", 1))) for host in HOSTS
    ]

    driver.do(Submit(tuple(tasks)))

    assert driver.running() == ["host0"]


@pytest.mark.parametrize(
    ("sentence", "fault"),
    [
        ("lacks a member", lambda bundle: setattr(bundle.in_order.first, "bundle", None)),
        (
            "does not match its members",
            lambda bundle: bundle.in_order.remove(bundle.in_order.first),
        ),
        ("in the wrong place", lambda bundle: setattr(bundle.in_order.first, "order", 0)),
    ],
)
def test_a_planted_fault_is_found(driver, sentence, fault):
    crawl(driver)

    fault(*waiters(driver.machine))

    assert any(sentence in each for each in waiting_tasks.check(driver.machine.state))


@pytest.mark.parametrize("tenant", [None, "acme"])
def test_a_replaced_state_keeps_no_bundle(driver, tenant):
    driver.queue(tenant_concurrency=1)
    crawl(driver, tenant=tenant)
    driver.submit("next", tenant="other", limits=(("host0", 1), ("shared", 1)))
    driver.worker()
    records = waiters(driver.machine)

    for _ in driver.machine.become(StateMachine()):
        pass

    assert [each for each in gc.get_referrers(records[0]) if each is not records] == []
