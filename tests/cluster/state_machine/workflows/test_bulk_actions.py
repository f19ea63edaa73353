"""An action by a filter does to a workflow what the action by its id does."""

import pytest

from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.model import BLOCKED, PENDING
from quorate.cluster.state_machine.operations import filtered_actions
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from tests.cluster.state_machine.workflows.conftest import Leader, new

LARGE = b'"needle%s"' % (b"." * 1_000)  # Only the leader can search it.


@pytest.fixture
def driver(monkeypatch):
    monkeypatch.setattr(filtered_actions, "CHANGES_A_STEP_MAX", 1)
    return Leader()


def outcome(driver, started):
    driver.settle()
    view = driver.machine.answer(GetOperation(started.operation_id))
    assert view.is_finished
    return view.done, view.skipped


@pytest.mark.parametrize("kind", ["failure", "exception", "cleanup"])
def test_a_cancel_lets_a_compensation_and_its_children_finish(driver, kind):
    driver.compensate("order", new("refund"), kind, tenant="acme")
    driver.block("refund", new("bank"))

    assert outcome(driver, driver.act("cancel", tenant="acme")) == (1, 2)

    assert driver.statuses("refund", "bank") == ["blocked", "pending"]
    assert driver.task("order").cancel_requested
    assert not driver.task("refund").cancel_requested


def test_a_child_that_follows_the_cancel_counts_as_a_compensation(driver):
    driver.block("order", new("ship"))
    driver.do(Cancel("order"))
    driver.block("order", new("refund"))

    assert outcome(driver, driver.act("cancel")) == (0, 1)


@pytest.mark.parametrize("wanted", [{}, {"status": BLOCKED}, {"text": "needle"}])
def test_each_workflow_learns_of_the_cancel_before_its_child_ends(driver, wanted):
    driver.do(Submit((new("a")._replace(payload=LARGE),)))
    driver.block("a", new("b")._replace(payload=LARGE), new("c"))
    driver.block("b", new("d")._replace(payload=b'"needle"'))
    driver.block("c", new("e")._replace(payload=LARGE))

    assert outcome(driver, driver.act("cancel", **wanted)) == (1, 0)

    for parent, child in ("bd", "ce"):
        steps = driver.steps(parent)
        assert steps["cancel"].position < steps[child].position


def test_a_child_that_matches_alone_is_cancelled_alone(driver):
    driver.do(Submit((new("a")._replace(payload=LARGE),)))
    driver.block("a", new("b")._replace(payload=b'"other"'), new("c"))

    assert outcome(driver, driver.act("cancel", text="other")) == (1, 0)

    assert driver.ends("a") == {"b": "cancelled", "c": "open"}


@pytest.mark.parametrize(
    "start",
    [
        lambda driver: driver.act("cancel", queue="bank"),
        lambda driver: driver.act("delete", queue="bank"),
        lambda driver: driver.act("delete", queue="bank", status=PENDING),
        lambda driver: driver.do(PurgeQueue("o", "bank")),
    ],
)
def test_a_compensation_that_matches_alone_is_skipped_and_counted(driver, start):
    driver.compensate("order", new("refund", queue="bank"))
    driver.block("other", new("charge", queue="bank"))

    assert outcome(driver, start(driver)) == (1, 1)

    assert driver.status("refund") == "pending"


def test_a_compensation_that_has_ended_can_be_deleted(driver):
    driver.compensate("order", new("refund"))
    driver.succeed("refund")

    assert outcome(driver, driver.act("delete", type="refund")) == (1, 0)


def test_a_running_workflow_that_a_deletion_skips_keeps_its_children(driver):
    driver.start("a")
    driver.add("a", new("b"), new("c"))
    driver.succeed("b")

    assert outcome(driver, driver.act("delete")) == (0, 3)


def test_an_erasure_skips_no_compensation(driver):
    driver.compensate("order", new("refund"), tenant="acme")

    assert outcome(driver, driver.do(EraseTenant("o", "acme")))[0] == 2


def test_released_rules_cancel_a_compensation():
    driver = Leader(5)
    driver.compensate("order", new("refund"))

    assert outcome(driver, driver.act("cancel")) == (2, 0)
