"""The exceptions of failed attempts: which are kept, for how long, and their memory cost."""

import pytest

from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Fail, RemoveDead, Retry
from quorate.cluster.state_machine.tasks.exceptions import ATTEMPTS_MAX
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

INLINE = b"x" * 500  # A larger exception would be stored on disk.


@pytest.fixture
def running(driver):
    """A driver in which the task `a` is running."""
    driver.worker()
    driver.submit("a", max_attempts=100)
    return driver


def fail(driver, exception, *, retry=True, started=True):
    token = driver.token("a")
    driver.do(Fail("a", token, "broken", retry, started=started, exception=exception))


def fail_often(driver, *exceptions):
    for exception in exceptions:
        fail(driver, exception)
        driver.after(3_600_000)
        driver.worker(f"w{driver.index}")


def test_each_failed_attempt_has_its_exception(running):
    fail_often(running, b"one", None, b"three")

    assert running.task("a").exceptions == ((1, 1, b"one", None), (3, 3, b"three", None))


def test_those_of_the_newest_attempts_are_kept(running):
    fail_often(running, *[b"%d" % number for number in range(1, ATTEMPTS_MAX + 3)])

    assert [attempt for attempt, *_ in running.task("a").exceptions] == [
        *range(3, ATTEMPTS_MAX + 3)
    ]


def test_of_an_attempt_the_last_run_counts(running):
    fail(running, b"not started", started=False)
    running.after(10_000)
    fail(running, b"failed")

    assert running.task("a").exceptions == ((1, 2, b"failed", None),)


def test_a_completed_task_keeps_them(running):
    fail_often(running, b"one")
    running.complete("a")

    assert running.task("a").exceptions == ((1, 1, b"one", None),)


def test_a_task_that_starts_over_has_none(running):
    fail(running, b"one", retry=False)
    before = running.machine.state.bytes_used

    running.do(Retry("a"))

    assert running.task("a").exceptions == ()
    assert running.machine.state.bytes_used < before


def test_a_dead_letter_counts_for_its_exceptions(running):
    fail(running, b"", retry=False)
    without = running.machine.state.bytes_ended
    running.do(Retry("a"))
    fail(running, INLINE, retry=False)

    assert running.machine.state.bytes_ended - without >= len(INLINE)


def test_a_removed_task_frees_them(running):
    before = running.machine.state.bytes_used
    running.submit("b")
    running.complete("a")
    running.do(Fail("b", running.token("b"), "broken", retry=False, exception=INLINE))

    running.do(RemoveDead("b"))

    assert running.machine.state.bytes_used < before + len(INLINE)


def test_they_do_not_use_up_the_memory_of_submissions(running):
    running.do(BeginTerm("n1", memory_bytes_max=2 * running.machine.state.bytes_used + 500))
    fail(running, INLINE)

    assert running.task("a").exceptions == ()
    assert running.task("a").error == "broken"


def test_a_snapshot_has_them(running):
    fail(running, b"one")

    assert copy_of(running.machine).answer(GetTask("a")).exceptions == ((1, 1, b"one", None),)


@pytest.mark.parametrize("version", [1, 2])
def test_earlier_rules_keep_none(version):
    driver = Driver(version)
    driver.worker()
    driver.submit("a")
    fail(driver, b"one")

    assert driver.task("a").exceptions == ()
