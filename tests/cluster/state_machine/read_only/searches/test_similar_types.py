"""A task without a worker names the served type that it nearly matches."""

import pytest

from quorate.base.values.new_task import TypeOptions
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions

SERVED = "app.tasks.send_email"


@pytest.mark.parametrize(
    ("type_", "similar"),
    [
        ("backend.app.tasks.send_email", SERVED),
        ("app.tasks.send_emial", SERVED),
        ("app.task.send_email", SERVED),
        ("app.tasks.send_emails", SERVED),
        ("app.tasks.read_email", None),
        ("report", None),
    ],
)
def test_another_module_or_a_typo_is_named(driver, type_, similar):
    driver.worker(types=("other", SERVED))
    driver.submit("a", type=type_)

    (tally,) = driver.machine.answer(CountTroubles()).result.found.values()

    assert driver.task("a").waiting_detail.partition(", but one serves ")[2] == (similar or "")
    assert tally.similar == similar


def test_a_type_of_another_queue_stays_hidden(driver):
    driver.do(SetTypeOptions((SERVED,), (TypeOptions(SERVED, queue="mail"),)))
    driver.worker(types=(SERVED,))
    driver.submit("a", type="send_email")

    assert SERVED not in driver.task("a").waiting_detail


def test_a_task_that_waits_for_a_tag_names_no_other_type(driver):
    driver.worker(types=(SERVED,))
    driver.submit("a", type=SERVED, requires=("gpu",))

    assert "but" not in driver.task("a").waiting_detail
