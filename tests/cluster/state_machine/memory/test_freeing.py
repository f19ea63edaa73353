"""A replaced state is freed without garbage collection of reference cycles."""

import gc
import random
import sys
from itertools import pairwise

import pytest

from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.task_index import PAGE_BITS
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.sorted_records import BLOCK_RECORDS
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.replaying import ENTRIES, SEED, step
from tests.cluster.state_machine.workload import entries


@pytest.fixture(autouse=True)
def _no_collector():
    gc.disable()
    yield
    gc.enable()


def test_nothing_of_what_was_replaced_is_kept(driver):
    driver.worker("w", slots=2)
    driver.register("lost")
    driver.submit("runs", "waits", "waits-too", "other", timeout_ms=5, ttl_ms=9, requires=())
    driver.submit("gpu", requires=("gpu",), type="x")
    driver.submit("later", delay_ms=100)
    driver.fail("runs", retry=False)
    driver.do(Cancel("other"))
    driver.do(Leave("lost"))
    tables = driver.machine.state.tables
    records = [*tables.listing, *tables.workers.values()]
    assert len(records) == 7

    for _ in driver.machine.become(StateMachine()):
        pass

    assert [gc.get_referrers(record) for record in records] == [[records]] * len(records)


def test_no_suspect_of_what_was_replaced_is_kept(driver):
    driver.worker("lost", slots=2)
    driver.submit("a", "b")
    driver.after(15_000)
    tasks = [*driver.machine.state.tables.listing]

    for _ in driver.machine.become(StateMachine()):
        pass

    assert [gc.get_referrers(task) for task in tasks] == [[tasks]] * 2


def test_no_step_frees_more_than_a_block_of_those_that_wait(driver):
    driver.submit(*(f"t{n}" for n in range(3 * BLOCK_RECORDS)))

    steps = list(driver.machine.become(StateMachine()))

    assert len(steps) > 3


def test_no_step_frees_more_than_a_page_of_tasks(driver):
    page = 1 << PAGE_BITS
    driver.submit(*(f"t{n}" for n in range(4 * page)))
    # All tasks share this `TaskSpec` object, so its reference count shows how many tasks are left.
    spec = driver.machine.state.task("t0").spec

    held = [sys.getrefcount(spec) for _ in driver.machine.become(StateMachine())]

    assert held[0] - held[-1] >= 4 * page
    assert max(before - after for before, after in pairwise(held)) <= page


def test_the_new_state_is_there_at_once(driver):
    driver.submit("a")
    held = StateMachine()

    held.become(driver.machine)

    assert held.state is driver.machine.state


@pytest.mark.slow
def test_a_state_in_which_every_feature_is_used_leaves_no_task_or_worker():
    machine = StateMachine()
    for index, raw in enumerate(entries(random.Random(SEED), ENTRIES), start=1):
        step(machine, raw, index)
    state = machine.state
    records = [*state.all_tasks(), *state.all_workers()]

    for _ in machine.become(StateMachine()):
        pass

    assert [each for each in gc.get_referrers(*records) if not isinstance(each, tuple)] == [records]
