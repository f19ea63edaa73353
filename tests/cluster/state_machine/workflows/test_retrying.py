"""Which steps a retry keeps."""

import pytest

from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.operations.commands import RetryDead
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry, Submit
from quorate.cluster.state_machine.uploads.queries import GetChunk
from quorate.cluster.state_machine.workflows.commands import NewStep
from tests.cluster.state_machine.workflows.conftest import failed, new, saved, sleep


def fail_after(driver, *steps):
    """Make `a` a dead letter whose handler has added these steps one by one."""
    driver.start("a")
    for step in steps:
        driver.add("a", step)
    driver.fail("a", retry=False)


def test_a_retry_keeps_the_checkpoint_and_counts_how_often_a_function_is_discarded(driver):
    driver.start("a")
    driver.restart("a", b"7")

    for _ in range(2):
        fail_after(driver, saved("reserve"), sleep("s"), failed("charge"))
        driver.do(Retry("a"))

    assert list(driver.steps("a")) == ["reserve"]
    lease = driver.start("a")
    assert (lease.progress, lease.steps.discarded) == (b"7", (("charge", 2),))


@pytest.mark.parametrize(
    ("command", "kept"),
    [
        (RetryDead("o", None, None), ["reserve", "charge", "release"]),
        (Retry("a", from_step="release"), ["reserve", "charge"]),
        (Retry("a", from_step="reserve"), []),
    ],
)
def test_a_retry_never_resumes_behind_a_compensation(driver, command, kept):
    fail_after(driver, saved("reserve"), failed("charge"), saved("release"))

    driver.do(command)
    assert list(driver.steps("a")) == kept
    driver.give_up("a")
    driver.do(Retry("a"))

    assert list(driver.steps("a")) == kept


def test_steps_that_were_decided_together_are_no_compensation(driver):
    driver.start("a")
    driver.add("a", failed("f"), saved("g"))
    driver.add("a", saved("h"), continues=True)
    driver.add("a", NewStep("loser", cancel=True))
    driver.signal("a")
    driver.fail("a", retry=False)

    driver.do(Retry("a"))

    assert list(driver.steps("a")) == ["g", "h", "signal:go#1"]


def test_a_retry_runs_only_the_children_that_did_not_complete(driver):
    driver.start("a")
    driver.add("a", *map(new, "bcd"))
    driver.succeed("b")
    driver.give_up("c")
    driver.start("d")
    driver.fail("a", retry=False)

    driver.do(Retry("a"))
    driver.block("a", *(new(f"{name}2", type=name) for name in "bcd"))

    assert [step.task_id for step in driver.steps("a").values()] == ["b", "c2", "d2"]


def test_a_retry_from_a_step_keeps_later_signals(driver):
    driver.block("a", saved("f"))
    driver.signal("a")
    driver.give_up("a")

    assert driver.do(Retry("a", from_step="typo")).refusal is Refusal.STEP_UNKNOWN
    driver.do(Retry("a", from_step="f"))

    assert list(driver.steps("a")) == ["signal:go#1"]


@pytest.mark.parametrize(
    ("undone", "start", "kept"),
    [
        ((), None, ["f"]),
        ((saved("undo"),), None, ["f", "s", "cancel", "undo"]),
        ((failed("undo"),), None, ["f", "s", "cancel"]),
        ((saved("undo"),), "cancel", ["f"]),
        ((saved("undo"),), "f", []),
    ],
)
def test_a_retry_withdraws_a_cancellation_unless_work_was_undone(driver, undone, start, kept):
    driver.block("a", saved("f"), sleep("s"))
    driver.do(Cancel("a"))
    driver.start("a")
    driver.add("a", *undone)
    driver.stop("a")

    driver.do(Retry("a", from_step=start))

    assert (list(driver.steps("a")), driver.task("a").cancel_requested) == (kept, "cancel" in kept)


def test_a_bulk_retry_puts_a_graph_back(driver):
    driver.succeed("done", retention_ms=1)
    driver.give_up("x")
    driver.put("a", depends_on=("x", "done"))
    driver.put("b", depends_on=("a",))
    driver.after(1)
    assert driver.do(Retry("a")).status == "cancelled"

    driver.act("retry")

    assert driver.statuses(*"xab") == ["pending", "blocked", "blocked"]
    driver.worker(slots=3)
    assert driver.work_off() == ["x", "a", "b"]


def test_a_step_keeps_its_outcome_when_its_dependency_is_retried_at_once(driver):
    token = driver.start("x").token
    driver.put("early", depends_on=("x",), runs_anyway=True)

    driver.entry(
        Fail("x", token, "no", retry=False), Retry("x"), Submit((new("late", depends_on=("x",)),))
    )
    driver.succeed("x")

    assert [driver.ends(each)["dependency:x"] for each in ("early", "late")] == [
        "failed",
        "completed",
    ]


def test_a_reused_id_forms_no_cycle(driver):
    driver.put("x")
    driver.put("a", depends_on=("x",))
    driver.act("delete", type="x")
    driver.put("x", depends_on=("a",), runs_anyway=True)

    assert driver.do(Retry("a")).status == "cancelled"


def test_a_retried_dead_letter_gives_its_key_to_its_dependency(driver):
    driver.give_up("x", key="k")
    driver.give_up("a", key="k", holds_key=True, depends_on=("x",), runs_anyway=True)

    driver.act("retry")
    driver.worker()

    assert driver.work_off() == ["x", "a"]


def test_a_retry_replaces_what_was_emitted_about_a_discarded_dependency(driver):
    driver.give_up("x")
    token = driver.start("a", depends_on=("x",), runs_anyway=True).token
    driver.do(Emit("a", token, 0, (b"x has failed",)))
    driver.add("a", saved("f"))
    driver.fail("a", retry=False)

    driver.do(Retry("a", from_step="dependency:x"))

    assert driver.start("a").steps.emitted == 0


@pytest.mark.parametrize(
    ("names", "advice"),
    [
        (["reserve#1", "reserve#2"], "such as 'reserve#1'"),
        (["f#1", "g#1"], "its first steps are 'f#1', 'g#1'"),
        ([], "no other steps"),
    ],
)
def test_a_retry_from_an_unknown_step_says_which_steps_exist(driver, names, advice):
    fail_after(driver, *map(saved, names))

    assert driver.do(Retry("a", from_step="reserve")).detail.endswith(advice)


def test_a_step_that_was_used_once_needs_no_number(driver):
    fail_after(driver, saved("reserve#1"))

    assert driver.machine.answer(GetChunk("a", 0, True, "reserve")).content is not None
    assert driver.do(Retry("a", from_step="reserve")).task_id == "a"
