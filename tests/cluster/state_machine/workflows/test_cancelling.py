"""Cancelling tasks with steps, and their descendants."""

import pytest

from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.archive.records import Archive, ArchiveSettings
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Release, Wake
from quorate.cluster.state_machine.tasks.queries import GetTimeline
from tests.cluster.state_machine.workflows.conftest import (
    LEASE_MS,
    Leader,
    deletes_unfinished,
    new,
    saved,
    sleep,
)


def test_a_cancelled_sleeper_runs_again_to_undo_its_work(driver):
    driver.block("a", saved("f"), sleep("s"))

    assert driver.do(Cancel("a")) == ("a", "pending", False)
    assert driver.do(Cancel("a")).is_duplicate

    lease = driver.start("a")
    assert lease.cancel_requested
    assert [(step.name, step.status) for step in lease.steps.steps[1:]] == [
        ("cancel", "completed"),
        ("s", "cancelled"),
    ]
    entries = driver.machine.answer(GetTimeline("a")).entries
    assert [entry.status for entry in entries if entry.kind == "cancel_requested"] == ["blocked"]


@pytest.mark.parametrize(
    "interrupt",
    [
        lambda driver, _: driver.after(LEASE_MS),
        lambda driver, lease: driver.do(Leave(driver.task(lease.task_id).worker_id)),
        lambda driver, lease: driver.do(Release("a", lease.token)),
        lambda driver, lease: driver.do(Fail("a", lease.token, "no")),
        lambda driver, lease: driver.do(Fail("a", lease.token, "no", counts=False)),
        lambda driver, lease: driver.do(Fail("a", lease.token, "no", started=False)),
        lambda driver, _: driver.suspend("a", "pause"),
    ],
    ids=["crash", "drain", "release", "failure", "snooze", "other code", "sleep"],
)
def test_a_compensation_survives_the_end_of_its_run(driver, interrupt):
    driver.block("a", sleep("s"))
    driver.do(Cancel("a"))
    lease = driver.start("a")
    driver.add("a", sleep("pause"))

    interrupt(driver, lease)
    driver.after(10_000)

    driver.start("a")
    assert (driver.stop("a").status, driver.ends("a")["pause"]) == ("cancelled", "completed")


@pytest.mark.parametrize(("end", "status"), [("succeed", "completed"), ("give_up", "failed")])
def test_the_handler_decides_how_a_cancelled_task_ends(driver, end, status):
    driver.block("a", sleep("s"))
    driver.do(Cancel("a"))

    assert getattr(driver, end)("a").status == status


def test_a_worker_cannot_cancel_a_task_unasked(driver):
    driver.start("a")

    assert driver.stop("a").status == "retrying"


def test_a_cancellation_does_not_wait_for_a_backoff(driver):
    driver.start("a")
    driver.add("a", saved("f"))
    driver.fail("a")

    assert driver.do(Cancel("a")).status == "pending"


def test_a_task_with_only_signals_and_dependencies_is_cancelled_at_once(driver):
    driver.put("x")
    driver.put("a", depends_on=("x",))
    driver.signal("a")

    driver.do(Cancel("a"))

    assert driver.statuses("a", "x") == ["cancelled", "pending"]


def test_a_tree_is_undone_from_its_leaves(driver):
    driver.block("a", new("b"))
    driver.block("b", new("c"), new("d"))
    driver.start("c")

    driver.do(Cancel("a"))
    assert driver.statuses(*"abcd") == ["blocked", "blocked", "processing", "cancelled"]
    driver.complete("c")
    assert (driver.status("a"), driver.ends("b")["c"]) == ("blocked", "completed")
    driver.start("b")
    driver.stop("b")

    assert driver.status("a") == "pending"


@pytest.mark.parametrize("earlier", [(), (saved("e"),)])
def test_a_child_that_has_missed_the_request_creates_no_grandchild(driver, earlier):
    driver.block("a", new("b"))
    driver.start("b")
    driver.add("b", *earlier)
    cursor = driver.page("b").next
    driver.do(Cancel("a"))

    driver.add("b", new("c"), sleep("s"), saved("f"), cursor=cursor)

    assert list(driver.ends("b").items())[-4:] == [
        ("cancel", "completed"),
        ("c", "cancelled"),
        ("s", "cancelled"),
        ("f", "completed"),
    ]
    assert (driver.find("c"), driver.suspend("b", "signal:go#1").status) == (None, "pending")


def test_a_run_that_knows_of_the_request_adds_steps_as_usual(driver):
    driver.start("a")
    driver.add("a", saved("f"))
    driver.do(Cancel("a"))

    driver.add("a", new("undo"), sleep("s"), cursor=driver.page("a").next)
    driver.suspend("a", "undo s")

    assert driver.task("a").blocked_on == ("undo", "s")


def test_a_loop_of_restarts_can_be_cancelled(driver):
    driver.start("a")
    driver.do(Cancel("a"))

    driver.restart("a")

    assert [step.name for step in driver.start("a").steps.steps] == ["cancel"]
    assert driver.restart("a").status == "cancelled"


@pytest.mark.parametrize(
    "end",
    [
        lambda driver: driver.succeed("a"),
        lambda driver: driver.give_up("a"),
        lambda driver: driver.act("delete", type="a", queues=None),
    ],
)
@deletes_unfinished
def test_the_children_of_an_ended_or_deleted_task_are_cancelled(driver, end):
    driver.start("a")
    driver.add("a", new("c"), sleep("s"))
    driver.suspend("a", "")

    end(driver)

    assert (driver.status("c"), driver.after(1_000).events) == ("cancelled", ())


def test_force_ends_a_whole_tree_without_a_run(driver):
    driver.block("a", new("b"), new("gone", retention_ms=0))
    driver.succeed("gone")
    driver.block("b", new("c"), sleep("s"))
    driver.start("c")

    assert not driver.do(Cancel("a", force=True)).is_duplicate

    assert driver.statuses(*"abc") == ["cancelled"] * 3
    assert driver.complete("c").refusal is Refusal.LEASE_LOST
    assert driver.do(Cancel("a", force=True)).is_duplicate


def test_force_reaches_the_descendants_of_an_ended_child(driver):
    driver.block("a", new("b"))
    driver.start("b")
    driver.add("b", new("c"))
    driver.block("c", sleep("s"))
    driver.complete("b")

    driver.do(Cancel("a", force=True))

    assert driver.statuses(*"abc") == ["cancelled", "completed", "cancelled"]


def test_a_child_stays_in_memory_if_force_must_pass_through_it(driver):
    driver.do(SetArchive(ArchiveSettings(block_rows=1, after_ms=100)))
    driver.block("a", new("b"))
    driver.block("b", new("c"))
    driver.start("c")
    driver.add("c", new("d"))
    driver.block("d", sleep("s"))
    driver.complete("c")
    driver.succeed("b")
    driver.after(200)

    driver.do(Cancel("a", force=True))

    assert driver.status("d") == "cancelled"


def test_force_reaches_a_child_whose_step_was_discarded(driver):
    driver.start("a")
    driver.add("a", new("c"))
    driver.block("c", sleep("s"))
    driver.restart("a")
    driver.start("a")
    driver.restart("a")

    driver.do(Cancel("a", force=True))

    assert driver.status("c") == "cancelled"


@pytest.mark.parametrize(("rules", "status"), [(12, "pending"), (13, "cancelled")])
def test_force_passes_through_ended_children_whose_steps_were_discarded(driver, status):
    driver.do(SetArchive(ArchiveSettings(block_rows=1, after_ms=100)))
    driver.block("a", new("b"))
    driver.block("b", new("c"))
    driver.start("c")
    driver.add("c", new("d"))
    driver.block("d", sleep("s"))
    driver.complete("c")
    driver.start("b")
    driver.restart("b")
    driver.succeed("b")
    driver.start("a")
    driver.restart("a")
    driver.after(200)

    driver.do(Cancel("a", force=True))

    assert driver.status("d") == status


def test_force_spares_the_children_of_an_earlier_task_with_its_id(driver):
    driver.start("a", retention_ms=0)
    driver.add("a", new("c"))
    driver.block("c", sleep("s"))
    driver.complete("a")
    driver.after(1)
    driver.block("a", sleep("s"))

    driver.do(Cancel("a", force=True))

    assert driver.statuses("a", "c") == ["cancelled", "pending"]


def test_force_spares_a_task_that_reuses_the_id_of_a_child(driver):
    driver.block("a", new("c", retention_ms=0))
    driver.succeed("c")
    driver.put("c")

    driver.do(Cancel("a", force=True))

    assert driver.status("c") == "pending"


def test_a_forced_run_keeps_its_key_until_it_has_stopped(driver):
    driver.worker(slots=2)
    driver.submit("a", "b", key="k")

    driver.do(Cancel("a", force=True))
    assert driver.held() == []
    driver.suspend("a", "")

    assert driver.held() == ["b"]


def test_a_forced_run_of_a_lost_worker_keeps_nothing(driver, monkeypatch):
    monkeypatch.setattr(timers, "UNITS_MAX", 1)
    driver.start("a", key="k")
    driver.after(LEASE_MS)
    assert driver.running() == ["a"]

    driver.do(Cancel("a", force=True))

    assert driver.start("b", key="k").task_id == "b"


def test_a_child_is_archived_after_its_own_child(driver):
    driver.do(SetArchive(ArchiveSettings(block_rows=1, after_ms=100)))
    driver.block("a", new("b"))
    driver.block("b", new("c"))

    for task_id in "cb":
        driver.succeed(task_id)
        driver.after(200)

    assert driver.machine.state.of(Archive).tasks == 2


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_child_is_archived_only_if_no_descendant_runs_beside_its_plain_child(has_ended):
    driver = Leader()
    driver.do(SetArchive(ArchiveSettings(block_rows=1, after_ms=100)))
    driver.block("a", new("b"), sleep("s"))
    driver.block("b", new("c"), new("plain"))
    driver.block("c", new("g"))
    for task_id in ("g", "plain"):
        driver.start(task_id)
    for task_id in "cb":
        driver.do(Wake(task_id))
        driver.start(task_id)
        driver.restart(task_id)  # Its children are no longer its steps, so they can outlast it.
        driver.start(task_id)
    for task_id in ("b", "c", "plain", *["g"] * has_ended):
        driver.complete(task_id)

    driver.left_after(200)

    assert driver.is_archived("b") == has_ended
