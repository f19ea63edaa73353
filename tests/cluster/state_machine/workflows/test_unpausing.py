"""A resume tries paused steps again, gives them their results, or fails them."""

from dataclasses import replace

import pytest

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import PAUSED_STEPS_FROM
from quorate.base.values.step_values import GIVEN
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.resume_preview import (
    ListRelatives,
    PreviewResume,
)
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Fail, Report, Retry
from quorate.cluster.state_machine.workflows.records import UNPAUSES, KeptChildren, Release
from tests.cluster.state_machine.workflows.conftest import saved, sleep
from tests.cluster.state_machine.workflows.functions import raised
from tests.cluster.state_machine.workflows.pauses import PauseDriver, last_attempt, resume, unstated

PLACEHOLDER = b'{"$placeholder": "bank:Response"}'


@pytest.fixture
def driver():
    driver = PauseDriver()
    yield driver
    driver.reload()


def resume_all(driver, kind=OperationKind.RESUME, accepted=(), **filters):
    selection = TaskFilter(FAILED, takes_paused=True, **filters)
    started = driver.do(ActOnTasks(f"o{driver.index}", kind, selection, accepted=accepted))
    driver.settle()
    return driver.machine.answer(GetOperation(started.operation_id))


def tree(driver):
    """`a` waits for `b` and `d`. A function of `b` has paused, and so has its child `c`."""
    driver.block("a", unstated("b"), unstated("d"))
    driver.pause("b", unstated("c", queue="other"))
    driver.pause_child("c")


def test_a_resume_gives_the_step_all_its_attempts_again_and_keeps_its_key(driver):
    driver.pause("a", saved("charge#1"))

    driver.do(resume())

    assert (driver.status("a"), driver.attempts("ship#1")) == ("pending", ("open", 0, None))
    assert (driver.page("a").discarded, driver.paused()) == ((), [])
    driver.run(raised("ship#1"))
    assert driver.attempts("ship#1")[2] == pytest.approx(5_000, rel=0.1)


def test_a_resume_leaves_the_lease_of_a_running_workflow(driver):
    driver.start("a")
    driver.add("a", last_attempt("ship#1"))

    driver.do(resume())

    assert (driver.status("a"), driver.attempts("ship#1")) == ("processing", ("open", 0, None))


def test_a_resume_takes_a_longer_timeout_of_the_type(driver):
    driver.pause(timeout_ms=1_000)
    driver.do(SetTypeOptions(("a",), (TypeOptions("a", timeout_ms=9_000),)))

    driver.do(resume())

    assert driver.start("a").timeout_ms == 9_000


def test_a_resume_reaches_the_paused_descendants(driver):
    tree(driver)

    driver.do(resume())

    assert driver.statuses(*"abc") == ["blocked", "pending", "pending"]
    assert (driver.paused(), driver.start("c").attempt) == ([], 1)


@pytest.mark.parametrize(("from_start", "checkpoint"), [(False, b"5"), (True, None)])
def test_a_paused_child_keeps_its_checkpoint_unless_told_otherwise(driver, from_start, checkpoint):
    driver.block("a", unstated("c"))
    driver.do(Report("c", driver.start("c").token, b"5"))
    driver.do(Fail("c", driver.token("c"), "typo", retry=False, is_mistake=True))

    driver.do(replace(resume("c"), from_start=from_start))

    assert driver.start("c").progress == checkpoint


def test_a_resume_leaves_the_descendants_in_hidden_queues(driver):
    tree(driver)

    driver.do(resume(visible=("default",)))

    assert driver.statuses("b", "c") == ["pending", "blocked"]


def test_a_resume_changes_no_descendant_that_has_gone_on_or_is_gone_meanwhile(driver):
    driver.block("a", sleep("s#1"))
    for task_id in ("a", "gone"):
        release = Release(task_id, "parent", action=UNPAUSES)
        driver.machine.state.of(KeptChildren).released.append(release)

    driver.settle()

    assert driver.status("a") == "blocked"


def test_a_result_completes_the_named_step_and_leaves_the_other_pauses(driver):
    driver.pause("a", last_attempt("mail#1"))

    driver.do(resume(ship=b"7"))

    step = driver.steps("a")["ship#1"]
    assert (step.status, step.result, step.code_version) == ("completed", b"7", GIVEN)
    assert (driver.status("a"), driver.task("a").pause.step) == ("pending", "mail#1")
    assert driver.task("a").warnings == ("a resume has given a result to 'ship#1'",)


def test_a_failed_step_has_the_error_and_the_exception_of_its_last_attempt(driver):
    driver.pause()

    driver.do(resume(fail=("ship",)))

    step = driver.steps("a")["ship#1"]
    assert (step.status, step.error, step.exception) == ("failed", "typo", b"\x80")
    assert driver.status("a") == "pending"


def test_a_paused_step_of_a_running_workflow_can_be_settled(driver):
    driver.start("a")
    driver.add("a", last_attempt("ship#1"))

    driver.do(resume(ship=b"7"))

    assert (driver.status("a"), driver.ends("a")) == ("processing", {"ship#1": "completed"})


def test_a_result_completes_a_paused_child_for_its_dependants_too(driver):
    driver.block("a", unstated("c"), unstated("d", depends_on=("c",)))
    driver.pause_child()

    driver.do(resume(c=b"7"))

    step = driver.steps("a")["c"]
    assert (step.result, step.code_version) == (b"7", GIVEN)
    assert driver.statuses("c", "d") == ["completed", "pending"]


def test_a_failed_child_gives_its_step_its_error_and_its_exception(driver):
    driver.block("a", unstated("c"))
    driver.pause_child()

    driver.do(resume(fail=("c",)))

    step = driver.steps("a")["c"]
    assert (step.status, step.error, step.exception) == ("failed", "typo", b"\x80")
    assert (driver.statuses("a", "c"), driver.task("c").attempts) == (["pending", "failed"], 1)


def test_a_result_that_finds_no_space_ends_the_workflow_and_its_other_pauses(driver):
    driver.pause("a", unstated("c"))
    driver.pause_child()
    driver.machine.state.task("a").run.steps.weight += (filler := 16 << 20)

    command = resume(c=b"7", ship=b"7")
    driver.machine.apply_entry(
        (command,),
        index=driver.index + 1,
        term=1,
        cluster_time_ms=driver.cluster_ms,
        wall_time_ms=driver.wall_ms,
    )
    driver.machine.state.task("a").run.steps.weight -= filler

    assert (driver.status("a"), driver.ends("a")["ship#1"]) == ("failed", "cancelled")


def test_other_steps_are_settled_and_the_paused_one_is_then_tried_again(driver):
    driver.pause("a", saved("charge#1", PLACEHOLDER), saved("mail#1")._replace(inputs="m1"))

    driver.do(resume(charge=b"7", accept=("mail",)))

    steps = driver.steps("a")
    assert (steps["charge#1"].result, steps["mail#1"].inputs) == (b"7", "m1 ?")
    assert (driver.status("a"), driver.paused()) == ("pending", [])


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (Retry.resuming("a", "b"), "quorate resume b --fail ship#1"),
        (Retry.resuming("a", "b", ("x",)), "quorate resume ID --fail STEP"),
        (replace(resume("b"), past=("ship",)), "only a task that has ended"),
        (resume("b", fail=("ship#1",), ship=b"7"), "name each one only once"),
        (resume("b", fail=("c",), visible=("default",)), "the token may not use"),
        (resume("a", fail=("b",)), "that step is not paused"),
        (resume("a", b=b"7"), "its child may have steps of its own"),
        (resume("b", fail=("shop",)), "has no step 'shop'"),
        (resume("d"), "or one that is paused"),
    ],
)
def test_a_resume_that_cannot_be_right_changes_nothing(driver, command, words):
    tree(driver)

    assert words in driver.do(command).detail
    assert driver.paused() == ["a", "b", "c"]


def test_a_paused_child_with_steps_gets_no_result(driver):
    driver.block("a", unstated("c"))
    driver.block("c", saved("charge#1"))
    driver.pause_child()

    assert "quorate resume c" in driver.do(resume(c=b"7")).detail


def test_a_running_workflow_may_have_used_a_placeholder_already(driver):
    driver.start("a")
    driver.add("a", saved("charge#1", PLACEHOLDER), last_attempt("ship#1"))

    assert "try again when it waits" in driver.do(resume(charge=b"7")).detail


def test_a_result_needs_space(driver):
    driver.pause()
    driver.fill_memory()

    assert driver.do(resume(ship=b"7" * 100_000)).refusal is Refusal.CLUSTER_FULL


def test_earlier_rules_refuse_to_fail_a_step_and_to_select_paused_tasks():
    driver = PauseDriver(PAUSED_STEPS_FROM - 1)
    action = ActOnTasks("o", OperationKind.RESUME, TaskFilter(has_pause=True))

    replies = [driver.do(command) for command in (resume(fail=("ship",)), action)]

    assert [reply.refusal for reply in replies] == [Refusal.UPGRADE_PENDING] * 2


def test_filters_take_paused_and_failed_tasks_and_count_each_tree_once(driver):
    tree(driver)
    driver.give_up("dead")
    driver.block("sleeping", sleep("s#1"))

    operation = resume_all(driver)

    assert (operation.done, driver.paused()) == (2, [])
    assert driver.statuses("dead", "sleeping") == ["pending", "blocked"]


def test_filters_take_a_paused_child_by_itself(driver):
    tree(driver)

    resume_all(driver, OperationKind.RETRY_CHILDREN, type="c")

    assert driver.statuses("b", "c") == ["blocked", "pending"]


def test_filters_accept_only_the_inputs_of_completed_steps(driver):
    driver.pause("a", saved("mail#1")._replace(inputs="m1"))
    driver.pause("b")
    driver.pause("c", saved("mail#1"))

    operation = resume_all(driver, accepted=("mail",))

    assert (operation.skipped, driver.paused()) == (2, ["b", "c"])


def test_a_preview_lists_the_paused_steps_and_descendants(driver):
    tree(driver)

    found = driver.machine.answer(PreviewResume(resume()))
    reached = driver.machine.answer(ListRelatives(found.relatives)).found

    assert (found.is_paused, found.steps.again, found.steps.stay) == (True, ("b",), ())
    assert [(one.step, one.action) for one in reached] == [("b", "resume"), ("b/c", "resume")]


def test_a_preview_of_a_named_step_runs_nothing_again(driver):
    tree(driver)

    found = driver.machine.answer(PreviewResume(resume("b", fail=("ship",))))

    assert (found.settled.failed, found.steps.again, found.relatives) == (("ship#1",), (), ())
