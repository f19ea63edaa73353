"""What an action would reach, counted in steps of any size."""

from collections import Counter
from dataclasses import replace

import pytest

from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.handlers import QUERIES
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches import reach
from quorate.cluster.state_machine.records.task_filter import ANY_TASK, TaskFilter
from quorate.cluster.state_machine.scope import UsesQueue
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.workflows.conftest import Leader, deletes_unfinished, new, sleep


@pytest.fixture(params=["at once", "in steps, with an archive"])
def driver(request, monkeypatch, rules):
    """`a` waits for `b` and `c`. Its child `d` has failed, and `c` compensates with `f`."""
    driver = Leader(rules)
    if request.param != "at once":
        monkeypatch.setattr(reach, "EXAMINED_MAX", 1)
        driver.do(SetArchive(TINY._replace(block_rows=1)))
    driver.block("a", new("b", queue="other"), new("c"), new("d"))
    driver.block("d", new("e"))
    driver.succeed("e")
    driver.give_up("d")
    driver.compensate("c", new("f"))
    driver.block("f", new("g"))
    driver.put("plain")
    driver.left_after(2_000)
    return driver


def counted(driver, action, wanted=None, **fields):
    query = reach.CountReach(OperationKind(action), wanted, counted=set(), **fields)
    figures = Counter()
    while True:
        answer = driver.machine.answer(query)
        figures += answer.figures
        if answer.next is None:
            return figures
        query = replace(query, place=answer.next, counted=query.counted | set(answer.counted))


OF_A = {"workflows": 1, "compensating": 2, "unfinished": 4}


@pytest.mark.parametrize(("action", "children"), [("cancel", 5), ("delete", 6)])
@deletes_unfinished
def test_an_id_and_a_filter_reach_the_same_descendants(driver, action, children):
    expected = OF_A | {"children": children}

    assert counted(driver, action, ids=("a", "c", "nobody")) == expected | {"named": 1}
    assert counted(driver, action, TaskFilter(type="a")) == expected
    assert counted(driver, action, ANY_TASK) == expected | {
        "not_own": 6 if action == "delete" else 4
    }


@deletes_unfinished
def test_a_child_that_is_named_first_is_counted_once(driver):
    figures = counted(driver, "delete", ids=("c", "a"))

    assert figures["named"] + figures["children"] == 7


def test_a_child_that_matches_alone_is_skipped_if_it_compensates(driver):
    assert counted(driver, "cancel", TaskFilter(type="g")) == {"skipped": 1, "not_own": 1}
    assert counted(driver, "cancel", TaskFilter(type="b")) == {}
    assert counted(driver, "cancel", TaskFilter(type="d")) == {}


@deletes_unfinished
def test_a_token_learns_only_how_many_children_it_does_not_see(driver):
    figures = counted(driver, "delete", ids=("a", "b"), sees="default".__eq__)

    assert (figures["named"], figures["children"], figures["hidden"]) == (1, 5, 1)


def test_a_token_learns_that_a_match_belongs_to_a_hidden_workflow(driver):
    assert counted(driver, "cancel", ids=("b",), sees="other".__eq__)["of_hidden"] == 1
    assert (
        counted(driver, "delete", TaskFilter(queue="other"), sees="other".__eq__)["of_hidden"] == 1
    )
    assert counted(driver, "cancel", ids=("c",), sees="default".__eq__)["of_hidden"] == 0


def test_a_token_must_be_valid_for_the_queue_of_a_filter():
    query = reach.CountReach(OperationKind.DELETE, TaskFilter(queue="shop"))

    assert QUERIES[reach.CountReach].scope(query) == (UsesQueue("shop"),)


def test_a_cancel_reaches_nothing_else_in_a_cluster_without_children():
    driver = Leader()
    driver.block("a", sleep("s"))

    assert counted(driver, "cancel", ANY_TASK) == {}
