"""Pools find the worker that a scan would find, and tags that no task requires change nothing."""

import random

import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.scheduling import scheduler
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Leave
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import waiting_tasks
from tests.seeds import SEED

QUEUES = ("default", "other")
SEEDS = [
    pytest.param(range(2), id="some"),
    pytest.param(range(SEED, SEED + 100), id="new", marks=pytest.mark.search),
]


def random_work(seed, version, *, tags, requires=((),), copy_every=1_000):
    """The events of each step. *tags* gives a worker's tags from its number."""
    rng, driver = random.Random(seed), FlowDriver(version)
    driver.queue(max_concurrency=rng.choice((None, 4)), weight=rng.choice((1, 1, 2)))
    tenants = (None,) if seed % 2 else "abc"
    for number in range(50):
        workers = [*driver.machine.state.tables.workers]
        chance, running = rng.random(), driver.running()
        if len(workers) < 6:
            # A queue without tasks puts some of the workers with tags into a second team.
            queues = (*QUEUES, "unused") if tags(number) and number % 3 == 0 else QUEUES
            driver.worker(f"w{number}", rng.randint(1, 3), queues=queues, tags=tags(number))
        elif chance < 0.05:
            driver.do(Leave(rng.choice(workers)))
        elif chance < 0.15:
            driver.do(Heartbeat(rng.choice(workers), (), rng.choice(("n1", "n2"))))
        elif chance < 0.75 and running:
            driver.complete(rng.choice(running))
        else:
            choices = {"queue": QUEUES, "tenant": tenants, "requires": requires}
            drawn = [{key: rng.choice(each) for key, each in choices.items()} for _ in range(3)]
            tasks = [
                NewTask.of(f"{number}-{n}", "t", b"", "", **one) for n, one in enumerate(drawn)
            ]
            driver.do(Submit(tuple(tasks)))
        yield driver.events
        if not number % copy_every:
            driver.machine = copy_of(driver.machine)


@pytest.mark.slow
@pytest.mark.parametrize("version", [3, 4, NEWEST_VERSION])
@pytest.mark.parametrize("seeds", SEEDS)
def test_workers_with_tags_of_their_own_get_the_same_tasks_as_workers_without(seeds, version):
    for seed in seeds:
        tagged = random_work(seed, version, tags=lambda number: (f"tag{number}",))

        assert list(tagged) == list(random_work(seed, version, tags=lambda _: ())), f"seed {seed}"


@pytest.mark.slow
@pytest.mark.parametrize("version", [4, NEWEST_VERSION])
@pytest.mark.parametrize("seeds", SEEDS)
def test_loading_snapshots_changes_no_decision(seeds, version, monkeypatch):
    mixed = {"tags": lambda n: ("xyz"[n % 3], f"tag{n}"), "requires": ((), (), ("x",), ("y",))}
    for seed in seeds:
        monkeypatch.setattr(scheduler, "LEASES_MAX", 1_000 if seed % 3 else 1)
        copied = random_work(seed, version, copy_every=5, **mixed)

        assert list(copied) == list(random_work(seed, version, **mixed)), f"seed {seed}"


def test_the_reason_for_waiting_counts_the_blocked_slots_of_a_whole_pool():
    driver = FlowDriver()
    for name, queue in zip("abc", ("default", *QUEUES), strict=True):
        driver.worker(name, tags=(name,), queues=(queue,))
        driver.do(Heartbeat(name, (), "n1", blocked_slots=1))

    driver.submit("task")

    assert " 2 " in driver.task("task").waiting_detail


def test_a_task_behind_its_key_has_workers_although_it_has_no_pool():
    driver = FlowDriver()
    driver.worker(tags=("gpu",))
    driver.submit("first", key="k")

    driver.submit("served", key="k", requires=("gpu",))
    driver.submit("unserved", key="k", requires=("tpu",))

    assert [driver.waits_for("served"), driver.waits_for("unserved")] == ["key", "worker"]


@pytest.mark.parametrize(
    ("sentence", "fault"),
    [
        ("its pools do not match", lambda pool: pool.groups.clear()),
        ("its teams do not match", lambda pool: pool.teams.places.clear()),
        ("a pool has missed a change", lambda pool: pool.teams.changed.clear()),
    ],
)
def test_a_planted_fault_is_found(driver, sentence, fault):
    driver.worker()
    driver.submit("a")
    (partition,) = driver.machine.state.ready.partitions.values()

    fault(*partition.pools.values())

    assert any(sentence in each for each in waiting_tasks.check(driver.machine.state))


@pytest.mark.parametrize("version", [3, 4, NEWEST_VERSION])
def test_tenants_take_turns_from_the_batch_that_brings_the_first_tenant(version):
    driver = FlowDriver(version)
    driver.worker(slots=2)
    tenants = {"a": None, "b": None, "c": "acme"}

    driver.do(Submit(tuple(NewTask.of(id_, "t", b"", "", tenant=tenants[id_]) for id_ in tenants)))

    assert driver.running() == ["a", "c"]


def test_an_unfinished_pass_forgets_a_group_that_is_gone(monkeypatch):
    driver = FlowDriver()
    monkeypatch.setattr(timers, "UNITS_MAX", 0)
    driver.worker()

    driver.do(Leave("w"))

    assert not driver.machine.state.groups.fresh


def test_a_worker_with_many_types_skips_the_tasks_of_other_types(driver):
    driver.submit("other", type="other")
    driver.worker(types=("a", "b", "t"))
    assert driver.held() == []
    driver.submit("first", "second")

    assert driver.work_off() == ["first", "second"]
