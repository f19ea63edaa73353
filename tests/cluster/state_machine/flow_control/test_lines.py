"""A limiter that opens for its waiters one by one starts the same tasks as if it opened for all."""

import random

import pytest

from quorate.cluster.state_machine.flow_control import lines
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.scheduling import scheduler
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.flow_control.test_bundles import CrowdedHistory
from tests.cluster.state_machine.flow_control.test_random_histories import QUEUES, STEPS
from tests.cluster.state_machine.invariants import flow_control
from tests.seeds import SEED

SEEDS = [
    pytest.param(range(1), id="some"),
    pytest.param(range(1, 3), id="more", marks=pytest.mark.long),
    pytest.param(range(SEED, SEED + 100), id="new", marks=pytest.mark.search),
]

API = (("api", 1),)
DEMANDS = (API, API, API, API, (), (("api", 2),), (("db", 1),), (*API, ("db", 1)))


def random_work(seed, copy_every=1_000, tenants=None):
    """The events of each step."""
    rng, driver = random.Random(seed), FlowDriver()
    for name in ("api", "db"):
        rate = rng.choice((None, None, Rate(5, 1_000, 3)))
        driver.limit(name, concurrency=rng.randint(2, 4), rate=rate)
    demands, places = rng.choice(((DEMANDS, None), (DEMANDS, 3), ((API, *[()] * 7), 2)))
    each = rng.choice((None, 1, 2)) if tenants else None
    driver.queue(max_concurrency=places, weight=rng.choice((1, 1, 1, 2)), tenant_concurrency=each)
    for tags in ("ab", "bc", "d"):
        driver.worker(tags, rng.randint(1, 2), queues=QUEUES, tags=tuple(tags))
    for number in range(70):
        if number < 10 or rng.random() < 0.4:
            place = {"queue": rng.choice(QUEUES), "requires": (rng.choice("abcde"),)}
            place["type"] = rng.choice("ttu")
            if tenants:
                place |= {"queue": "default", "tenant": rng.choice(tenants)}
            priority = rng.choice((4, 4, 9))
            driver.submit(f"t{number}", limits=rng.choice(demands), priority=priority, **place)
        elif driver.running() and rng.random() < 0.7:
            driver.complete(rng.choice(driver.running()))
        else:
            driver.after(450)
        yield driver.events
        if not number % copy_every:
            driver.machine = copy_of(driver.machine)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
@pytest.mark.parametrize("tenants", [None, (None, "a", "a", "b")], ids=["plain", "tenants"])
def test_the_same_tasks_start_as_without_lines(seeds, tenants, monkeypatch):
    for seed in seeds:
        monkeypatch.setattr(lines, "LINE_MIN", 1_000)
        expected = list(random_work(seed, tenants=tenants))
        monkeypatch.setattr(lines, "LINE_MIN", 1)

        assert list(random_work(seed, tenants=tenants)) == expected, f"seed {seed}"


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
def test_copies_agree_on_passes_that_stop_early(seeds, monkeypatch):
    monkeypatch.setattr(scheduler, "LEASES_MAX", 1)
    for seed in seeds:
        assert list(random_work(seed, copy_every=6)) == list(random_work(seed)), f"seed {seed}"


class HistoryWithFewTenants(CrowdedHistory):
    def new_task(self):
        task = super().new_task()
        return task._replace(spec=task.spec._replace(tenant=None)) if self.count % 15 else task


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
def test_limits_are_exact_and_copies_agree(seeds, monkeypatch):
    monkeypatch.setattr(lines, "LINE_MIN", 1)
    for seed in seeds:
        history = HistoryWithFewTenants(seed)
        for _ in range(STEPS):
            history.step()


def test_a_waiter_in_the_wrong_place_is_found(driver):
    driver.limit("api", concurrency=0)
    driver.submit("a", limits=API)
    state = driver.machine.state

    state.flow.by_key["api"].limiter(None).sorted_lines[None].first.line_key += 1

    assert any("its line does not match" in each for each in flow_control.check(state))


def test_a_task_that_arrives_as_a_rate_recovers_does_not_pass_the_line(driver):
    driver.limit("api", rate=Rate(1, 1_000))
    driver.worker(slots=3)
    driver.submit("first", "waiting", limits=API)
    driver.cluster_ms += 1_000

    driver.submit("new", type="other", limits=API)

    assert driver.running() == ["first", "waiting"]


def test_a_line_keeps_its_order_when_it_becomes_short_during_a_pass(driver):
    driver.limit("api", rate=Rate(3, 3_000, 3))
    driver.worker(slots=10)
    driver.submit(*"123", limits=API)
    for name in "abcd":
        driver.submit(name, type=name, limits=API)
    driver.submit("large", limits=(("api", 2),))

    driver.after(3_000)

    assert driver.running() == list("123abc")


def test_tenants_keep_their_turns_behind_many_tasks_that_wait_for_something_else(driver):
    for number in range(30):
        driver.submit(f"unserved{number}", tenant="c", requires=(f"tag{number}",))
    driver.limit("api", rate=Rate(1, 1_000))
    for name in ("a1", "a2", "a3", "b1", "b2"):
        driver.submit(name, type=name, tenant=name[0], limits=API)
    driver.worker(slots=9)
    driver.cluster_ms += 1_000

    driver.submit("b3", tenant="b", limits=API)
    driver.after(1_000)

    assert driver.running() == ["a1", "b1", "a2"]
