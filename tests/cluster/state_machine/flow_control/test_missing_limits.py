"""A task waits for a limit that does not exist, and a limit stays while tasks name it."""

import pytest

from quorate.base.values.rule_versions import MISSING_LIMITS_FROM
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit
from quorate.cluster.state_machine.flow_control.queries import ListUnknownLimits
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.read_only.problems.sites import Site

API = (("api", 1),)


@pytest.mark.parametrize("per_tenant", [False, True])
def test_a_deployment_before_apply_exceeds_no_limit(driver, per_tenant):
    driver.worker(slots=5)
    driver.submit(*"abcd", limits=API)
    driver.submit("free")
    driver.machine = copy_of(driver.machine)
    before, waiting = driver.running(), driver.task("a")

    driver.limit("api", concurrency=1, per_tenant=per_tenant)

    assert (before, driver.running()) == (["free"], ["free", "a"])
    assert waiting.waiting_for == "limit:api"
    assert waiting.waiting_detail == "the limit api does not exist: create it with `quorate apply`"


def test_a_waiting_task_saves_no_units_of_its_other_limits(driver):
    driver.limit("api", concurrency=2)
    driver.submit("big", limits=(("api", 2), ("typo", 1)))
    driver.submit("small", limits=API)

    driver.worker(slots=2)

    assert driver.running() == ["small"]


def test_an_upgrade_holds_the_pending_tasks_and_counts_the_running_ones():
    driver = FlowDriver(MISSING_LIMITS_FROM - 1)
    driver.worker(slots=2)
    driver.submit(*"abcd", limits=API)

    driver.do(RaiseVersion(MISSING_LIMITS_FROM))
    driver.complete("a")
    held = driver.running()
    driver.limit("api", concurrency=2)

    assert (held, driver.running()) == (["b"], ["b", "c"])


def test_a_missing_limit_is_listed_once_for_each_queue_that_the_reader_sees(driver):
    driver.limit("known", concurrency=9)
    driver.submit("a", "b", limits=(("crn", 1), ("known", 1)))
    driver.submit("c", type="other", limits=(("crn", 1),))
    driver.submit("d", queue="hidden", limits=(("crn", 1),))

    listed = driver.machine.answer(ListUnknownLimits(sees=lambda queue: queue != "hidden"))

    assert listed == (("crn", "default", "a", "t"),)


def test_the_waiting_tasks_are_a_problem_whose_advice_is_apply():
    site = Site()
    site.submit(3, limits=API)

    (problem,) = site.problems()

    assert problem["summary"] == "3 tasks wait for a limit that does not exist"
    assert problem["subject"] == "mail in the queue default, with the limit api"
    assert "`quorate apply`" in problem["advice"]


@pytest.mark.parametrize("options", [{}, {"delay_ms": 60_000}, {"queue": "unserved"}])
def test_a_limit_is_deleted_only_when_its_tasks_have_ended(driver, options):
    driver.do(SetLimit("api", LimitSettings(1), owners=("shop",)))
    driver.worker()
    driver.submit("a", limits=API, **options)
    driver.submit("other", delay_ms=60_000)
    prune = Disown(Kind.LIMIT, "api", ("shop",))

    refusal, kept = driver.do(DeleteLimit("api")).refusal, driver.do(prune)
    driver.do(Cancel("a", force=True))

    assert (refusal, kept) == ("limit_in_use", (("shop",), False))
    assert driver.do(prune) == ((), True)
