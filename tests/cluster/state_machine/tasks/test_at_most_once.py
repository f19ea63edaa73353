"""A task whose submission or type says `max_attempts=1` starts at most once."""

import pytest

from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    Debounce,
    Extras,
    Notify,
    TypeOptions,
)
from quorate.base.values.rule_versions import AT_MOST_ONCE_FROM
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Leave,
    Offer,
    SetTypeOptions,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Release, Retry, Submit
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.workflows.conftest import LEASE_MS, WorkflowDriver, new, saved

LEFT_OUT = LEFT_OUT_BITS["max_attempts"]
CUT_OFFS = {
    "worker lost": lambda driver: driver.after(15_000),
    "worker left": lambda driver: driver.do(Leave("w")),
    "handed back": lambda driver: (driver.do(Drain("w")), driver.do(Release("a", 1))),
    "not delivered": lambda driver: (
        driver.do(Drain("w")),
        driver.after(5_000),
        driver.heartbeat(),
    ),
}


def start(driver, *tokens):
    return driver.do(Heartbeat("w", tokens, "n1", names_leases=False))


def leased(driver, *, reports_starts=True, **options):
    driver.worker(reports_starts=reports_starts)
    driver.submit("a", max_attempts=1, **options)
    return driver


@pytest.mark.parametrize(
    ("options", "of_type", "is_marked"),
    [
        ({"max_attempts": 1}, 4, True),
        ({"max_attempts": 2}, 1, False),
        ({"max_attempts": 4, "left_out": LEFT_OUT}, 1, True),
        ({"max_attempts": 1, "left_out": LEFT_OUT}, 1, True),
        ({"max_attempts": 1, "left_out": LEFT_OUT}, None, False),
        ({"max_attempts": 1, "type": "celery.message"}, None, False),
        ({"max_attempts": 1, "notify": Notify("celery.cancelled", ("cancelled",))}, None, False),
    ],
)
def test_only_a_submission_or_a_type_marks_a_task(driver, options, of_type, is_marked):
    driver.do(SetTypeOptions(("t",), (TypeOptions("t", max_attempts=of_type),)))
    driver.worker()

    driver.submit("a", **options)

    assert driver.leases()[0].is_at_most_once == is_marked
    assert driver.submit("a", **options).tasks[0].is_duplicate


@pytest.mark.parametrize(
    ("options", "is_marked"),
    [
        ({"max_attempts": 4, "left_out": LEFT_OUT}, True),
        ({"max_attempts": 4}, False),
        ({"max_attempts": 4, "left_out": LEFT_OUT, "type": "other"}, False),
        ({"max_attempts": 1, "left_out": LEFT_OUT, "type": "celery.message"}, False),
    ],
)
def test_the_lease_of_a_handler_with_one_attempt_marks_a_task_that_states_none(
    driver, options, is_marked
):
    driver.submit("a", **options)
    driver.worker(once_types=("celery.message", "t"))
    driver.machine = copy_of(driver.machine)
    (lease,) = driver.leases()

    driver.do(Leave("w"))

    assert (lease.is_at_most_once, driver.status("a")) == (
        (True, "failed") if is_marked else (False, "pending")
    )
    assert driver.submit("a", **options).tasks[0].is_duplicate


def test_a_task_from_before_the_upgrade_still_runs_again():
    driver = leased(Driver(AT_MOST_ONCE_FROM - 1), reports_starts=False)
    driver.do(RaiseVersion(AT_MOST_ONCE_FROM))

    driver.do(Leave("w"))

    assert driver.status("a") == "pending"


def test_a_debounced_task_keeps_its_mark_when_it_gets_newer_data(driver):
    extras = Extras(key="k", debounce=Debounce(100))
    for id_ in "ab":
        driver.do(
            Submit((new(id_, type="t", max_attempts=1)._replace(delay_ms=100, extras=extras),))
        )
    driver.worker()

    driver.after(100)

    assert [lease.is_at_most_once for lease in driver.leases()] == [True]


@pytest.mark.parametrize("reports_starts", [True, False])
@pytest.mark.parametrize("why", CUT_OFFS)
def test_a_task_that_is_cut_off_after_its_start_is_a_dead_letter(driver, why, reports_starts):
    leased(driver, reports_starts=reports_starts)
    if reports_starts:
        assert start(driver, 1) == ((), (), False, ())
    driver.machine = copy_of(driver.machine)

    CUT_OFFS[why](driver)

    assert driver.status("a") == "failed"
    assert driver.task("a").error.startswith(f"the task was cut off after its start ({why})")


@pytest.mark.parametrize("why", CUT_OFFS)
def test_a_task_that_never_started_goes_to_another_worker(driver, why):
    leased(driver).heartbeat("w", 1)  # Holding a lease is no start.
    driver.machine = copy_of(driver.machine)

    CUT_OFFS[why](driver)
    driver.worker("other")

    assert driver.held("other") == ["a"]


def test_workers_that_are_lost_before_the_start_never_end_the_task(driver):
    driver.submit("a", max_attempts=1)
    for number in range(6):
        driver.worker(f"w{number}", reports_starts=True)
        driver.after(15_000)

    assert (driver.status("a"), driver.task("a").deliveries) == ("pending", 6)


def test_the_start_of_a_lost_or_cancelled_lease_is_refused(driver):
    leased(driver).do(Cancel("a"))

    assert start(driver, 1, 7) == (("a",), (7,), False, ())


def test_a_worker_can_give_back_a_task_whose_handler_it_has_not_called(driver):
    start(leased(driver), 1)

    driver.do(Release("a", 1, started=False))

    assert (driver.status("a"), driver.token("a")) == ("processing", 2)


def test_the_timeout_counts_from_the_first_report_of_the_start(driver):
    leased(driver, timeout_ms=1_000).time_out(2_000)
    start(driver, 1)
    driver.time_out(999)
    start(driver, 1)
    assert driver.status("a") == "processing"

    driver.time_out(1)

    assert driver.task("a").error == "timeout"
    assert driver.complete("a").refusal is Refusal.LEASE_LOST


@pytest.mark.parametrize(
    ("options", "once_types"), [({"max_attempts": 1}, ()), ({"left_out": LEFT_OUT}, ("t",))]
)
def test_the_task_is_not_prefetched(driver, options, once_types):
    driver.register(once_types=once_types)
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("t", 5),)))
    driver.submit("a", "b", "c", **options)

    driver.complete("a")

    assert driver.held() == ["b"]


@pytest.mark.parametrize("is_archived", [False, True])
def test_a_late_result_completes_the_dead_letter(is_archived):
    driver = leased(Archiving(), key="k", holds_key=not is_archived)
    start(driver, 1)
    driver.after(15_000)
    driver.worker("other")
    driver.submit("b")  # A block of the archive needs two dead letters.
    driver.fail("b", retry=False)
    driver.after(5_000 * is_archived)
    assert driver.is_archived("a") == is_archived
    assert driver.complete("a", 9).refusal is Refusal.LEASE_LOST
    assert driver.fail("a", 1).refusal is Refusal.LEASE_LOST

    driver.complete("a", 1, b"late")

    task = driver.task("a")
    assert (task.status, task.result, task.error) == ("completed", b"late", None)
    assert driver.complete("a", 1).is_duplicate


def test_a_snooze_and_a_resume_start_the_task_again(driver):
    start(leased(driver), 1)
    driver.do(Fail("a", 1, "later", retry_after_ms=0, counts=False))
    start(driver, 2)
    driver.do(Release("a", 2))

    driver.do(Retry.resuming("a"))

    assert [(lease.token, lease.is_at_most_once) for lease in driver.leases()] == [(3, True)]
    assert driver.complete("a", 2).refusal is Refusal.LEASE_LOST


def test_a_workflow_with_a_step_runs_again_and_its_child_does_not():
    driver = WorkflowDriver()
    driver.start("a", max_attempts=1)
    driver.add("a", saved("first"), new("child", max_attempts=1))
    driver.start("child")

    driver.after(LEASE_MS)

    assert (driver.status("a"), driver.status("child")) == ("pending", "failed")
    assert driver.complete("child").refusal is Refusal.LEASE_LOST
