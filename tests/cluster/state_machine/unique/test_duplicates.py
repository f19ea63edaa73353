"""Which earlier task a submission duplicates depends on its tenant and on the queues it may see."""

import pytest

from quorate.base.values.new_task import Idempotency, NewTask, Policy, Unique, UniqueAmong
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, RemoveDead, Retry, Submit
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver

HOUR = Unique(b"d", UniqueAmong.RECENT, 3_600_000)
UNIQUES = (Unique(b"d", UniqueAmong.WAITING), Unique(b"d", UniqueAmong.UNFINISHED), HOUR)
KEYED = Unique(b"d", UniqueAmong.UNFINISHED, in_queue=False)
BRIEFLY = Policy(retention_ms=1_000)
NAMES = (
    *({"unique": unique._replace(in_queue=False)} for unique in UNIQUES),
    {"idempotency": Idempotency("k", b"body")},
)


@pytest.fixture
def driver():
    return FlowDriver()


def new(task_id, **fields):
    return NewTask.of(task_id, "t", b"{}", "json", **fields)


def submitted(driver, task_id, *visible, **fields):
    """Submit a task to a copy of the state. Return the id in the reply, or the refusal."""
    driver.machine = copy_of(driver.machine)
    limited = {"visible": visible} if visible else {}
    reply = driver.do(Submit((new(task_id, **fields),), **limited))
    return reply.tasks[0].task_id if hasattr(reply, "tasks") else reply.refusal


def finish_and_remove(driver, task_id):
    driver.worker(task_id, queues=(driver.task(task_id).queue,))
    driver.complete(task_id)
    driver.after(1_000)
    assert driver.find(task_id) is None


@pytest.mark.parametrize("unique", UNIQUES)
def test_equal_tasks_of_different_tenants_are_no_duplicates(driver, unique):
    tenants = ("north", "south", None) * 2

    found = [submitted(driver, f"t{n}", unique=unique, tenant=of) for n, of in enumerate(tenants)]

    assert found == ["t0", "t1", "t2"] * 2


@pytest.mark.parametrize("later", [{"delay_ms": 1}, {"run_at_ms": 1}])
@pytest.mark.parametrize("unique", UNIQUES[:2])
def test_each_task_of_a_chain_submits_one_next_run(driver, unique, later):
    origins = {"a": None, "b": "a", "again": "a", "c": "b", "stranger": None}

    found = [
        submitted(driver, id_, unique=unique, origin=by, **later) for id_, by in origins.items()
    ]

    assert found == ["a", "b", "b", "c", "c"]


@pytest.mark.parametrize(
    ("version", "unique", "delay_ms"),
    [(10, UNIQUES[1], 1), (NEWEST_VERSION, UNIQUES[1], 0), (NEWEST_VERSION, HOUR, 1)],
    ids=["under older rules", "at once", "within its period"],
)
def test_a_task_that_submits_itself_gets_itself(version, unique, delay_ms):
    driver = FlowDriver(version)
    submitted(driver, "a", unique=unique)

    assert submitted(driver, "b", unique=unique, origin="a", delay_ms=delay_ms) == "a"


def pages(driver, unique, *submissions):
    """The id in the reply to each submission, which is an id, an origin and data."""
    tasks = (new(id_, unique=unique, origin=by)._replace(payload=d) for id_, by, d in submissions)
    return [driver.do(Submit((task,))).tasks[0].task_id for task in tasks]


@pytest.mark.parametrize("size", [1, 5_000])
def test_a_task_submits_itself_once_for_its_next_page(driver, size):
    one, two, three = (digit * size for digit in (b"1", b"2", b"3"))
    submissions = ("a", None, one), ("same", "a", one), ("b", "a", two), ("again", "a", two)

    found = pages(driver, KEYED, *submissions, ("stranger", None, three), ("c", "b", three))

    assert found == ["a", "a", "b", "b", "b", "c"]


@pytest.mark.parametrize(
    ("version", "unique"),
    [(11, KEYED), (NEWEST_VERSION, HOUR._replace(in_queue=False)), (NEWEST_VERSION, UNIQUES[1])],
    ids=["under older rules", "within its period", "equal data in other bytes"],
)
def test_other_bytes_do_not_always_make_a_next_page(version, unique):
    assert pages(FlowDriver(version), unique, ("a", None, b"1"), ("b", "a", b"2")) == ["a", "a"]


@pytest.mark.parametrize("unique", UNIQUES)
def test_the_tenant_counts_within_a_batch(driver, unique):
    tasks = [new(f"t{n}", unique=unique, tenant=of) for n, of in enumerate("nsns")]

    reply = driver.do(Submit(tuple(tasks)))

    assert [each.task_id for each in reply.tasks] == ["t0", "t1", "t0", "t1"]


@pytest.mark.parametrize("unique", UNIQUES)
def test_a_task_from_version_3_matches_for_its_own_tenant(unique):
    driver = FlowDriver(3)
    submitted(driver, "a", unique=unique, tenant="north")
    assert submitted(driver, "b", unique=unique, tenant="south") == "a"

    driver.do(RaiseVersion(NEWEST_VERSION))

    assert submitted(driver, "c", unique=unique, tenant="south") == "c"
    assert submitted(driver, "d", unique=unique, tenant="north") == "a"


@pytest.mark.parametrize(("version", "for_south"), [(3, "a"), (NEWEST_VERSION, "b")])
def test_a_period_from_version_3_outlives_its_task(version, for_south):
    """If the task was removed before the upgrade, its tenant is not known."""
    driver = FlowDriver(3)
    submitted(driver, "a", unique=HOUR, tenant="north", policy=BRIEFLY)
    driver.do(RaiseVersion(version))
    finish_and_remove(driver, "a")

    driver.do(RaiseVersion(NEWEST_VERSION))

    assert submitted(driver, "b", unique=HOUR, tenant="south") == for_south
    assert submitted(driver, "c", unique=HOUR, tenant="north") == "a"


def test_a_period_from_version_3_does_not_replace_a_later_one():
    driver = FlowDriver(3)
    submitted(driver, "a", unique=HOUR, policy=BRIEFLY)
    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.after(10)
    submitted(driver, "b", unique=HOUR._replace(period_ms=5), delay_ms=5_000)

    finish_and_remove(driver, "a")

    assert submitted(driver, "c", unique=HOUR) == "b"


def cancel(driver):
    driver.do(Cancel("a"))


def cancel_and_wait(driver):
    cancel(driver)
    driver.after(1_000)


def purge(driver):
    driver.do(PurgeQueue("o", "default"))


def delete_dead(driver):
    driver.worker()
    driver.fail("a", retry=False)
    driver.do(RemoveDead("a"))


def delete_completed(driver):
    driver.worker()
    driver.complete("a")
    driver.do(ActOnTasks("o", OperationKind.DELETE, TaskFilter(queue="default")))


@pytest.mark.parametrize("end", [cancel, cancel_and_wait, purge, delete_dead, delete_completed])
@pytest.mark.parametrize(
    ("before", "after", "found"),
    [(3, 3, "a"), (3, NEWEST_VERSION, "b"), (NEWEST_VERSION, NEWEST_VERSION, "b")],
)
def test_a_period_ends_when_its_task_is_cancelled_or_deleted(end, before, after, found):
    driver = FlowDriver(before)
    submitted(driver, "a", unique=HOUR, policy=BRIEFLY)
    driver.do(RaiseVersion(after))

    end(driver)

    assert submitted(driver, "b", unique=HOUR) == found
    assert submitted(driver, "c", unique=HOUR) == found


def test_a_period_outlives_the_retention_of_its_task(driver):
    submitted(driver, "a", unique=HOUR, policy=BRIEFLY)

    finish_and_remove(driver, "a")

    assert submitted(driver, "b", unique=HOUR) == "a"


def test_a_period_goes_on_if_its_cancelled_task_is_retried(driver):
    submitted(driver, "a", unique=HOUR, policy=BRIEFLY)
    cancel(driver)

    driver.do(Retry("a"))
    finish_and_remove(driver, "a")

    assert submitted(driver, "b", unique=HOUR) == "a"


def test_deleting_an_older_task_leaves_the_period_of_a_newer_one(driver):
    submitted(driver, "a", unique=HOUR, policy=BRIEFLY)
    cancel(driver)
    submitted(driver, "b", unique=HOUR, policy=BRIEFLY)

    finish_and_remove(driver, "b")

    assert (driver.find("a"), submitted(driver, "c", unique=HOUR)) == (None, "b")


def test_another_task_with_the_same_id_does_not_end_a_period(driver):
    submitted(driver, "a", unique=HOUR, policy=BRIEFLY)
    finish_and_remove(driver, "a")
    submitted(driver, "a", queue="other")

    cancel(driver)

    assert submitted(driver, "b", unique=HOUR) == "a"


@pytest.mark.parametrize("name", NAMES)
@pytest.mark.parametrize("version", [3, 10])
def test_a_name_matches_only_in_visible_queues(name, version):
    driver = FlowDriver(version)
    submitted(driver, "a", queue="shop.eu", **name)
    driver.do(RaiseVersion(10 if "unique" in name else NEWEST_VERSION))

    assert submitted(driver, "b", "payroll", queue="payroll", **name) == "b"
    assert submitted(driver, "c", "payroll", queue="payroll", **name) == "b"
    assert submitted(driver, "d", "shop.*", queue="shop.us", **name) == "a"
    assert submitted(driver, "e", queue="other", **name) == "b"


@pytest.mark.parametrize("name", NAMES[2:])
def test_the_name_of_a_removed_task_stays_in_its_queue(driver, name):
    submitted(driver, "a", queue="shop", policy=BRIEFLY, **name)

    finish_and_remove(driver, "a")

    assert submitted(driver, "b", "payroll", queue="payroll", **name) == "b"
    assert submitted(driver, "c", "shop", queue="shop", **name) == "a"


def test_an_idempotency_key_conflicts_only_with_visible_bodies(driver):
    def keyed(task_id, body, *visible, queue):
        return submitted(driver, task_id, *visible, queue=queue, idempotency=Idempotency("k", body))

    assert [keyed(each, each.encode(), each, queue=each) for each in "abc"] == ["a", "b", "c"]
    assert keyed("d", b"b", "a", queue="a") == "idempotency_conflict"
    assert keyed("e", b"b", queue="b") == "b"
    driver.after(86_400_000)
    assert keyed("f", b"f", queue="f") == "f"


def test_a_key_from_version_3_whose_task_is_gone_matches_only_the_same_body():
    driver = FlowDriver(3)
    key = Idempotency("k", b"body")
    submitted(driver, "a", idempotency=key)
    purge(driver)
    driver.do(RaiseVersion(NEWEST_VERSION))
    other = key._replace(body=b"other")

    assert submitted(driver, "b", "default", idempotency=key) == "a"
    assert submitted(driver, "c", idempotency=other) == "idempotency_conflict"
    assert submitted(driver, "d", "shop", queue="shop", idempotency=other) == "d"


def test_a_hidden_id_is_a_conflict(driver):
    submitted(driver, "a", queue="shop")

    assert submitted(driver, "a", "shop", queue="shop") == "a"
    assert driver.do(Submit((new("a", queue="payroll"),), ("payroll",)))[:2] == (
        "id_conflict",
        "the id a is in use: use another id",
    )
