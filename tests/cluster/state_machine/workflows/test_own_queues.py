"""What a token for the queue `default` does stops at the tasks of the queue `other`."""

from dataclasses import replace

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION, OWN_QUEUES_FROM
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Submit
from quorate.cluster.state_machine.workflows.records import Workflows
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, deletes_unfinished, new
from tests.cluster.state_machine.workflows.test_resumes import ALL, Shop

OWN = ("default",)
by_id_or_filter = pytest.mark.parametrize(
    "delete",
    [lambda driver: driver.delete("a", OWN), lambda driver: driver.act("delete", OWN, type="a")],
    ids=["by id", "by filter"],
)


@by_id_or_filter
@deletes_unfinished
def test_a_deletion_lets_a_hidden_refund_go_on(driver, delete):
    driver.compensate("a", new("refund", queue="other"))

    delete(driver)
    driver.settle()
    driver.reload()
    driver.succeed("refund")

    assert (driver.find("a"), driver.status("refund")) == (None, "completed")


def test_earlier_rules_cancel_it():
    driver = WorkflowDriver(OWN_QUEUES_FROM - 1)
    driver.compensate("a", new("refund", queue="other"))

    driver.delete("a", OWN)

    assert driver.status("refund") == "cancelled"


@by_id_or_filter
@deletes_unfinished
def test_a_hidden_grandchild_outlasts_the_end_of_its_parent(driver, delete):
    driver.block("a", new("b"))
    driver.start("b")
    driver.add("b", new("own"), new("hidden", queue="other"))

    delete(driver)
    driver.settle()
    driver.stop("b")
    driver.settle()

    assert [driver.find(name) for name in ("a", "b", "own")] == [None] * 3
    assert driver.status("hidden") == "pending"


def test_force_still_ends_a_child_that_goes_on_alone(driver):
    driver.block("a", new("b"))
    driver.block("b", new("hidden", queue="other"))
    driver.delete("a", OWN)

    driver.do(Cancel("b", force=True))

    assert driver.status("hidden") == "cancelled"


@pytest.mark.slow
@deletes_unfinished
def test_a_snapshot_keeps_the_queues_of_an_unfinished_deletion(large):
    large.start("a")
    for page in range(20):
        large.add("a", *(new(f"{page}-{at}", queue="other") for at in range(100)))
    large.suspend("a", "0-0")

    large.entry(DeleteTask("a", descendants_in=OWN))
    assert large.machine.state.of(Workflows).cancellations
    large.reload()
    large.settle()

    assert {large.status(f"{page}-0") for page in range(20)} == {"pending"}


@pytest.mark.parametrize("is_gone", [False, True], ids=["running", "deleted"])
@pytest.mark.parametrize(
    ("version", "visible", "tenant"),
    [
        (NEWEST_VERSION, OWN, None),
        (NEWEST_VERSION, (*OWN, "other"), "acme"),
        (OWN_QUEUES_FROM - 1, OWN, "acme"),
    ],
)
def test_a_hidden_origin_passes_no_tenant_on(version, visible, tenant, is_gone):
    driver = WorkflowDriver(version)
    driver.start("theirs", queue="other", tenant="acme", key="k")
    if is_gone:
        driver.do(Cancel("theirs", force=True))
        driver.delete("theirs")

    driver.do(Submit((new("ours", origin="theirs"),), visible))

    assert driver.start("ours").origin_tenant == tenant


def test_a_resume_skips_the_excluded_workflows_with_their_descendants():
    driver = Shop()
    driver.undo("before")
    driver.fail_both()
    driver.undo("after")

    operation = driver.operate(replace(ALL, excluded=(driver.machine.state.task("a").number,)))

    assert (operation.done, operation.skipped) == (2, 1)
    assert driver.statuses("before", "a", "b", "after") == [
        "pending",
        "failed",
        "failed",
        "pending",
    ]
