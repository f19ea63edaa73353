"""A `unique_key` counts within one type, queue and tenant."""

import pytest

from quorate.base.values.new_task import NO_EXTRAS, NewTask, TypeOptions
from quorate.base.values.rule_versions import SCOPED_KEYS_FROM
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.unique.test_duplicates import BRIEFLY, UNIQUES, finish_and_remove

KEYS = [unique._replace(in_queue=False) for unique in UNIQUES]
HOUR = KEYS[-1]
OTHERS = [{"type_": "erase"}, {"tenant": "south"}, {"origin_tenant": "south"}, {"queue": "other"}]
RENAMED = SetTypeOptions((), (TypeOptions("t", aliases=("u",)), TypeOptions("u", aliases=("t",))))


@pytest.fixture
def driver():
    return FlowDriver()


def new(task_id, unique, type_="t", origin_tenant=None, **fields):
    task = NewTask.of(task_id, type_, task_id.encode(), "json", unique=unique, **fields)
    extras = (task.extras or NO_EXTRAS)._replace(origin_tenant=origin_tenant)
    return task._replace(extras=extras) if origin_tenant else task


def submitted(driver, *tasks):
    driver.machine = copy_of(driver.machine)
    return "".join(each.task_id for each in driver.do(Submit(tasks)).tasks)


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("other", OTHERS)
def test_another_type_queue_or_tenant_has_its_own_task(driver, key, other):
    tasks = [new("a", key), new("b", key, **other), new("c", key), new("d", key, **other)]

    assert [submitted(driver, task) for task in tasks] == ["a", "b", "a", "b"]
    assert submitted(FlowDriver(), *tasks) == "abab"


@pytest.mark.parametrize("key", KEYS)
def test_a_derived_task_counts_for_the_tenant_of_its_origin(driver, key):
    submitted(driver, new("a", key, tenant="north"), new("o", None, tenant="north"))

    assert submitted(driver, new("b", key, origin="o")) == "a"


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("types", ["tu", "ut"])
def test_the_names_of_a_renamed_type_count_as_one(driver, key, types):
    tasks = [new(task_id, key, type_) for task_id, type_ in zip("ab", types, strict=True)]
    together = FlowDriver()
    together.do(RENAMED)
    submitted(driver, tasks[0])
    driver.do(RENAMED)

    assert submitted(driver, tasks[1]) == "a"
    assert submitted(together, *tasks) == "aa"


@pytest.mark.parametrize("key", KEYS)
@pytest.mark.parametrize("other", OTHERS)
@pytest.mark.parametrize("version", [3, SCOPED_KEYS_FROM - 1])
def test_a_stored_key_holds_for_its_own_task_after_the_upgrade(key, other, version):
    driver = FlowDriver(version)
    submitted(driver, new("a", key))
    assert submitted(driver, new("b", key, **other)) == "a"

    driver.do(RaiseVersion(SCOPED_KEYS_FROM))

    assert submitted(driver, new("c", key), new("d", key, **other)) == "ad"


@pytest.mark.parametrize(("removed_under", "other"), [(10, "a"), (SCOPED_KEYS_FROM, "c")])
@pytest.mark.parametrize("submitted_under", [10, SCOPED_KEYS_FROM])
def test_a_period_outlives_its_task(submitted_under, removed_under, other):
    """If the task was removed before the upgrade, its type is not known."""
    driver = FlowDriver(submitted_under)
    submitted(driver, new("a", HOUR, policy=BRIEFLY))
    driver.do(RaiseVersion(removed_under))
    finish_and_remove(driver, "a")

    driver.do(RaiseVersion(SCOPED_KEYS_FROM))

    expected = "a" + (other if submitted_under == 10 else "c")
    assert submitted(driver, new("b", HOUR), new("c", HOUR, "erase")) == expected


def test_the_origin_and_the_equal_task_are_found_in_the_archive():
    driver = Archiving()
    driver.do(Submit((new("a", HOUR, tenant="north"), new("o", None, tenant="north"))))
    driver.worker(slots=2)
    driver.complete("a")
    driver.complete("o")
    driver.after(600_000)
    assert driver.is_archived("a")
    assert driver.is_archived("o")

    (task,) = driver.do(Submit((new("b", HOUR, origin="o"),))).tasks

    assert (task.task_id, task.status) == ("a", "completed")


def test_a_cancel_ends_the_period(driver):
    submitted(driver, new("a", HOUR))

    driver.do(Cancel("a"))

    assert submitted(driver, new("b", HOUR)) == "b"


@pytest.mark.parametrize("key", KEYS[1:])
def test_a_copied_key_has_no_twin_of_another_type(driver, key):
    submitted(driver, new("a", key, origin_tenant="n"), new("b", None, "erase", origin_tenant="n"))
    saved = SavedKey("b", "default", key.digest, "", "n", key.among, key.period_ms, in_queue=False)
    saved = saved._replace(left_ms=key.period_ms)

    assert driver.do(CopyKeys((saved,), is_dry_run=True, types=("t",))) == ("a",)
    assert driver.do(CopyKeys((saved,), is_dry_run=True)) == ("a",)
    assert driver.do(CopyKeys((saved,), types=("erase",))) == ("",)
    assert submitted(driver, new("c", key, "erase", tenant="n")) == "b"


def test_a_copied_key_is_not_given_to_the_task_of_another_tenant(driver):
    submitted(driver, new("a", None, tenant="south"))

    driver.do(CopyKeys((SavedKey("a", "default", b"d", in_queue=False),), types=("t",)))

    assert submitted(driver, new("b", KEYS[1], tenant="south")) == "b"
