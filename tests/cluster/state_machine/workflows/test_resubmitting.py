"""A workflow comes back from a backup as a dead letter, and its retry lets it go on as it was."""

import random
from dataclasses import replace

import pytest

from quorate.base.values import payloads
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry
from quorate.cluster.state_machine.uploads.changes import AddChunk
from quorate.cluster.state_machine.workflows.commands import NewAttempt, NewStep
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.replaying import outcome
from tests.cluster.state_machine.workflows.conftest import (
    DAY_MS,
    Leader,
    deletes_unfinished,
    new,
    saved,
    sleep,
)
from tests.cluster.state_machine.workload import workflow_entries
from tests.seeds import SEED
from tests.workloads.resubmits.invariants import bring_back, is_open_root

CHILDREN = ("paid", "declined", "quit", "waiting", "pending")


@pytest.fixture
def driver(rules):
    driver = Leader(rules)
    driver.replay = 3
    yield driver
    driver.left_after(0)


def backup(driver, records_max=500):
    state = driver.machine.state
    return list(exporting.commands(state, state.task("run"), "noon", records_max))


def lose(driver):
    for task in driver.listed():
        driver.do(Cancel(task.id, force=True))
    driver.settle()
    driver.delete("run")
    driver.settle()


def resubmit(driver):
    parts = codec.unpack_commands(map(codec.pack_command, backup(driver)))
    lose(driver)
    for part in parts:
        assert driver.do(part).is_news


def retry(driver, **options):
    driver.do(Retry("run", **options))
    driver.settle()


def billing(driver):
    driver.block("run", *map(new, CHILDREN))
    driver.give_up("declined")
    driver.succeed("paid")
    driver.do(Cancel("quit"))
    driver.block("waiting", saved("charge", b"1" * 600), sleep("grace", DAY_MS))


@pytest.mark.parametrize("replay", [1, 2, 3])
def test_only_what_was_unfinished_goes_on(driver, replay):
    driver.replay = replay
    billing(driver)
    before = driver.ends("run")
    resubmit(driver)
    assert driver.statuses("run", "waiting", "pending") == ["failed", "cancelled", "cancelled"]
    assert "a backup of noon" in driver.task("run").error

    driver.reload()
    retry(driver)

    assert driver.ends("run") == before
    assert driver.statuses(*CHILDREN) == ["completed", "failed", "cancelled", "pending", "pending"]
    assert driver.ends("waiting") == {"charge": "completed", "grace": "open"}


def test_a_sleep_a_backoff_and_a_delay_keep_their_times(driver):
    backoff = NewStep("call", error="busy", attempt=NewAttempt(retry_after_ms=9_000))
    driver.block("run", sleep("grace", 9_000), backoff, new("late", delay_ms=9_000, ttl_ms=50))
    due_ms = driver.wall_ms + 9_000
    resubmit(driver)
    driver.after(8_999)

    retry(driver)

    assert [step.until_ms for step in driver.steps("run").values()] == [due_ms, due_ms, None]
    assert driver.status("late") == "scheduled"
    driver.after(1)
    assert driver.status("late") == "pending"


def test_signals_their_ids_and_the_checkpoint_come_back(driver):
    driver.start("run")
    driver.restart("run", b"7")
    driver.signal("run", signal_id="first")
    resubmit(driver)

    retry(driver)

    assert (driver.page("run").progress, driver.page("run").restarts) == (b"7", 1)
    assert driver.signal("run", signal_id="first").is_duplicate
    assert driver.signal("run").step == "signal:go#2"


def test_keys_and_resumable_children_of_an_earlier_retry_come_back(driver):
    driver.start("run")
    driver.add("run", new("child"), NewStep("charge", error="declined", exception=b"\x80"))
    driver.give_up("child")
    driver.fail("run", retry=False)
    retry(driver)
    before = driver.page("run").discarded
    resubmit(driver)

    retry(driver)
    driver.block("run", new("other id", type="child"))

    assert ("charge", 1) in before
    assert driver.page("run").discarded == before
    assert driver.steps("run")["child"].task_id == "child"


def test_a_child_that_stops_for_a_retry_is_still_to_be_resumed(driver):
    driver.block("run", new("child"))
    driver.start("child")
    driver.signal("run")
    driver.give_up("run")
    retry(driver)

    resubmit(driver)

    assert driver.machine.state.task("run").run.steps.resumable_children() == ["child"]


def test_the_log_shows_no_content_of_a_part(driver):
    driver.block("run", saved("charge"))
    (part,) = backup(driver)

    assert COMMANDS[type(part)].describe(part) == {"task_id": "run", "task_count": 1, "steps": 1}


def test_a_request_to_cancel_stays(driver):
    driver.block("run", new("running"), new("undoing"))
    driver.start("running")
    driver.block("undoing", sleep("wait"))
    driver.do(Cancel("run"))
    driver.settle()
    resubmit(driver)

    retry(driver)

    assert driver.statuses("run", "running", "undoing") == ["blocked", "cancelled", "pending"]
    assert driver.task("undoing").cancel_requested


def test_a_child_waits_again_for_its_dependency(driver):
    driver.block("run", new("first"), new("second", depends_on=("first",)))
    resubmit(driver)

    retry(driver)

    assert driver.status("second") == "blocked"
    driver.succeed("first")
    driver.settle()
    assert driver.status("second") == "pending"


@pytest.mark.parametrize(("rules", "status"), [(8, "pending"), (NEWEST_VERSION, "blocked")])
def test_the_event_of_a_dependant_has_its_first_status_only_under_newer_rules(rules, status):
    driver = Leader(rules)
    driver.block("run", new("first"), new("second", depends_on=("first",)))
    (part,) = backup(driver)
    lose(driver)

    driver.do(part)

    submitted = {each.task_id: each.status for each in driver.events if each.kind == "submitted"}
    assert submitted["second"] == status


def test_a_dead_letter_keeps_its_error_and_gets_a_usual_retry(driver):
    billing(driver)
    driver.signal("run")
    driver.give_up("run")
    resubmit(driver)
    assert driver.task("run").error.endswith("In the backup: broken")

    retry(driver)
    driver.block("run", new("other id", type="waiting"))

    assert driver.steps("run")["waiting"].task_id == "waiting"


@pytest.mark.slow
@pytest.mark.parametrize("sent", [1, 4, 7, -1])
def test_an_interrupted_workflow_is_not_retried_and_can_be_completed(driver, sent):
    driver.do(SetArchive(TINY._replace(block_rows=1)))
    billing(driver)
    parts, before = backup(driver, records_max=2), driver.ends("run")
    lose(driver)
    for part in parts[:sent]:
        driver.do(part)
    driver.left_after(3_000_000)

    assert "repeat `quorate resubmit" in driver.do(Retry("run")).detail
    driver.act("retry", status=TaskStatus.FAILED)
    for part in parts:
        driver.do(part)
    driver.left_after(3_000_000)
    retry(driver)

    assert driver.ends("run") == before
    assert not any(driver.do(part).is_news for part in parts)


def test_nothing_else_is_retried_before_the_workflow_goes_on(driver):
    billing(driver)
    resubmit(driver)

    for command in (Retry("waiting"), Retry("declined"), Retry("run", from_step="paid")):
        assert "with `quorate resume run`" in driver.do(command).detail


def test_a_cancel_that_the_retry_would_undo_is_refused(driver):
    billing(driver)
    resubmit(driver)

    assert "Cancel the workflow" in driver.do(Cancel("waiting")).detail


def test_a_child_that_has_compensated_since_can_start_anew(driver):
    billing(driver)
    resubmit(driver)

    retry(driver, anew=("waiting",))

    assert "waiting" not in driver.steps("run")
    assert driver.statuses("waiting", "pending") == ["cancelled", "pending"]


def test_a_child_that_is_deleted_before_the_retry_is_not_made_anew(driver):
    billing(driver)
    resubmit(driver)
    driver.delete("pending")

    retry(driver)

    assert driver.ends("run")["pending"] == "cancelled"
    assert "removed before the retry" in driver.page("run").warnings[0]


def test_a_child_that_the_backup_lacks_keeps_its_step(driver):
    billing(driver)
    driver.delete("paid")

    resubmit(driver)

    assert (driver.ends("run")["paid"], driver.find("paid")) == ("completed", None)


@pytest.mark.parametrize("stop", [Cancel("run", force=True), DeleteTask("run")])
@deletes_unfinished
def test_a_stop_right_after_the_retry_reaches_all_children(driver, monkeypatch, stop):
    billing(driver)
    resubmit(driver)
    monkeypatch.setattr(timers, "UNITS_MAX", 1)

    driver.entry(Retry("run"), stop)
    driver.reload()
    driver.settle()

    assert driver.statuses("waiting", "pending") == ["cancelled", "cancelled"]


@deletes_unfinished
def test_a_child_that_is_listed_twice_is_revived_once(driver):
    driver.block("run", new("child"))
    (part,) = backup(driver)
    resubmit(driver)

    driver.entry(Retry("run"), DeleteTask("child"), DeleteTask("run"), part, Retry("run"))
    driver.settle()

    assert driver.status("child") == "pending"


def test_a_key_that_another_task_has_taken_causes_a_warning(driver):
    driver.block("run", new("child"), key="k")
    resubmit(driver)
    driver.start("other", key="k")

    retry(driver)

    assert "lacked its key" in driver.page("run").warnings[0]


@deletes_unfinished
def test_a_child_that_still_exists_is_not_replaced(driver):
    billing(driver)
    (part,) = backup(driver)
    driver.delete("run")
    driver.settle()

    assert "the child waiting still exists" in driver.do(part).detail
    assert driver.find("run") is None


def test_a_part_needs_the_first_part_of_the_same_backup(driver):
    billing(driver)
    first, second, *_ = backup(driver, records_max=2)
    lose(driver)

    assert driver.do(second).refusal == "task_unknown"
    driver.do(first)
    assert "another backup" in driver.do(replace(second, source=1)).detail


def test_a_workflow_is_refused_if_the_cluster_is_full(driver):
    billing(driver)
    (part,) = backup(driver)
    lose(driver)
    driver.do(BeginTerm("n1", memory_bytes_max=9_000))

    assert driver.do(part).refusal == "cluster_full"


@pytest.mark.parametrize(("rules", "refusal"), [(8, "in_maintenance"), (NEWEST_VERSION, None)])
def test_a_workflow_comes_back_in_maintenance_mode(driver, rules, refusal):
    billing(driver)
    (part,) = backup(driver)
    lose(driver)
    driver.do(BeginMaintenance())
    driver.machine.state.machine_version = rules

    assert getattr(driver.do(part), "refusal", None) == refusal


def test_a_large_result_needs_its_upload(driver):
    driver.block("run", saved("large"))
    (part,), chunk = backup(driver), b"1" * 600
    ticket = payloads.ticket("u", payloads.digest_of_chunks([chunk]))
    part = replace(part, steps=(part.steps[0]._replace(result=ticket, is_large=True),))
    lose(driver)

    assert driver.do(part).refusal == "upload_unknown"
    driver.entry(AddChunk("", "u", 0, chunk), part)
    assert driver.steps("run")["large"].result_bytes == 600


def test_a_signal_out_of_order_is_not_stored(driver):
    driver.block("run", saved("first"))
    driver.signal("run")
    driver.signal("run")
    (part,) = backup(driver)
    lose(driver)

    driver.do(replace(part, steps=part.steps[::2]))

    assert list(driver.steps("run")) == ["first"]


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(1), id="few", marks=pytest.mark.slow),
        pytest.param(range(1, 2), id="more", marks=pytest.mark.long),
        pytest.param(range(2, 60), id="many", marks=pytest.mark.search),
    ],
)
def test_each_workflow_of_a_random_log_goes_on_as_it_was(seeds):
    for seed in seeds:
        machine, entries = StateMachine(), workflow_entries(random.Random(100 * SEED + seed), 150)
        for index, raw in enumerate(entries, start=1):
            outcome(machine, raw, index)
            for root in filter(is_open_root, machine.state.all_tasks() if index % 5 == 0 else ()):
                assert list(bring_back(machine, root)) == [], f"seed {seed}, entry {index}"
