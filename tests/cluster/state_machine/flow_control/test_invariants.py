"""The invariant checks find errors in the data of flow control. Snapshots keep this data."""

import gc
from contextlib import suppress

import pytest

from quorate.base.values.new_task import Unique, UniqueAmong
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.settings import QueueSettings, Rate
from quorate.cluster.state_machine.unique.records import UniqueTasks
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.invariants import CHECKS, check

API = (("api", 1),)


@pytest.fixture
def state(driver):
    """A state with a unique task, and tasks held back by a key, a limit or tenant fairness."""
    driver.limit("api", concurrency=2, rate=Rate(1_000, 1_000, 9))
    driver.limit("own", concurrency=1, per_tenant=True)
    driver.queue("default", max_length=99, tenant_concurrency=2)
    driver.worker("w", slots=4)
    driver.submit("a", "b", "c", tenant="acme", limits=API)
    driver.submit("d", "e", tenant="other", limits=(("own", 1),))
    driver.submit("keyed", "behind", "last", key="k")
    driver.submit("unique", unique=Unique(b"d", UniqueAmong.RECENT, 1_000), tenant="acme")
    driver.submit("plain")
    return driver.machine.state


def queue(state):
    return state.tables.queues.by_name["default"]


def task(state, task_id):
    return state.tables.tasks[task_id]


def limited(state):
    """The sub-queue of the tasks that name the limit `api`."""
    (partition,) = state.ready.partitions.values()
    return partition.limited["t"][API]


def limiter(state):
    return state.flow.by_key["api"].limiters[None]


def forget_a_key(state):
    del queue(state).keys["k"]


def swap_the_owner(state):
    queue(state).keys["k"].owner = task(state, "behind")


def let_nobody_wait(state):
    queue(state).keys["k"].waiting = None


def run_behind_its_key(state):
    task(state, "behind").status = TaskStatus.RETRYING


def copy_the_defaults(state):
    queue(state).settings = QueueSettings()


def keep_a_limiter(state):
    limiters = queue(state).tenant_limiters
    limiters["gone"] = Limiter(("tenant", "default", "gone"), 1, None, limiters, "gone")


def forget_the_limiters_of_a_limit(state):
    state.flow.by_key["own"].limiters.clear()


def change(read, name, value):
    return lambda state: setattr(read(state), name, value)


FAULTS = {
    "no queue contains the keys": forget_a_key,
    "the key 'k' has the wrong owner": swap_the_owner,
    "the wrong tasks wait for the key 'k'": let_nobody_wait,
    "a task that waits for the key 'k' is not pending": run_behind_its_key,
    "has a copy of the default settings": copy_the_defaults,
    "in use, which is wrong": change(limiter, "used", 7),
    "is stored although no task or timer needs it": keep_a_limiter,
    "running tasks use unknown limiters": forget_the_limiters_of_a_limit,
    "the timers of limiters do not match": change(limiter, "timer", (1, ("x", "", ""))),
    "a waiter counts 7 closed limiters": change(limited, "closed_limiters", 7),
    "counts 7 blocked waiters": change(limiter, "blocked_waiters", 7),
    "has the wrong open/closed state": change(limiter, "concurrency", 9),
    "lists a waiter whose limiters do not include it": change(limited, "limiters", ()),
    "queue.tenants is None": change(queue, "tenants", None),
    "tenant acme is not registered": change(
        lambda state: limited(state).lanes["acme"], "turn", None
    ),
    "its tenants do not match": lambda state: queue(state).tenants.by_name.popitem(),
    "the index of unfinished unique": lambda state: state.of(UniqueTasks).unfinished.clear(),
    "the list of recent submissions": lambda state: state.of(UniqueTasks).recent.clear(),
    "queues counted with settings": change(lambda state: state.tables.queues, "with_settings", 7),
    "counts 7 sub-queues": change(lambda state: limited(state).partition, "count", 7),
    "under the wrong limits": change(limited, "limits", ()),
    "its order does not match its lanes": lambda state: (
        limited(state).lanes["acme"].__setattr__("sort_key", 5)
    ),
    "its sort key differs from that of its first lane": change(limited, "sort_key", 5),
    "lane None is stored under acme": change(
        lambda state: limited(state).lanes["acme"], "tenant", None
    ),
    "its order does not match": change(
        lambda state: next(iter(limited(state).partition.sub_queues.values())), "order", 5
    ),
}


def test_a_sound_state_breaks_nothing(driver, state):
    assert check(driver.machine) == []
    assert state.of(UniqueTasks).recent


@pytest.mark.parametrize("sentence", FAULTS)
def test_a_planted_fault_is_found(state, sentence):
    FAULTS[sentence](state)

    found = []
    for rule in CHECKS:
        with suppress(KeyError, AssertionError):  # Some faults make other checks impossible.
            found.extend(rule(state))
    assert any(sentence in each for each in found), found


def test_a_copy_keeps_the_rates(driver):
    driver.limit("api", rate=Rate(1, 9_000))
    driver.submit("a", "b", limits=API)
    driver.worker(slots=2)

    driver.machine = copy_of(driver.machine)

    assert driver.running() == ["a"]
    driver.after(8_999)
    assert driver.running() == ["a"]
    driver.after(1)
    assert driver.running() == ["a", "b"]


def test_what_a_match_left_undone_is_still_to_do(driver, monkeypatch):
    # With no work budget, the scheduler cannot finish matching tasks to workers.
    monkeypatch.setattr(timers, "UNITS_MAX", 0)
    driver.limit("api", concurrency=2)
    driver.worker("w", 1)
    driver.submit("a", "b", limits=API)

    driver.machine = copy_of(driver.machine)
    monkeypatch.undo()
    driver.after(0)

    assert driver.running() == ["a"]


@pytest.mark.parametrize("read", [queue, limited, limiter, lambda state: task(state, "behind")])
@pytest.mark.usefixtures("state")
def test_nothing_of_what_was_replaced_is_kept(driver, read):
    records = [read(driver.machine.state)]

    for _ in driver.machine.become(StateMachine()):
        pass

    assert [each for each in gc.get_referrers(records[0]) if each is not records] == []
