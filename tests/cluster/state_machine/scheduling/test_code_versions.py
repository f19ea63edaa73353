"""Workers state which version of the user's code they run, so that versions can be compared."""

import pytest

from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Fail


@pytest.fixture
def deploying(driver):
    """A driver with one worker of each version."""
    driver.worker("old", code_version="v1")
    driver.worker("new", code_version="v2")
    return driver


def test_a_task_keeps_the_version_that_ran_it_after_its_worker_has_left(deploying):
    deploying.submit("a")
    deploying.complete("a")
    deploying.do(Leave("old"))

    assert deploying.task("a").code_version == "v1"


def test_each_exception_has_the_version_that_raised_it(deploying):
    deploying.submit("a")
    deploying.do(Fail("a", 1, "broken", exception=b"first"))
    deploying.after(10_000)
    deploying.do(Fail("a", 2, "broken", exception=b"second"))

    assert [version for *_, version in deploying.task("a").exceptions] == ["v1", "v2"]


def test_only_failed_attempts_count_as_failed(deploying):
    deploying.submit("a", "b")
    deploying.complete("a")
    deploying.fail("b")

    assert deploying.session("old").attempts_failed == 0
    assert deploying.session("new").attempts_failed == 1


def test_a_timeout_is_a_failed_attempt_of_its_worker(deploying):
    deploying.submit("a", timeout_ms=1_000)
    deploying.time_out(1_000)

    worker = deploying.session("old")
    assert (worker.tasks_processed, worker.attempts_failed) == (1, 1)
