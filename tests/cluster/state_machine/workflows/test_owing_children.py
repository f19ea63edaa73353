"""A failed child that owes a compensation stays listed, whatever becomes of its parent."""

import pytest

from quorate.base.values.rule_versions import OWING_CHILDREN_FROM
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.read_only.symptoms import FAILED_CHILDREN, GetSymptoms
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.workflows.conftest import DAY_MS, Leader, failed, new, saved

VOID = failed("void#1")._replace(compensates="failure")
VOIDED = saved("void#1")._replace(compensates="failure")
RELEASED = saved("release#1")._replace(compensates="failure")


def ended_family(*steps, rules=OWING_CHILDREN_FROM, is_archived=False, is_cancelled=False):
    """The child `b` fails with these steps, and its parent `a` ends without failing."""
    driver = Leader(rules)
    driver.do(SetArchive(TINY._replace(block_rows=int(is_archived))))
    driver.block("a", new("b"))
    lease = driver.start("b")
    driver.add("b", failed("charge#1"))
    if is_cancelled:
        driver.do(Cancel("a"))
    for step in steps:
        driver.add("b", step)
    driver.fail("b", lease.token, retry=False)
    if is_cancelled:
        driver.start("a")
        driver.stop("a")
    else:
        driver.succeed("a")
    return driver


def listed(driver):
    counts = driver.machine.answer(GetSymptoms(0)).counts
    return sum(count for group, count in counts.items() if group.kind == FAILED_CHILDREN)


@pytest.mark.parametrize("is_archived", [False, True])
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_it_outlasts_its_parent_until_a_resume_finishes_it(is_archived, is_cancelled):
    driver = ended_family(VOID, is_archived=is_archived, is_cancelled=is_cancelled)
    for void in (VOID, VOIDED):
        driver.left_after(3 * DAY_MS)
        assert (driver.left_after(0, "ab"), listed(driver)) == ("b", 1)
        driver.do(Retry.resuming("b", may_be_alone=True))
        lease = driver.start("b")
        driver.add("b", void)
        driver.fail("b", lease.token, retry=False)

    driver.left_after(0)
    assert (driver.left_after(3 * DAY_MS, "ab"), listed(driver)) == ("", 0)


@pytest.mark.parametrize(
    ("rules", "steps", "count"),
    [
        (OWING_CHILDREN_FROM, [VOID, RELEASED], 1),
        (OWING_CHILDREN_FROM, [VOIDED], 0),
        (OWING_CHILDREN_FROM, [], 0),
        (OWING_CHILDREN_FROM - 1, [VOID], 0),
    ],
)
def test_only_an_unfinished_compensation_keeps_it(rules, steps, count):
    driver = ended_family(*steps, rules=rules)

    driver.left_after(0)

    assert listed(driver) == count


def test_it_can_finish_after_its_parent_has_started_over():
    driver = Leader()
    driver.block("a", new("b"))
    lease = driver.start("b")
    driver.add("b", failed("charge#1"), VOID)
    driver.fail("b", lease.token, retry=False)
    driver.give_up("a")
    driver.do(Retry("a", from_step="b"))
    assert (driver.left_after(3 * DAY_MS), listed(driver)) == ("b", 1)

    driver.do(Retry.resuming("b", may_be_alone=True))

    assert (driver.status("b"), driver.steps("a")) == ("pending", {})


def test_it_can_be_deleted():
    driver = ended_family(VOID)

    driver.do(DeleteTask("b"))

    assert listed(driver) == 0
