"""A retry resumes children in place, or stops unseen. The parent is `a`, and its child is `b`.

These are the rules that old logs need. `test_safe_resumes.py` has those in force.
"""

import gc
import sys
import time
from functools import partial

import pytest

from quorate.base.values.new_task import forwarding_output
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.output.queries import GetOutput
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry, Submit
from quorate.cluster.state_machine.workflows import resuming
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from quorate.cluster.state_machine.workflows.steps import dependencies
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.forms import sources_only
from tests.cluster.state_machine.workflows.conftest import (
    DAY_MS,
    LargeDriver,
    Leader,
    failed,
    new,
    saved,
    sleep,
)
from tests.cluster.state_machine.workflows.functions import undoing

RAISED = failed("ship")._replace(exception=b"1")


class Family(Leader):
    """Its workers have version 3 of replays."""

    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        self.replay = 3

    def break_down(self, task_id, *steps):
        """Let a task add *steps*, and fail."""
        self.start(task_id)
        self.add(task_id, *steps)
        self.fail(task_id, retry=False)

    def fail_both(self, *steps):
        self.block("a", new("b"))
        self.break_down("b", *steps or (saved("charge"), RAISED))
        self.give_up("a")

    def replay_child(self, parent="a", name="b", inputs=None, **changes):
        """Add the step *name* again, with a new id for its child. Return the id that it has."""
        token = self.token(parent) if self.status(parent) == "processing" else None
        child = new(
            f"{name}{self.index}",
            type=changes.pop("type", name),
            queue=changes.pop("queue", "default"),
        )
        child = child._replace(**changes)
        step = NewStep(name, task=0, inputs=inputs)
        self.do(AddSteps(parent, token or self.start(parent).token, (step,), (child,), replay=3))
        return getattr(self.steps(parent).get(name), "task_id", None)


@pytest.fixture
def driver():
    driver = Family(10)
    yield driver
    driver.left_after(0)


@pytest.mark.parametrize("block_rows", [0, 1])
def test_a_child_and_its_own_child_go_on_with_their_steps(driver, block_rows):
    driver.do(SetArchive(TINY._replace(block_rows=block_rows)))
    driver.block("a", new("b"))
    driver.block("b", new("g"))
    driver.break_down("g", saved("charge"), RAISED)
    driver.give_up("b")
    driver.give_up("a")
    driver.do(Retry("a"))
    driver.left_after(3 * DAY_MS)
    assert driver.is_archived("g") == bool(block_rows)

    assert (driver.replay_child(), driver.replay_child("b", "g")) == ("b", "g")
    assert (driver.status("g"), list(driver.steps("g"))) == ("pending", ["charge"])


@pytest.mark.parametrize(
    ("step", "keeps_keys", "discarded"),
    [
        (RAISED, False, ((RAISED.name, 1),)),
        (RAISED, True, ()),
        (RAISED._replace(is_uncertain=True), False, ()),
        (sleep("nap"), False, ()),
    ],
)
def test_a_child_that_has_run_keeps_its_id(driver, step, keeps_keys, discarded):
    driver.fail_both(step)

    driver.do(Retry("a", keeps_keys=keeps_keys))

    assert (driver.replay_child(), driver.page("b").discarded) == ("b", discarded)


@pytest.mark.parametrize("change", [{"type": "other"}, {"queue": "other"}])
def test_a_changed_child_without_steps_to_lose_is_replaced_with_a_warning(driver, change):
    driver.fail_both(RAISED)

    driver.do(Retry("a"))

    assert driver.replay_child(**change) != "b"
    assert ["runs in its place" in each for each in driver.page("a").warnings] == [True]


def test_a_child_that_has_restarted_keeps_its_checkpoint(driver):
    driver.block("a", new("b"))
    driver.start("b")
    driver.restart("b", b"7")
    driver.give_up("b")
    driver.give_up("a")

    driver.do(Retry("a"))

    assert (driver.replay_child(), driver.start("b").progress) == ("b", b"7")


def test_a_parent_of_an_earlier_version_gets_a_new_child(driver):
    driver.replay = 2
    driver.fail_both()

    driver.do(Retry("a"))

    assert driver.replay_child() != "b"


def test_a_child_of_an_earlier_version_is_resumed(driver):
    driver.block("a", new("b"))
    driver.replay = 1
    driver.break_down("b", saved("charge"))
    driver.replay = 3
    driver.give_up("a")

    driver.do(Retry("a"))

    assert (driver.replay_child(), driver.start("b").replay) == ("b", 1)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [({"type": "c"}, "its type has changed to c"), ({"payload": b"[]"}, "its data have changed")],
)
def test_a_changed_child_stops_each_retry_until_one_names_it(driver, changes, reason):
    driver.fail_both()
    for _ in range(2):
        driver.do(Retry("a"))
        driver.replay_child(**changes)
        assert (driver.statuses("a", "b"), reason in driver.task("a").error) == (
            ["failed"] * 2,
            True,
        )

    driver.do(Retry("a", anew=tuple(driver.task("a").error.split(" --anew ")[1:])))

    assert driver.status(driver.replay_child(**changes)) == "pending"
    assert driver.left_after(2 * DAY_MS) == ""


def test_data_with_other_bytes_count_as_equal_if_their_inputs_are(driver):
    driver.start("a")
    child = driver.replay_child(inputs="digest")
    driver.break_down(child, saved("charge"))
    driver.fail("a", retry=False)

    driver.do(Retry("a"))

    assert driver.replay_child(inputs="digest", payload=b"encrypted") == child


@pytest.mark.parametrize(("rules", "others"), [(6, [new("c")]), (NEWEST_VERSION, [])])
def test_a_child_that_is_gone_stops_the_retry_and_finished_work_is_saved(rules, others):
    driver = Family(rules)
    driver.fail_both()
    driver.delete("b")
    driver.do(Retry("a"))
    driver.start("a")

    driver.add("a", saved("f"), sleep("nap"), new("b2", type="b"), *others)

    assert driver.ends("a") == {"f": "completed", "begun:b": "completed", "b": "failed"}
    assert "is gone" in driver.task("a").error


def test_under_earlier_rules_a_stop_waits_for_other_children_without_a_step():
    driver = Family(6)
    driver.fail_both()
    driver.delete("b")
    driver.do(Retry("a"))
    driver.start("a")
    driver.add("a", new("c"))

    driver.replay_child()
    assert (driver.task("a").blocked_on, "b" in driver.steps("a")) == (("c",), False)
    driver.succeed("c")
    driver.replay_child()

    assert (driver.status("a"), "is gone" in driver.task("a").error) == ("failed", True)


def test_a_task_that_has_reused_the_id_of_a_child_is_not_resumed(driver):
    driver.fail_both()
    driver.delete("b")
    driver.give_up("b")
    driver.do(Retry("a"))

    driver.replay_child()

    assert (driver.status("b"), "is gone" in driver.task("a").error) == ("failed", True)


@sources_only
def test_a_child_whose_result_did_not_fit_does_not_run_again(driver, monkeypatch):
    monkeypatch.setattr(dependencies, "STEPS_BYTES_MAX", 100)
    driver.block("a", new("b"))
    driver.block("b", saved("charge"))
    driver.succeed("b", bytes(200))

    driver.do(Retry("a"))
    driver.replay_child()

    assert "has completed, but its result did not fit" in driver.task("a").error


def test_a_stop_below_reaches_the_root_unseen_and_lets_siblings_finish(driver):
    driver.block("a", new("b"))
    driver.block("b", new("g"))
    driver.break_down("g", saved("charge"))
    driver.give_up("b")
    driver.give_up("a")
    driver.do(Retry("a"))
    driver.replay_child()
    driver.add("a", new("c"))

    driver.replay_child("b", "g", type="other")
    assert (driver.status("a"), list(driver.steps("a"))) == ("pending", ["begun:b", "c"])
    driver.replay_child()
    assert (driver.status("a"), len(driver.task("a").warnings)) == ("blocked", 1)
    driver.succeed("c")
    driver.replay_child()

    assert driver.task("a").error.endswith("quorate retry a --keep-keys --anew g")


@pytest.mark.parametrize(
    ("again", "is_shown"),
    [((), False), ((sleep("timer:t", 0),), False), ((saved("ship"),), True)],
)
def test_a_child_that_has_compensated_and_comes_no_further_is_not_shown(driver, again, is_shown):
    driver.fail_both(saved("reserve"), undoing(saved("release")))
    driver.do(Retry("a"))
    driver.replay_child()
    driver.suspend("a", "b")

    driver.break_down("b", *again)

    assert any(step.name == "b" for step in driver.start("a").steps.steps) == is_shown


@pytest.mark.parametrize("has_compensated", [False, True])
def test_a_cancelled_child_is_resumed_and_only_a_new_cancel_is_shown(driver, has_compensated):
    driver.block("a", new("b"))
    driver.block("b", saved("reserve"), sleep("nap"))
    driver.do(Cancel("a"))
    driver.start("b")
    driver.add("b", *[saved("release")] * has_compensated)
    driver.stop("b")
    driver.start("a")
    driver.stop("a")
    driver.do(Retry("a"))
    assert driver.replay_child() == "b"

    driver.do(Cancel("b", force=True))

    assert ("b" in driver.steps("a")) != has_compensated


def test_a_stop_says_how_to_go_on_without_a_child_that_a_user_has_cancelled(driver):
    driver.block("a", new("b"))
    driver.block("b", saved("reserve"), sleep("nap"))
    driver.do(Cancel("b"))
    driver.start("b")
    driver.add("b", saved("release"))
    driver.stop("b")
    driver.give_up("a")
    driver.do(Retry("a"))

    driver.replay_child(type="other")

    assert "To go on without it, retry it by its id: it stays cancelled" in driver.task("a").error


@pytest.mark.parametrize("completes", [False, True])
def test_a_retry_waits_for_a_child_that_is_still_being_cancelled(driver, completes):
    driver.start("a")
    driver.add("a", new("b"))
    driver.block("b", saved("charge"), sleep("nap"))
    driver.fail("a", retry=False)
    driver.do(Retry("a"))
    assert driver.task("a").blocked_on == ("b",)

    driver.start("b")
    driver.complete("b") if completes else driver.stop("b")

    assert driver.replay_child() == "b"
    assert driver.status("b") == ("completed" if completes else "pending")


def test_a_child_whose_end_no_run_has_seen_is_resumed_by_the_next_retry(driver):
    driver.start("a")
    driver.add("a", new("b"))
    driver.block("b", saved("charge"), sleep("nap"))
    driver.fail("a", retry=False)
    driver.do(Retry("a"))

    driver.do(Cancel("a", force=True))
    driver.do(Retry("a"))

    assert (driver.replay_child(), driver.status("b")) == ("b", "pending")


def test_the_stop_of_a_discarded_child_does_not_concern_its_parent(driver):
    driver.block("a", new("b"))
    driver.block("b", new("g"))
    driver.break_down("g", saved("charge"))
    driver.give_up("b")
    driver.give_up("a")
    driver.do(Retry("a"))
    driver.replay_child()
    driver.restart("a")

    driver.replay_child("b", "g", type="other")

    assert (driver.status("b"), driver.status(driver.replay_child())) == ("failed", "pending")


def test_a_child_without_steps_that_was_still_running_keeps_its_id(driver):
    driver.start("a")
    driver.add("a", new("b"))
    driver.start("b")
    driver.fail("a", retry=False)
    driver.do(Retry("a"))
    driver.do(Cancel("a"))
    driver.stop("b")
    driver.give_up("a")

    driver.do(Retry("a"))

    assert driver.replay_child() == "b"


@pytest.mark.parametrize("retries", [0, 1])
@pytest.mark.parametrize(("start", "is_resumed"), [("before", False), ("after", True)])
def test_a_retry_from_a_step_resumes_only_earlier_children(driver, start, is_resumed, retries):
    driver.block("a", saved("before"), new("b"), saved("after"))
    driver.break_down("b", saved("charge"))
    driver.give_up("a")
    for _ in range(retries):
        driver.do(Retry("a"))
        driver.give_up("a")

    driver.do(Retry("a", from_step=start))

    assert (driver.replay_child() == "b") == is_resumed


def test_a_restart_lets_the_waiting_children_go(driver):
    driver.fail_both()
    driver.do(Retry("a"))
    driver.start("a")

    driver.restart("a")

    assert (driver.left_after(2 * DAY_MS), driver.replay_child() != "b") == ("", True)


def test_a_deletion_reaches_a_child_that_waits(driver):
    driver.fail_both()
    driver.do(Retry("a"))

    driver.delete("a")

    assert driver.left_after(0) == ""


def test_a_resumed_child_holds_the_key_of_its_parent(driver):
    driver.put("a", key="k")
    driver.fail_both()
    driver.do(Retry("a"))
    driver.replay_child()
    driver.start("b")

    driver.fail("a", retry=False)

    assert driver.machine.state.tables.queues.by_name["default"].held_keys == {"k": "a"}


@pytest.mark.parametrize(("anew", "values"), [((), (b"1",)), (("b",), ())])
def test_forwarded_values_stay_with_the_child(driver, anew, values):
    driver.block("a", forwarding_output(new("b")))
    driver.do(Emit("b", driver.start("b").token, 0, (b"1", b"2"), steps=("charge", "ship")))
    driver.add("b", saved("charge"), RAISED)
    driver.fail("b", retry=False)
    driver.give_up("a")

    driver.do(Retry("a", anew=anew))
    driver.start(driver.replay_child())

    assert driver.machine.answer(GetOutput("a")).values == values


@pytest.mark.parametrize("limit", ["STEPS_MAX", "RESUMED_MAX"])
def test_one_request_resumes_a_limited_amount(driver, monkeypatch, limit):
    monkeypatch.setattr(resuming, limit, 1)
    driver.block("a", new("b"), new("c"))
    for child in "bc":
        driver.break_down(child, saved("charge"))
    driver.give_up("a")
    driver.do(Retry("a"))
    driver.start("a")

    refused = driver.add("a", new("b2", type="b"), new("c2", type="c"))

    assert (refused.refusal, driver.replay_child()) == (Refusal.TOO_LARGE, "b")


def test_released_rules_refuse_the_new_options():
    assert Leader(5).do(Retry("a", keeps_keys=True)).refusal is Refusal.UPGRADE_PENDING


class Timed(LargeDriver):
    """Runs a workflow with 10,000 children, and measures the CPU time of entries."""

    longest_seconds = 0.0

    def entry(self, *commands):
        begin = time.process_time()
        applied = super().entry(*commands)
        self.longest_seconds = max(self.longest_seconds, time.process_time() - begin)
        return applied

    def longest_of(self, action):
        self.longest_seconds = 0.0
        gc.disable()  # A collection may fall into any entry.
        try:
            action()
            self.settle()
        finally:
            gc.enable()
        return self.longest_seconds

    def add_children(self):
        """Like a worker, this sends half as many after a refusal."""
        token, first, count = self.start("a").token, 0, 1_000
        while numbers := range(first, min(first + count, 10_000)):
            steps = tuple(NewStep(f"c#{n}", task=n - first) for n in numbers)
            tasks = tuple(new(f"{token}-{n}", type="c", queue="children") for n in numbers)
            if isinstance(self.do(AddSteps("a", token, steps, tasks, replay=self.replay)), Refused):
                count //= 2
            else:
                first += count

    def fail_all(self):
        self.worker(queues=("children",), slots=10_000, runs_steps=True, replay=self.replay)
        self.settle()
        for number in range(10_000):
            run = f"1-{number}", self.token(f"1-{number}")
            self.entry(
                AddSteps(*run, (saved("s"), RAISED), replay=self.replay),
                Fail(*run, "", retry=False),
            )
        self.do(Leave("w"))
        self.fail("a", retry=False)


@pytest.mark.search
def test_resuming_10_000_children_holds_the_loop_about_as_long_as_replacing_them():
    seconds = {}
    for replay in (2, 3):
        driver = Timed()
        driver.replay = replay
        driver.add_children()
        driver.fail_all()
        actions = partial(driver.do, Retry("a")), driver.add_children
        seconds[replay] = [driver.longest_of(each) for each in actions]
    driver.do(Submit(tuple(new(f"plain{n}", type="plain") for n in range(10_000))))
    plain = [driver.longest_of(partial(driver.act, e, type="plain")) for e in ("cancel", "retry")]

    sys.stdout.write(f"\nlongest entries by version of replays: {seconds}; plain tasks: {plain}\n")
    assert driver.status("1-9999") == "pending"
    assert max(seconds[3]) < 3 * max(*seconds[2], *plain)


@pytest.mark.parametrize(("version", "seen"), [(6, 3), (NEWEST_VERSION, 1)])
def test_a_child_that_has_ended_after_the_failure_does_not_count_as_seen(version, seen):
    driver = Family(version)
    driver.start("a")
    driver.add("a", saved("open"), new("b"), RAISED)
    driver.succeed("b")
    driver.fail("a", driver.token("a"), retry=False)

    driver.do(Retry("a"))

    assert driver.page("a").seen == seen


def test_the_first_page_has_the_inputs_of_the_children_to_resume(driver):
    step = NewStep("b", task=0, inputs="digest")
    driver.do(AddSteps("a", driver.start("a").token, (step,), (new("b"),), replay=3))
    driver.break_down("b", saved("charge"))
    driver.fail("a", driver.token("a"), retry=False)

    driver.do(Retry("a"))

    first = driver.page("a")
    assert (first.resumable, driver.page("a", first.next).resumable) == ((("b", "digest"),), ())
