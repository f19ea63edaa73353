"""A retry from a step can name and discard the signals that arrived after that step."""

import pytest

from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.output.queries import GetOutput
from quorate.cluster.state_machine.tasks.commands import Retry
from quorate.cluster.state_machine.workflows.queries import GetLaterSignals
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, failed, saved

DISCARD = Retry("a", from_step="draft", discards_signals=True)


def approved(driver, last="publish"):
    driver.start("a")
    driver.signal("a")
    driver.add("a", saved("draft"))
    driver.signal("a", signal_id="click")
    driver.add("a", failed(last))
    driver.fail("a", retry=False)


def later(driver, step):
    return driver.machine.answer(GetLaterSignals("a", step))


@pytest.mark.parametrize(
    ("step", "names"),
    [("draft", ("signal:go#2",)), ("signal:go#2", ("signal:go#2",)), ("publish", ())],
)
def test_only_the_signals_from_the_step_on_are_named(driver, step, names):
    approved(driver)

    assert later(driver, step).names == names


def test_the_task_and_the_step_must_exist(driver):
    assert later(driver, "draft") is None
    driver.put("a")

    assert later(driver, "draft").refused.refusal is Refusal.STEP_UNKNOWN


def test_a_new_signal_replaces_a_discarded_one_but_its_repetition_does_not(driver):
    approved(driver)

    driver.do(DISCARD)

    assert driver.signal("a", signal_id="click").refusal == "signal_discarded"
    assert list(driver.steps("a")) == ["signal:go#1"]
    assert driver.signal("a").step == "signal:go#2"


def test_a_signal_that_one_retry_has_reused_is_discarded_by_the_next(driver):
    approved(driver)
    driver.do(Retry("a", from_step="draft"))
    driver.signal("a")
    driver.start("a")
    driver.add("a", saved("draft"), failed("publish"))
    driver.fail("a", retry=False)
    driver.reload()
    assert later(driver, "publish").names == ()

    driver.do(DISCARD)

    assert list(driver.steps("a")) == ["signal:go#1"]


def test_an_unread_signal_comes_before_all_steps_after_a_restart(driver):
    approved(driver)
    driver.do(Retry("a"))
    driver.start("a")

    driver.restart("a")
    driver.block("a", saved("draft"))

    assert later(driver, "draft").names == ()


def test_the_rejection_of_a_signal_goes_with_it(driver):
    approved(driver, last="invalid:go#2")

    driver.do(DISCARD)

    assert driver.page("a").discarded == (("draft", 1),)


def test_what_the_handler_has_emitted_after_a_discarded_signal_is_replaced(driver):
    token = driver.start("a").token
    driver.add("a", saved("draft"))
    driver.signal("a")
    driver.do(Emit("a", token, 0, (b"approved",)))
    driver.fail("a", retry=False)

    driver.do(Retry("a", from_step="signal:go#1", discards_signals=True))
    driver.start("a")

    assert driver.machine.answer(GetOutput("a")).values == ()


def test_released_rules_discard_no_signals():
    driver = WorkflowDriver(4)
    approved(driver)

    assert isinstance(driver.do(DISCARD), Refused)
    assert driver.do(Retry("a", from_step="draft")).status == "pending"
