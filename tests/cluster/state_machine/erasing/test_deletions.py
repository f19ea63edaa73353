"""A deletion reaches derived tasks and the texts in events, and says what it leaves."""

import pytest

from quorate.base.values.new_task import Notify, Unique, UniqueAmong
from quorate.cluster.replication.event_stream import Watches
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.event_queries import EventsAfter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Submit
from tests.cluster.state_machine.archive.archiving import with_rows
from tests.cluster.state_machine.erasing.conftest import Leading
from tests.cluster.state_machine.forms import sources_only
from tests.cluster.state_machine.workflows.conftest import new, saved, sleep

ADDRESS = "ada@example.com"


def deleting(**wanted):
    return ActOnTasks("o", OperationKind.DELETE, TaskFilter(**wanted))


def outcome(driver):
    driver.settle()
    operation = driver.machine.answer(GetOperation("o"))
    return operation.done, operation.skipped


def test_a_notification_is_deleted_with_its_tenant(driver):
    driver.succeed("a", b'"%s"' % ADDRESS.encode(), tenant="acme", notify=Notify("hook"))

    driver.do(deleting(tenant="acme"))

    assert driver.ids() == []
    assert not driver.has(ADDRESS)


def test_tasks_are_derived_through_origins_parents_and_dependencies(driver):
    driver.put("plain")
    driver.do(Submit((new("a", tenant="acme"), new("dependant", depends_on=("a", "plain")))))
    driver.put("submitted", origin="a")
    driver.put("foreign", origin="a", tenant="other")
    driver.put("shared", depends_on=("a", "foreign"))
    driver.put("orphan", origin="unknown")
    driver.do(DeleteTask("a"))
    driver.reload()
    driver.block("submitted", new("child"))

    assert driver.ids(tenant="acme") == ["dependant", "submitted", "child"]


def test_a_task_is_derived_from_an_archived_one_and_is_found_in_the_archive(driver):
    for name in "ab":
        driver.succeed(name, tenant="acme")
    driver.archive()
    late = Submit((new("c", origin="a"), new("d", origin="b")))

    driver.do(with_rows(driver.machine, late, driver.do(late)))
    driver.entry(Cancel("c"), Cancel("d"))
    driver.archive()

    assert all(map(driver.is_archived, "abcd"))
    assert driver.ids(tenant="acme") == list("abcd")


def test_a_task_is_derived_from_a_deleted_one_whose_handler_still_runs(driver):
    driver.put("root", tenant="acme")
    for name, origin in (("plain", None), ("a", "root")):
        driver.start(name, origin=origin)
        driver.entry(Cancel(name, force=True), DeleteTask(name))
    driver.reload()

    driver.put("late", origin="a")

    assert driver.ids(tenant="acme") == ["root", "late"]


def test_limits_uniqueness_and_repetitions_ignore_from_which_tenant_a_task_comes(driver):
    unique = Unique(b"same", UniqueAmong.UNFINISHED)
    driver.queue(tenant_concurrency=1)
    driver.start("a", tenant="acme")

    driver.start("b", origin="a", unique=unique)

    assert driver.put("c", unique=unique).tasks[0].task_id == "b"
    assert driver.put("b", unique=unique).tasks[0].is_duplicate


def test_earlier_rules_derive_nothing_and_keep_the_texts_of_events():
    driver = Leading(4)
    driver.start("a", tenant="acme", notify=Notify("hook"))
    driver.put("b", origin="a")
    driver.fail("a", error=ADDRESS, retry=False)

    driver.do(deleting(tenant="acme"))

    assert len(driver.ids()) == 2
    assert ADDRESS in [event.detail for event in driver.machine.state.ring]


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize("way", ["deletion", "retention"])
def test_the_events_of_a_removed_task_lose_their_texts(driver, way, is_archived):
    for name, text, retention_ms in (("a", ADDRESS, 10_000), ("b", "kept", 90_000)):
        driver.start(name, retention_ms=retention_ms)
        driver.add(name, saved(text))
        driver.fail(name, error=text)
        driver.do(Cancel(name, force=True))
    if is_archived:
        driver.archive()
    driver.reload()

    driver.do(deleting(type="a")) if way == "deletion" else driver.after(11_000)
    driver.settle()

    events = driver.machine.answer(EventsAfter(event_history.START)).events
    assert [each.detail for each in events if each.detail] == ["(erased)"] * 2 + ["kept"] * 2


@sources_only
@pytest.mark.parametrize("kept_by_state", [2, 100])
async def test_only_a_reader_from_before_a_deletion_gets_the_text(
    driver, monkeypatch, kept_by_state
):
    monkeypatch.setattr(event_history, "EVENTS_MAX", kept_by_state)
    driver.start("a")
    driver.start("b")
    watches, start = Watches(driver.machine), driver.machine.state.ring.newest
    early = watches.open(start)
    for name, text in (("a", ADDRESS), ("b", "kept")):
        driver.fail(name, error=text)
        watches.push(driver.events)

    watches.push(driver.entry(DeleteTask("a"), Submit((new("a"),))).events)

    assert [each.detail for each in await early.batch(2)] == [ADDRESS, "kept"]
    assert [each.detail for each in await watches.open(start).batch(2)] == ["(erased)", "kept"]


def test_a_finished_operation_keeps_no_filter_but_knows_its_repetition(driver):
    driver.do(deleting(text=ADDRESS))
    driver.reload()

    assert not driver.has(ADDRESS)
    assert driver.do(deleting(text=ADDRESS)).is_duplicate
    assert driver.do(deleting(text="other")).refusal is Refusal.OPERATION_CONFLICT


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize("wanted", [{}, {"text": ADDRESS}])
def test_a_deletion_counts_the_tasks_that_run_or_end_meanwhile(driver, wanted, is_archived):
    driver.submit(*"abcd", payload=b'"%s"' % (ADDRESS.encode() * 50))
    driver.worker(slots=4)
    driver.complete("a")
    driver.complete("b")
    if is_archived:
        driver.archive()

    driver.entry(deleting(**wanted), Cancel("c", force=True))

    assert outcome(driver) == (2, 2)


def test_a_deletion_by_status_does_not_count_a_task_that_gets_the_status_later(driver):
    driver.put("a")

    driver.entry(deleting(status=TaskStatus.CANCELLED), Cancel("a"))

    assert outcome(driver) == (0, 0)


def test_a_purge_counts_the_waiting_workflows_that_it_leaves(driver):
    driver.block("workflow", sleep("nap"))
    driver.start("running")
    driver.put("waiting")

    driver.do(PurgeQueue("o", "default"))

    assert outcome(driver) == (1, 1)


@sources_only
def test_a_deletion_erases_the_right_event_after_older_ones_were_dropped(driver, monkeypatch):
    monkeypatch.setattr(event_history, "EVENTS_MAX", 3)
    driver.limit("api")
    driver.start("a")
    driver.add("a", *map(saved, "xyz"))
    driver.limit("db")
    driver.fail("a", error=ADDRESS, retry=False)

    driver.do(DeleteTask("a"))

    assert [each.detail for each in driver.machine.state.ring] == ["limit db", "(erased)", None]
