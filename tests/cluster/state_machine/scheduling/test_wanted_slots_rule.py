"""A queue wants as many slots as the reference scheduler fills when it gets enough workers."""

import os
import random
from collections import Counter
from itertools import combinations
from math import inf

import pytest

from quorate.cluster.state_machine.read_only import wanted_slots
from quorate.cluster.state_machine.read_only.wanted_slots import CountWantedSlots
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.ready import bundles
from quorate.cluster.state_machine.snapshot.writer import dump
from tests.cluster.state_machine import reference_scheduler as model
from tests.cluster.state_machine.flow_control.busy_entries import CrowdedWork, Work
from tests.cluster.state_machine.scheduling.judging import cluster_of
from tests.cluster.state_machine.scheduling.test_rule import SEED, WORKLOADS, apply

pytestmark = pytest.mark.skipif(
    bool(os.environ.get("QUORATE_TEST_COMPILED")), reason="bugs cannot be planted in compiled code"
)


def with_endless_worker(state, queue):
    """The model, with one worker that takes all of *queue*. Each suspect could have its own."""
    cluster = cluster_of(state)
    cluster.tasks = [task for task in cluster.tasks + cluster.suspects if task.queue == queue]
    tags = tuple({tag for task in cluster.tasks for tag in task.requires})
    cluster.workers, cluster.suspects = [model.Worker("w", (queue,), (), tags, True, ())], []
    return cluster


def start_all(cluster):
    count = 0
    while lease := model.next_lease(cluster):
        count += 1
        cluster.tasks.remove(lease[0])
        for limit, units in lease[0].needs.items():
            limit.free -= units
            limit.busy_until_ms = max(limit.busy_until_ms, cluster.now_ms)
            limit.busy_until_ms += units * limit.interval_ms
            limit.last_place = None
    return count


def is_order_irrelevant(tasks):
    """Whether all need single units, and of any two limits in common one covers the other."""
    users = {}
    for task in tasks:
        for limit, units in task.needs.items():
            if units > 1:
                return False
            users.setdefault(limit, set()).add(task)
            limit.last_place = None  # Saved units count as free.
    return all(a <= b or b <= a or not a & b for a, b in combinations(users.values(), 2))


def most_starts(tasks):
    """No order starts more: each task is counted against its tightest limit."""

    def room(limit):
        return min(limit.free, limit.burst if limit.interval_ms else inf) if limit else inf

    tightest = Counter(min(task.needs, key=room, default=None) for task in tasks)
    return sum(min(count, room(limit)) for limit, count in tightest.items())


def judge(state, queue, wanted):
    """Check one number, and return the kind of the case."""
    tasks = [task for task in state.all_tasks() if task.spec.queue == queue]
    running = sum(task.status == "processing" for task in tasks)
    cluster = with_endless_worker(state, queue)
    waiting = model.in_line(cluster)
    admitted = [task for task in waiting if model.is_admitted(cluster, task)]
    if not admitted:
        may_compete = not running and any(task.named for task in waiting)
        assert running <= wanted <= running + may_compete
        return "blocked" if waiting else "nothing waits"
    assert running < wanted <= running + most_starts(admitted)
    is_exact, starts = is_order_irrelevant(waiting), start_all(cluster)
    if is_exact:
        assert wanted == running + starts
        return "all start" if starts == len(waiting) else "some start"
    return "by order: same" if wanted == running + starts else "by order: other"


def machines(seed):
    """The machine of a workload, after each entry."""
    work = (CrowdedWork if seed % 2 else Work)(seed)
    if seed % 3 == 0:
        work.demands = [(), (("api", 1),)]
    if seed % 7 < 2:  # Few tasks end, so the workers stay busy.
        work.steps += [work.submit, work.queue, work.limit]
    driver = work.driver
    for index, commands in enumerate(work.entries(), driver.index + 1):
        apply(driver.machine, index, commands, (driver.cluster_ms, driver.wall_ms))
        yield driver.machine


def count(machine):
    return machine.answer(CountWantedSlots(("default", "other", "third", "lost")))


def judge_all(seeds, monkeypatch):
    seen = Counter()
    for seed in seeds:
        monkeypatch.setattr(bundles, "BUNDLED_MIN", random.Random(seed).choice((1, 8)))
        for machine in machines(seed):
            seen.update(judge(machine.state, *each) for each in count(machine).items())
    return seen


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(6), id="some"),
        pytest.param(range(SEED, SEED + WORKLOADS), id="new", marks=pytest.mark.search),
    ],
)
@pytest.mark.timeout(3 * WORKLOADS)
def test_the_count_agrees_with_the_rule(seeds, monkeypatch):
    seen = judge_all(seeds, monkeypatch)

    assert set(seen) >= {"blocked", "all start", "some start", "by order: same"}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_a_count_that_is_cut_short_is_lower_but_not_zero(seed, monkeypatch):
    for looks, machine in enumerate(machines(seed)):
        whole = count(machine)
        with monkeypatch.context() as patch:
            patch.setattr(wanted_slots, "VISITS_MAX", looks % 12)
            short = count(machine)

        assert all(min(whole[name], 1) <= short[name] <= max(whole[name], 1) for name in whole)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_counting_changes_no_state(seed):
    for asked, other in zip(machines(seed), machines(seed), strict=True):
        count(asked)

        assert list(dump(asked)) == list(dump(other))


ADMITTED = Limiter.admitted
BUGS = {
    "lists do not share their limits": (
        Limiter,
        "admitted",
        lambda self, count, units, _, now_ms: ADMITTED(self, count, units, 0, now_ms),
    ),
    "an open rate admits all": (
        Limiter,
        "admitted",
        lambda self, count, *rest: count if self.rate else ADMITTED(self, count, *rest),
    ),
    "tenants have no limits": (
        Limiter,
        "admitted",
        lambda self, count, *rest: count if self.siblings else ADMITTED(self, count, *rest),
    ),
    "a list counts once": (
        Limiter,
        "admitted",
        lambda self, count, *rest: ADMITTED(self, min(count, 1), *rest),
    ),
    "running tasks are left out": (wanted_slots, "PROCESSING", "scheduled"),
    "suspects are left out": (
        wanted_slots,
        "chain",
        type("First", (wanted_slots.chain,), {"__new__": lambda _, first, __: first}),
    ),
}


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(bug, monkeypatch):
    monkeypatch.setattr(*BUGS[bug])

    with pytest.raises(AssertionError, match=r"^assert"):
        judge_all(range(60), monkeypatch)
