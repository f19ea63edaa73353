"""What the cluster keeps for a replay that must reach each saved step."""

import pytest

from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from quorate.cluster.state_machine.workflows.commands import NewStep, Suspend
from tests.cluster.state_machine.workflows.test_safe_resumes import Clerk


def resumed(replay, inputs, version=None):
    driver = Clerk() if version is None else Clerk(version)
    driver.replay = replay
    driver.break_down("a", NewStep("charge#1", error="gave up", inputs=inputs))
    driver.do(Retry.resuming("a"))
    return driver


@pytest.mark.parametrize(("replay", "inputs"), [(4, None), (5, "abc 1")])
def test_a_trace_shows_the_inputs_of_its_step_only_to_a_worker_that_compares_them(replay, inputs):
    assert resumed(replay, "abc 1").steps("a")["begun:charge#1"].inputs == inputs


@pytest.mark.parametrize(
    ("version", "inputs", "is_warned"), [(11, "abc", True), (12, "abc", False), (12, "abc 2", True)]
)
def test_only_the_digest_decides_whether_a_kept_key_has_other_inputs(version, inputs, is_warned):
    driver = resumed(4, "abc 1.f61100..c66fe5.", version)

    driver.start("a")
    driver.add("a", NewStep("charge#1", b"1", inputs=inputs))

    assert bool(driver.page("a").warnings) == is_warned


@pytest.mark.parametrize(("replay", "read"), [(4, (("go", 1),)), (5, ())])
def test_no_run_must_read_a_signal_that_followed_a_failure_which_is_gone(replay, read):
    driver = Clerk()
    driver.replay = replay
    driver.start("a")
    driver.add("a", NewStep("charge#1", error="gave up"))
    driver.signal("a")
    driver.do(Suspend("a", driver.token("a"), ((),), replay=replay, read=(("go", 1),)))
    driver.give_up("a")

    driver.do(Cancel("a"))

    assert driver.page("a").read == read
