"""Keys from a backup keep duplicates out, and never replace those of the cluster."""

import pytest

from quorate.base.values.new_task import (
    Extras,
    Idempotency,
    NewTask,
    TaskSpec,
    Unique,
    UniqueAmong,
)
from quorate.cluster.state_machine.idempotency.records import slot_of
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit

KEY = SavedKey("old", "default", b"d", slot_of("k"))
UNIQUE = SavedKey("old", "default", b"d")
RECENT = UNIQUE._replace(among="recent", period_ms=9_000, left_ms=5_000)
OPTIONS = {
    KEY: {"idempotency": Idempotency("k", b"d")},
    UNIQUE: {"extras": Extras(unique=Unique(b"d", UniqueAmong.UNFINISHED))},
    RECENT: {"extras": Extras(unique=Unique(b"d", UniqueAmong.RECENT, 9_000))},
}


def submit(driver, task_id, key=None):
    new = NewTask(task_id, b"1", TaskSpec("t", "j"), **OPTIONS.get(key, {}))
    return driver.do(Submit((new,))).tasks[0].task_id


@pytest.mark.parametrize("key", OPTIONS)
def test_a_copied_key_leads_to_its_task(driver, key):
    submit(driver, "old")

    assert driver.do(CopyKeys((key, key))) == ("", "")

    driver.reload()
    assert submit(driver, "new", key) == "old"


@pytest.mark.parametrize("key", OPTIONS)
def test_a_twin_keeps_its_key_and_is_named_only_in_its_queue(driver, key):
    driver.do(CopyKeys((key,), is_dry_run=True))
    submit(driver, "twin", key)

    assert driver.do(CopyKeys((key._replace(queue="other"),), is_dry_run=True)) == ("",)
    assert driver.do(CopyKeys((key,))) == ("twin",)
    assert submit(driver, "new", key) == "twin"


@pytest.mark.parametrize(("key", "answer"), [(KEY, "old"), (RECENT, "old"), (UNIQUE, "new")])
def test_keys_and_periods_need_no_task(driver, key, answer):
    driver.do(CopyKeys((key,)))

    assert submit(driver, "new", key) == answer


@pytest.mark.parametrize("key", [UNIQUE, RECENT])
def test_a_cancelled_task_keeps_no_equal_one_out(driver, key):
    submit(driver, "old")
    driver.do(Cancel("old"))

    driver.do(CopyKeys((key,)))

    assert submit(driver, "new", key) == "new"


def test_a_copied_period_replaces_that_of_a_cancelled_twin_in_the_same_memory(driver):
    submit(driver, "twin", RECENT)
    driver.do(Cancel("twin"))
    before = driver.machine.bytes_used

    driver.do(CopyKeys((RECENT,)))

    assert (driver.machine.bytes_used, submit(driver, "new", RECENT)) == (before, "old")


def test_a_full_cluster_refuses_keys(driver):
    driver.do(BeginTerm("node1", memory_bytes_max=1))

    assert "memory_bytes_max" in driver.do(CopyKeys((KEY,))).detail
