"""A request may name a step twice. Whatever it says about that step, no node may halt."""

from itertools import product

import pytest

from quorate.cluster.state_machine.workflows.commands import NewStep
from tests.cluster.state_machine.workflows.conftest import failed, new, saved, sleep
from tests.cluster.state_machine.workflows.functions import begun, raised
from tests.cluster.state_machine.workflows.test_step_limits import API, LimitDriver

CANCELLED = NewStep("f", cancel=True)
FORMS = {
    "result": saved("f"),
    "error": failed("f"),
    "sleep": sleep("f"),
    "child": new("child", type="f"),
    "begun": begun("f"),
    "raised": raised("f"),
    "cancel": CANCELLED,
    "objected": begun("f", limits=API),
}


@pytest.fixture
def driver():
    driver = LimitDriver()
    driver.limit(concurrency=2)  # A function cannot have such a limit, so its task fails.
    return driver


def test_cancelling_a_step_that_may_not_begin_fails_only_the_task(driver):
    driver.run(FORMS["objected"], CANCELLED)

    assert (driver.status("a"), driver.steps("a")) == ("failed", {})
    assert driver.task("a").error.startswith("step 'f' names the limit api")


@pytest.mark.slow
@pytest.mark.parametrize("before", [None, "result", "sleep", "child", "begun", "raised"])
@pytest.mark.parametrize("beside", [(), (begun("g", limits=API),)], ids=["alone", "objected"])
def test_any_two_entries_for_one_step_leave_a_valid_state(before, beside):
    for first, second in product(FORMS.values(), repeat=2):
        driver = LimitDriver()  # It checks the invariants after each entry.
        driver.limit(concurrency=2)
        driver.run(*([FORMS[before]] if before else []))

        driver.add("a", first, second, *beside)

        driver.reload()
        assert set(driver.steps("a")) <= {"f"}
