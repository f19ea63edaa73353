"""A timer, a signal or a cancel lets a workflow overtake children. The end of a child does not."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION, URGENCY_FROM
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, Submitted, Wake
from quorate.cluster.state_machine.workflows.commands import NewStep
from tests.cluster.state_machine.workflows.conftest import new, sleep
from tests.cluster.state_machine.workflows.functions import FunctionDriver, raised

CAUSES = {"timer": lambda driver: driver.after(1_000), "signal": lambda driver: driver.signal("a")}
each_cause = pytest.mark.parametrize("cause", CAUSES.values(), ids=CAUSES)
RACE = ("b", "c", "d", "deadline", "signal:go#1")


@pytest.fixture
def driver():
    return FunctionDriver()


def fan_out(driver, children=None, **options):
    driver.start("a", **options)
    driver.add("a", *[new(each, **children or {}) for each in "bcd"], sleep("deadline"))


def race(driver, children=None, **options):
    fan_out(driver, children, **options)
    driver.suspend("a", *RACE)


def first(driver):
    """The task that a free slot gets, on a node that has loaded a snapshot."""
    driver.reload()
    driver.worker(runs_steps=True, replay=driver.replay, queues=("default", "other"))
    (held,) = driver.held()
    return held


@each_cause
@pytest.mark.parametrize("options", [{}, {"tenant": "t"}, {"queue": "other"}, {"key": "k"}])
def test_a_woken_parent_overtakes_its_children(driver, cause, options):
    driver.put("older", tenant=options.get("tenant"))
    race(driver, **options)

    cause(driver)

    assert first(driver) == "a"


@each_cause
def test_a_parent_that_a_child_has_queued_already_moves_up(driver, cause):
    race(driver)
    driver.succeed("b")

    cause(driver)

    assert first(driver) == "a"


@each_cause
def test_news_that_a_run_has_missed_is_urgent(driver, cause):
    fan_out(driver)
    cause(driver)
    driver.succeed("b")

    driver.suspend("a", *RACE)

    assert first(driver) == "a"


def test_a_signal_that_the_workflow_does_not_wait_for_is_urgent(driver):
    race(driver)

    driver.signal("a", "other")

    assert first(driver) == "a"


@pytest.mark.parametrize("ends_during_run", [False, True])
def test_the_end_of_a_child_queues_its_parent_behind_the_others(driver, ends_during_run):
    race(driver)
    driver.signal("a")
    driver.start("a")

    actions = [lambda: driver.suspend("a", "b", "c"), lambda: driver.succeed("b")]
    for action in reversed(actions) if ends_during_run else actions:
        action()

    assert (driver.status("a"), first(driver)) == ("pending", "c")


def test_waking_by_hand_overtakes_nobody(driver):
    race(driver)

    driver.do(Wake("a"))

    assert (driver.status("a"), first(driver)) == ("pending", "b")


@pytest.mark.parametrize("steps", [[sleep("s")], [new("b")]])
def test_a_cancelled_workflow_overtakes_the_children_of_others(driver, steps):
    driver.block("x", new("y"))
    driver.block("a", *steps)

    driver.do(Cancel("a"))
    driver.settle()

    assert first(driver) == "a"


def test_the_end_of_a_race_s_loser_is_urgent(driver):
    fan_out(driver)
    driver.start("b")
    driver.add("a", NewStep("b", cancel=True))
    driver.suspend("a", "b")

    driver.stop("b")

    assert first(driver) == "a"


def test_the_backoff_of_a_local_step_is_a_timer(driver):
    driver.run(new("b"), raised("f"))
    driver.suspend("a", "b f")

    driver.after(10_000)

    assert first(driver) == "a"


def test_the_backoff_of_a_workflow_is_a_timer(driver):
    driver.run(new("b"))
    driver.fail("a")

    driver.after(10_000)

    assert first(driver) == "a"


def test_a_workflow_stays_urgent_if_its_worker_leaves(driver):
    race(driver)
    driver.signal("a")
    driver.start("a")

    driver.do(Leave(driver.task("a").worker_id))

    assert first(driver) == "a"


@pytest.mark.parametrize("children", [{"priority": 9}, {"tenant": "other"}])
def test_higher_priorities_and_other_tenants_keep_their_turn(driver, children):
    race(driver, children)

    driver.signal("a")

    assert first(driver) == "b"


def test_an_urgent_workflow_waits_for_its_limits(driver):
    driver.limit("api", concurrency=1)
    race(driver, limits=(("api", 1),))
    driver.start("holder", limits=(("api", 1),))

    driver.signal("a")

    assert first(driver) == "b"


@pytest.mark.parametrize("setting", ["max_concurrency", "tenant_concurrency"])
def test_children_with_limits_save_no_units_against_their_parent(driver, setting):
    driver.limit("api", concurrency=5)
    driver.queue(**{setting: 1})
    race(driver, {"limits": (("api", 1),)}, tenant="t")

    driver.signal("a")

    assert first(driver) == "a"


def test_an_urgent_workflow_can_be_submitted_again(driver):
    race(driver)
    driver.signal("a")

    assert isinstance(driver.put("a"), Submitted)


@pytest.mark.parametrize(("version", "expected"), [(URGENCY_FROM - 1, "b"), (NEWEST_VERSION, "a")])
def test_urgency_begins_with_the_upgrade(version, expected):
    driver = FunctionDriver(URGENCY_FROM - 1)
    race(driver)
    driver.do(RaiseVersion(version))

    driver.signal("a")

    assert first(driver) == expected
