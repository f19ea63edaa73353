"""With `forward_output`, the values of a child are also values of its step in the parent."""

import random
from itertools import pairwise

import pytest

from quorate.base.values.new_task import forwarding_output
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.output.queries import GetOutput, OutputCursor
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.tasks.commands import Complete, DeleteTask, Release, Retry
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps.forwarding import COPIES_MAX
from tests.cluster.state_machine.output.test_output import THIRD
from tests.cluster.state_machine.workflows.conftest import deletes_unfinished, new, saved
from tests.steps import counting_steps


class Family:
    """The running workflow `a`, and the handlers of its descendants."""

    def __init__(self, driver):
        self.driver, self.sent = driver, {}
        driver.start("a")

    def child(self, parent, task_id, **options):
        self.driver.add(parent, forwarding_output(new(task_id, **options)))
        self.driver.start(task_id)

    def emit(self, task_id, *values, step=None):
        token = self.driver.token(task_id)
        offset = self.sent.get(token, 0)
        self.sent[token] = offset + len(values)
        batch = Emit(task_id, token, offset, values, steps=(step,) * len(values))
        self.driver.entry(batch, batch)

    def send(self, command, task_id, *fields):
        self.driver.do(command(task_id, self.driver.token(task_id), *fields))

    def run_again(self, task_id):
        self.send(Release, task_id)
        self.driver.start(task_id)

    def page(self, *cursor, of="a"):
        return self.driver.machine.answer(GetOutput(of, OutputCursor(*cursor), rewinds=True))


@pytest.fixture
def family(driver):
    return Family(driver)


def leasing(*types):
    worker = Register("x", "x", ("default",), types, (), len(types), "n1", runs_steps=True)
    return worker, Offer("x", 1, len(types), is_standing=False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_reader_ends_up_with_the_values_of_all_descendants_that_count(family, driver, seed):
    for parent, child in ("ab", "ac", "cd"):
        family.child(parent, child)
    dice, expected, read, cursor = random.Random(seed), [], [], ()
    for number in range(80):
        task_id, action = dice.choice("abcd"), dice.choice(["emit"] * 3 + ["crash", "read", "load"])
        if action == "emit":
            step = dice.choice([None, "function"]) if task_id in "ac" else None
            value = (b"%d" % number).ljust(dice.choice([0, 600]))
            family.emit(task_id, value, step=step)
            expected.append((task_id if step or task_id in "bd" else None, value))
        elif action == "crash":
            family.run_again(task_id)
            expected = [(lost_by, value) for lost_by, value in expected if lost_by != task_id]
        elif action == "load":
            driver.reload()
        else:
            page = family.page(*cursor)
            read[0 if page.is_restarted else len(read) - page.rewound :] = page.values
            cursor = page.next
            assert read == [value for _, value in expected]


def test_a_child_without_the_option_keeps_its_values_and_those_of_its_children(family, driver):
    driver.add("a", new("b"))
    driver.start("b")
    family.child("b", "c")

    family.emit("c", b"1")

    assert [family.page(of=each).values for each in "abc"] == [(), (b"1",), (b"1",)]


def test_the_values_name_the_step_and_outlast_the_child(family, driver):
    family.child("a", "b", retention_ms=0)
    family.emit("b", b"1")

    family.send(Complete, "b", b"")
    family.run_again("a")

    assert driver.find("b") is None
    assert [source.step for source in family.page().sources] == ["b"]


@pytest.mark.parametrize(("completes", "kept"), [(True, (b"1", THIRD)), (False, ())])
def test_a_retried_parent_has_all_values_of_a_child_or_none(family, driver, completes, kept):
    family.child("a", "b")
    family.emit("b", b"1")
    driver.fail("a", driver.token("a"), retry=False)
    family.emit("b", THIRD)
    if completes:
        family.send(Complete, "b", b"")

    driver.do(Retry("a"))
    driver.start("a")

    assert family.page().values == kept


def test_the_output_of_a_completed_parent_does_not_change(family):
    family.child("a", "b")
    family.send(Complete, "a", b"")

    family.emit("b", b"late")

    assert family.page().values == ()


def test_a_restart_keeps_the_values_and_takes_no_more_from_former_children(family, driver):
    family.child("a", "b")
    family.emit("b", b"1")
    driver.restart("a")
    driver.start("a")
    family.child("a", "c", type="b")

    family.emit("b", b"late")
    family.emit("c", b"replaced")
    family.run_again("c")

    assert family.page().values == (b"1",)


def test_children_that_run_again_together_cost_their_reader_one_rewind(family, driver):
    children = [f"c{number}" for number in range(12)]
    family.emit("a", b"first")
    for each in children:
        family.child("a", each)
        family.emit(each, b"1")
        family.send(Release, each)
    cursor = family.page().next

    driver.entry(*leasing(*children))

    assert (family.page(*cursor).rewound, family.page().values) == (12, (b"first",))


@deletes_unfinished
def test_a_parent_can_be_deleted_in_the_entry_that_replaces_its_values(family, driver):
    family.child("a", "b")
    family.emit("b", b"1")
    family.send(Release, "b")
    driver.suspend("a", "b")

    driver.entry(*leasing("b"), DeleteTask("a"))

    assert (family.page(), driver.machine.state.of(Workflows).replaced) == (None, {})


@pytest.mark.parametrize("own", [(), (b"1",)])
def test_a_child_that_has_sent_no_value_replaces_none(family, driver, own):
    driver.add("a", saved("s"))
    if own:
        family.emit("a", *own)
    family.child("a", "b")
    family.emit("b")

    family.run_again("b")

    assert family.page().values == own


def test_values_that_a_child_has_dropped_are_a_gap_in_the_parent(family, driver):
    family.child("a", "b")

    driver.do(Emit("b", driver.token("b"), 5, (b"1",)))

    assert family.page().missed == 5


@pytest.mark.parametrize(("writer", "has_gap"), [("b", False), ("c", True)])
def test_a_reader_that_goes_back_learns_of_valid_values_that_are_gone(family, writer, has_gap):
    family.child("a", "b")
    family.child("a", "c")
    family.emit("b", b"replaced")
    for _ in range(5):
        family.emit(writer, THIRD)

    family.run_again("b")

    assert bool(family.page().missed) == has_gap


def test_a_step_fails_if_too_many_ancestors_would_get_its_output(family, driver):
    line = ["a", *(f"c{number}" for number in range(COPIES_MAX))]
    for parent, child in pairwise(line):
        family.child(parent, child)

    family.emit(line[-1], b"1")
    driver.add(line[-1], forwarding_output(new("deep")))

    assert family.page().values == (b"1",)
    assert driver.steps(line[-1])["deep"].error.endswith("9 ancestors, the limit is 8")


@pytest.mark.slow
def test_replacing_a_value_does_not_look_at_each_later_one(family, driver):
    for parent, child in ("ab", "bc", "bd"):
        family.child(parent, child)
    family.emit("c", b"replaced")
    for _ in range(20):
        family.emit("d", *[b"kept"] * 1_000)
    family.send(Release, "c")

    with counting_steps() as steps:
        driver.machine.apply_entry(
            leasing("c"),
            index=driver.index + 1,
            term=1,
            cluster_time_ms=driver.cluster_ms,
            wall_time_ms=driver.wall_ms,
        )

    assert (family.page().values[0], steps.total < 5_000) == (b"kept", True)
