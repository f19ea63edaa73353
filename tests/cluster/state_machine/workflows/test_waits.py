"""Blocked tasks are grouped by the step at which they wait, and lists can leave children out."""

import pytest

from quorate.cluster.state_machine.handlers import QUERIES
from quorate.cluster.state_machine.read_only.searches import waits
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.read_only.searches.waits import ListWaits
from quorate.cluster.state_machine.scope import UsesQueue
from quorate.cluster.state_machine.tasks.commands import Wake
from quorate.cluster.state_machine.workflows.commands import NewAttempt, NewStep
from tests.cluster.state_machine.workflows.conftest import new, saved, sleep

BACKING_OFF = NewStep("f#1", error="no", attempt=NewAttempt(retry_after_ms=7))


def groups(driver, **fields):
    return driver.machine.answer(ListWaits(**fields)).groups


@pytest.mark.parametrize(
    ("steps", "until", "kind", "name", "ends_in_ms"),
    [
        ([], ["signal:go#1"], "signal", "go", None),
        ([sleep("timeout:go#1", 9)], ["timeout:go#1", "signal:go#1"], "signal", "go", 9),
        ([sleep("rest#2", 9), sleep("nap#1", 5)], ["rest#2", "nap#1"], "sleep", "rest", 5),
        ([new("c"), sleep("rest#1")], ["c rest#1"], "child", "c", None),
        ([BACKING_OFF], ["f#1"], "function", "f", 7),
    ],
)  # fmt: skip
def test_a_task_counts_at_the_first_step_that_is_no_timeout(
    driver, steps, until, kind, name, ends_in_ms
):
    driver.start("a")
    driver.add("a", *steps)
    driver.suspend("a", *until)

    (group,) = groups(driver)

    until_ms = ends_in_ms and driver.wall_ms + ends_in_ms
    assert (group.kind, group.step, group.tasks, group.until_ms) == (kind, name, 1, until_ms)
    assert driver.task("a").blocked_until_ms == until_ms


def test_a_dependant_waits_for_its_dependencies(driver):
    driver.put("d")
    driver.put("a", depends_on=("d",))

    assert [each[:5] for each in groups(driver)] == [("a", "dependency", "", "", 1)]


def test_names_that_differ_in_digits_are_one_group_with_the_longest_wait(driver):
    began_ms = driver.wall_ms
    for task_id, name in ("a", "fetch-1#1"), ("b", "fetch-2#1"), ("c", "fetch-2#1"):
        driver.block(task_id, sleep(name, 100), type="t")
        driver.after(10)

    (group,) = groups(driver)
    assert group[:5] == ("t", "sleep", "fetch-…", None, 3)
    assert group[5:] == (began_ms, began_ms + 20, "a", began_ms + 100, ("default",), False)


@pytest.mark.parametrize(("history", "since_ms"), [("none", 0), ("step", 10), ("restart", 20)])
def test_a_wait_for_a_signal_counts_from_the_last_progress(driver, history, since_ms):
    began_ms = driver.wall_ms
    driver.start("a")
    driver.after(10)
    if history == "step":
        driver.add("a", saved("f#1"))
    elif history == "restart":
        driver.restart("a")
        driver.start("a")
    driver.suspend("a", "signal:go#1")
    driver.after(10)

    driver.signal("a", "other")
    driver.do(Wake("a"))
    driver.start("a")
    driver.add("a", saved("patch:new"))
    driver.suspend("a", "signal:go#1")

    assert groups(driver)[0].first_ms - began_ms == since_ms


def test_a_query_examines_only_some_tasks_and_the_next_goes_on(driver, monkeypatch):
    monkeypatch.setattr(waits, "EXAMINED_MAX", 1)
    for task_id in "ab":
        driver.block(task_id, sleep("s"))

    first = driver.machine.answer(ListWaits())

    assert [each.type for each in (*first.groups, *groups(driver, cursor=first.next))] == ["b", "a"]


def test_a_reader_counts_only_the_queues_that_it_sees(driver):
    driver.block("a", sleep("s"), queue="shop")
    driver.block("b", sleep("s"), queue="payroll")

    assert [each.type for each in groups(driver, sees="shop".__eq__)] == ["a"]
    scopes = [QUERIES[ListWaits].scope(ListWaits(queue)) for queue in (None, "shop")]
    assert scopes == [(), (UsesQueue("shop"),)]


@pytest.mark.parametrize(
    ("seen", "listed"), [(None, ["a"]), ({"shop", "mail"}, ["a"]), ({"mail"}, ["c"])]
)
def test_children_are_left_out_unless_their_parent_is_hidden(driver, seen, listed):
    driver.block("a", new("c", queue="mail"), queue="shop")
    driver.reload()

    page = driver.machine.answer(ListTasks(sees=seen and seen.__contains__, skips_children=True))

    assert [each.id for each in page.tasks] == listed
    assert driver.task("a").children == 1
