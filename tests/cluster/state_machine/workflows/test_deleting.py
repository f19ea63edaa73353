"""Deleting a workflow deletes its descendants, and no other task."""

import pytest

from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    DeleteTask,
    RemoveDead,
    Retry,
    Submit,
    Wake,
)
from quorate.cluster.state_machine.workflows.orphans import DeleteOrphans, PlanOrphans
from quorate.cluster.state_machine.workflows.records import Deletion, Deletions
from tests.cluster.state_machine.archive.archiving import TINY, planned
from tests.cluster.state_machine.invariants.steps import check_children
from tests.cluster.state_machine.workflows.conftest import (
    DAY_MS,
    Leader,
    deletes_unfinished,
    new,
    sleep,
)

DELETIONS = [
    lambda driver: driver.delete("a"),
    lambda driver: driver.act("delete", type="a"),
    lambda driver: driver.act("delete"),
]


@pytest.fixture(params=["memory", "archive"])
def driver(request, rules):
    driver = Leader(rules)
    driver.do(SetArchive(TINY._replace(block_rows=int(request.param == "archive"))))
    return driver


def run_tree(driver, **of_c):
    """`a` has the children `b` and `c`, and `c` has `g`. All of them but `a` complete."""
    driver.block("a", new("b"), new("c", **of_c))
    driver.succeed("b")
    driver.block("c", new("g"))
    driver.succeed("g")
    driver.succeed("c")
    driver.left_after(2_000)


@pytest.mark.parametrize(
    "delete", [*DELETIONS, lambda driver: driver.do(RemoveDead("a", descendants_in=("*",)))]
)
def test_ended_descendants_go_with_the_workflow(driver, delete):
    run_tree(driver)
    driver.give_up("a")
    driver.left_after(2_000)

    delete(driver)

    assert driver.left_after(0) == ""


@pytest.mark.parametrize("wanted", [{}, {"type": "a"}])
@deletes_unfinished
def test_an_operation_counts_the_children_before_it_finishes(driver, wanted):
    run_tree(driver)

    query = GetOperation(driver.act("delete", **wanted).operation_id)
    while not (view := driver.machine.answer(query)).is_finished:
        driver.entry(*planned(driver.machine))

    assert (view.done, view.children, view.skipped) == (4, 3, 0)


@deletes_unfinished
def test_the_children_of_earlier_restarts_and_retries_go_too(driver):
    run_tree(driver)
    driver.start("a")
    driver.restart("a")
    driver.block("a", new("d"))
    driver.succeed("d")
    driver.give_up("a")
    driver.do(Retry("a", from_step="d"))

    driver.delete("a")

    assert driver.left_after(0, "bcdg") == ""


@pytest.mark.parametrize("delete", DELETIONS)
@deletes_unfinished
def test_an_unfinished_child_compensates_and_goes_when_it_has_ended(driver, delete):
    driver.block("a", new("c"))
    driver.block("c", new("b"), new("d"))
    driver.succeed("b")
    driver.left_after(2_000)

    delete(driver)

    assert driver.left_after(0, "abcd") == "bcd"
    driver.compensate("c", new("g"))
    driver.act("delete")
    driver.succeed("g")
    assert driver.left_after(0) == "bcg"
    driver.start("c")
    driver.stop("c")
    assert driver.left_after(0, "abcdg") == ""


def test_a_child_that_outlasts_its_parent_may_finish_its_compensation(driver):
    driver.block("a", new("c"))
    driver.block("c", new("g"))
    driver.do(Wake("a"))
    driver.start("a")
    driver.restart("a")
    driver.succeed("a")
    driver.left_after(DAY_MS)

    driver.act("delete", type="c")

    assert driver.left_after(0, "c") == "c"
    driver.succeed("c")
    assert driver.left_after(0, "cg") == ""


@deletes_unfinished
def test_a_child_can_be_deleted_before_it_has_compensated(driver):
    driver.block("a", new("c"))
    driver.block("c", new("g"))
    driver.delete("a")

    driver.delete("c")

    driver.succeed("c")  # Another task, with the same id.
    assert driver.left_after(0) == "c"


@deletes_unfinished
def test_a_token_leaves_the_children_of_other_queues(driver):
    run_tree(driver, queue="other")

    driver.delete("a", queues=("def*",))

    assert driver.left_after(0) == "cg"


@deletes_unfinished
def test_a_task_below_a_hidden_child_goes_if_it_matches_itself(driver):
    run_tree(driver, queue="other")

    driver.act("delete", queue="default", queues=("default",))

    assert driver.left_after(0, "abcg") == "c"


@deletes_unfinished
def test_an_operation_counts_the_children_that_stay_or_go_later(driver):
    driver.block("a", new("b"), new("c", queue="other"))
    driver.start("b")

    started = driver.act("delete", type="a", queues=("default",))
    driver.settle()

    view = driver.machine.answer(GetOperation(started.operation_id))
    assert (view.done, view.children, view.unfinished, view.hidden) == (1, 0, 1, 1)


@deletes_unfinished
def test_a_reused_id_does_not_delete_the_children_of_the_earlier_task(driver):
    driver.block("a", new("b"), retention_ms=0)
    driver.succeed("b")
    driver.succeed("a")
    driver.left_after(2_000)
    driver.block("a", new("c"))

    driver.delete("a")

    assert driver.left_after(0) == "b"


@deletes_unfinished
def test_a_reused_id_does_not_lose_its_children_to_an_earlier_deletion(driver):
    run_tree(driver)
    driver.delete("a")

    driver.block("a", new("d"))

    assert driver.left_after(0, "abcdg") == "ad"


@deletes_unfinished
def test_a_plan_that_is_applied_twice_changes_nothing(driver):
    run_tree(driver)
    driver.delete("a")
    commands = planned(driver.machine)
    driver.entry(*commands, *commands)
    driver.settle()
    driver.succeed("b")

    driver.entry(*commands)

    assert driver.left_after(0) == "b"


@pytest.mark.parametrize("wanted", [{"type": "a"}, {}, {"text": "both"}, {"text": "other"}])
@deletes_unfinished
def test_the_leader_may_find_one_task_for_each_command(driver, monkeypatch, wanted):
    monkeypatch.setattr(archived_tasks, "BYTES_MAX", 1)
    driver.do(Submit((new("a")._replace(payload=b'"both"'),)))
    run_tree(driver)
    driver.block("a", new("d")._replace(payload=b'"both other"'), sleep("s"))

    started = driver.act("delete", **wanted)

    is_alone = wanted == {"text": "other"}
    assert driver.left_after(0, "abcdg") == ("abcg" if is_alone else "")
    assert driver.machine.answer(GetOperation(started.operation_id)).skipped == 0


@deletes_unfinished
def test_a_child_that_has_gone_since_the_search_is_left_out(driver):
    driver.block("a", new("b"), new("c"))
    driver.succeed("b")
    driver.left_after(2_000)
    driver.put("other")
    driver.succeed("c")
    driver.entry(DeleteTask("a", descendants_in=("*",)))
    commands = planned(driver.machine)

    driver.entry(DeleteTask("c"), *commands)

    assert driver.left_after(0) == ""
    assert driver.machine.answer(PlanOrphans()) is None


@deletes_unfinished
def test_a_task_that_has_taken_the_id_of_a_child_since_the_search_stays(rules):
    driver = Leader(rules)
    driver.do(SetArchive(TINY._replace(block_rows=1)))
    driver.block("a", new("b"), new("c"))
    driver.succeed("b")
    driver.left_after(2_000)
    driver.succeed("c")
    driver.delete("a")
    commands = planned(driver.machine)
    driver.delete("c")
    driver.succeed("c")  # Another task, with the same id.

    driver.entry(*commands)

    assert driver.left_after(0) == "c"


@deletes_unfinished
def test_two_deleted_workflows_with_one_id_each_lose_their_children(driver):
    driver.block("a", new("b"))
    driver.succeed("b")
    driver.left_after(2_000)
    driver.delete("a")
    driver.block("a", new("c"))
    driver.succeed("c")

    driver.delete("a")

    assert driver.left_after(0) == ""


def test_the_log_shows_how_many_children_a_command_has_found():
    command = DeleteOrphans((("a", 1, 2),), ("b", "c"))

    assert COMMANDS[DeleteOrphans].describe(command) == {"parents": 1, "found": 2}


def test_the_invariants_notice_a_wrong_child(driver):
    driver.block("a", new("b"))
    state = driver.machine.state
    state.of(Deletions).deferred[0] = Deletion(("*",), None, None)
    state.tables.listing.children.clear()

    assert len(list(check_children(state))) == 2


def test_a_replaced_state_frees_its_children(driver):
    driver.block("a", new("b"))
    listing = driver.machine.state.tables.listing

    list(driver.machine.become(StateMachine()))

    assert listing.children == {}


@deletes_unfinished
def test_it_goes_on_in_maintenance_mode(driver):
    run_tree(driver)
    driver.do(BeginMaintenance("a bad task"))

    driver.delete("a")

    assert driver.left_after(0) == ""


def test_the_end_of_a_retention_deletes_no_child(driver):
    driver.block("a", new("b"), retention_ms=0)
    driver.do(Cancel("a", force=True))

    assert driver.left_after(2_000, "ab") == "b"


def test_released_rules_delete_no_child():
    driver = Leader(5)
    run_tree(driver)

    driver.delete("a")

    assert driver.left_after(0) == "bcg"
