"""A resume settles steps: it gives results, goes past compensations, and accepts inputs."""

from dataclasses import replace

import msgpack
import pytest

from quorate.base.values.rule_versions import SETTLING_FROM
from quorate.base.values.step_values import GIVEN
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry
from tests.cluster.state_machine.workflows.conftest import JSON, failed, new, saved, sleep
from tests.cluster.state_machine.workflows.functions import begun
from tests.cluster.state_machine.workflows.test_child_retries import archived_or_not
from tests.cluster.state_machine.workflows.test_resumes import ALL, undoing
from tests.cluster.state_machine.workflows.test_safe_resumes import Clerk

CHARGE = failed("charge#1")._replace(inputs="c1", exception=b"1")
FLAG = undoing(saved("flag#1"))
QUOTED = undoing(saved("it's#1"))
RECEIPT = saved("receipt#1")._replace(inputs="r1 2")
PLACEHOLDER = {"$placeholder": "bank:Response", "$reason": "it has no form"}


def resume(start=None, *, past=(), accept=(), **results):
    command = Retry.resuming("a", start, keeps_keys=True)
    given = tuple(results.items())
    return replace(command, past=past, accepted=accept, results=given, content_type=JSON)


class Settler(Clerk):
    def end_with(self, *steps, task_id="a"):
        self.start(task_id)
        for step in steps:
            self.add(task_id, step)
        self.fail(task_id, retry=False)

    def reject(self, *steps):
        self.start("a")
        self.add("a", *steps)
        self.do(Fail("a", self.token("a"), "steps_changed", started=False))

    def inputs(self):
        return {name: step.inputs for name, step in self.steps("a").items() if step.inputs}


@pytest.fixture
def driver():
    driver = Settler()
    yield driver
    driver.left_after(0)


@archived_or_not
def test_a_failed_step_completes_with_the_given_result_and_its_inputs(driver, block_rows):
    driver.end_with(CHARGE)
    driver.archive(block_rows)

    driver.do(resume(charge=b"7" * 600))

    step = driver.steps("a")["charge#1"]
    assert (step.status, step.result, step.inputs) == ("completed", b"7" * 600, "c1")
    assert (step.code_version, driver.status("a")) == (GIVEN, PENDING)


def test_a_step_that_an_earlier_resume_has_discarded_gets_its_result(driver):
    driver.end_with(CHARGE)
    driver.do(resume())
    driver.reject()

    driver.do(resume(charge=b"7"))

    assert (driver.steps("a")["charge#1"].result, driver.status("a")) == (b"7", PENDING)


@pytest.mark.parametrize("result", [b'{"$placeholder":"a:B"}', msgpack.packb(PLACEHOLDER)])
def test_a_placeholder_is_replaced_in_its_position_and_can_be_given_again(driver, result):
    driver.end_with(saved("charge#1", result), saved("mail#1"))
    driver.do(resume(charge=b"7"))
    driver.reject()

    driver.do(resume(charge=b"8"))

    step = driver.steps("a")["charge#1"]
    assert (step.result, step.position) == (b"8", 1)


@pytest.mark.parametrize(
    ("steps", "command", "words"),
    [
        ([saved("charge#1")], resume(charge=b"7"), "because it has one"),
        ([sleep("charge#1")], resume(charge=b"7"), "neither a function nor a child"),
        ([CHARGE], resume(pay=b"7"), "results: task a has no step 'pay'"),
        (
            [CHARGE, FLAG],
            resume(charge=b"7"),
            "--from charge#1 --past COMPENSATION --result charge#1",
        ),
        ([CHARGE, FLAG], resume("charge", charge=b"7"), "compensation 'flag#1' has completed"),
        ([CHARGE, undoing(failed("void#1"))], resume("charge", void=b"7"), "drops that"),
        (
            [CHARGE, undoing(failed("void#1")), FLAG],
            resume(void=b"7"),
            "a --past COMPENSATION --result",
        ),
        (
            [CHARGE, undoing(failed("void#1")), FLAG],
            resume("charge"),
            "nothing: quorate resume a --",
        ),
        ([undoing(failed("void#1")), saved("mail#1")], resume(void=b"7"), "only starting over"),
        ([CHARGE, FLAG, saved("mail#1")], resume(past=("flag",)), "only with --from"),
        ([CHARGE, FLAG], replace(resume("charge", charge=b"7"), keeps_keys=False), "new keys"),
        ([CHARGE, FLAG], resume("charge", past=("charge",)), "no completed compensation"),
        ([CHARGE, FLAG, QUOTED], resume("charge", past=("flag",)), "it's#1"),
        ([CHARGE, FLAG], resume("flag", past=("flag",)), "would compensate again"),
        ([saved("mail#1")], resume(accept=("mail",)), "stops for the inputs of 'mail#1'"),
    ],
)
def test_a_refused_settlement_changes_nothing(driver, steps, command, words):
    driver.end_with(*steps)
    before = driver.steps("a")

    assert words in driver.do(command).detail

    assert (driver.steps("a"), driver.status("a")) == (before, "failed")


def test_a_step_that_still_has_attempts_gets_no_result(driver):
    driver.reject(begun("charge#1"))

    assert "wait until it has failed" in driver.do(resume(charge=b"7")).detail


def test_a_workflow_of_an_old_release_gets_no_result(driver):
    driver.replay = 3
    driver.end_with(CHARGE)

    assert "Quorate 0.9 or earlier" in driver.do(resume(charge=b"7")).detail


def test_a_full_cluster_takes_no_result(driver):
    driver.end_with(CHARGE)
    driver.put("filler")
    driver.do(BeginTerm("n1", memory_bytes_max=1))

    assert driver.do(resume(charge=b"7")).refusal is Refusal.CLUSTER_FULL


def test_an_archived_workflow_is_not_settled_without_space(driver):
    driver.end_with(RECEIPT)
    driver.archive(1)
    driver.put("filler")
    driver.do(BeginTerm("n1", memory_bytes_max=1))

    assert driver.do(resume(accept=("receipt",))).refusal is Refusal.CLUSTER_FULL


@pytest.mark.parametrize("has_steps", [False, True])
def test_only_a_child_without_completed_steps_is_replaced_by_a_result(driver, has_steps):
    driver.block("a", new("b"))
    driver.end_with(*[saved("reserve#1")] * has_steps, task_id="b")
    driver.settle()
    driver.give_up("a")

    reply = driver.then(resume(b=b"7"))

    if has_steps:
        assert "quorate resume b --dry-run" in reply.detail
    else:
        assert (driver.steps("a")["b"].result, driver.page("a").resumable) == (b"7", ())


def test_the_step_of_a_child_that_has_run_alone_gets_its_result(driver):
    driver.block("a", new("b"))
    driver.end_with(saved("reserve#1"), task_id="b")
    driver.settle()
    driver.end_with(FLAG)
    driver.do(Retry.resuming("b", may_be_alone=True))
    driver.succeed("b")
    assert "--past must name that" in driver.do(resume(b=b"7")).detail

    driver.then(resume(b=b"7", past=("flag",)))

    assert (driver.ends("a"), driver.steps("a")["b"].result) == ({"b": "completed"}, b"7")


def test_only_the_compensations_that_are_passed_get_new_keys(driver):
    driver.end_with(RECEIPT, CHARGE, FLAG, undoing(failed("void#1")))
    assert driver.preview().settled.past_from == "charge#1"

    driver.do(resume("charge", past=("flag",)))

    assert driver.kept("a") == ["receipt#1"]
    assert driver.renewed("receipt#1", "charge#1", "flag#1", "void#1") == ["flag#1"]


@pytest.mark.parametrize(
    ("steps", "again", "kept"),
    [
        ([], ("charge#1",), []),
        ([undoing(failed("void#1"))], ("void#1",), ["charge#1"]),
        ([undoing(saved("void#1"))], (), ["charge#1", "void#1"]),
    ],
)
def test_a_plain_resume_drops_only_the_failure_before_what_it_passes(driver, steps, again, kept):
    driver.end_with(CHARGE, *steps, FLAG)
    assert driver.preview(resume(past=("flag",))).steps.again == again

    driver.do(resume(past=("flag",)))

    assert (driver.kept("a"), driver.renewed("charge#1", "void#1", "flag#1")) == (kept, ["flag#1"])


@pytest.mark.parametrize(
    ("last", "start"), [(saved("ship#1"), "charge#1"), (failed("ship#1"), None)]
)
def test_an_earlier_compensation_is_offered_only_if_a_plain_resume_runs_nothing(
    driver, last, start
):
    driver.end_with(CHARGE, FLAG, last)

    assert driver.preview().settled.past_from == start


def test_the_trace_of_a_passed_compensation_goes_too(driver):
    driver.end_with(CHARGE, undoing(failed("flag#1")))
    driver.do(resume())
    driver.end_with(FLAG)

    driver.do(resume(past=("flag",)))

    assert list(driver.steps("a")) == ["begun:charge#1"]


def test_the_compensations_for_a_failure_that_stays_stay_too(driver):
    later = failed("charge#2"), undoing(saved("flag#2"))
    driver.end_with(CHARGE, FLAG, saved("book#1"), *later)

    driver.do(resume("charge#2", past=("flag#1", "flag#2")))

    assert driver.kept("a") == ["charge#1", "flag#1", "book#1"]
    assert driver.renewed("flag#1", "flag#2") == ["flag#2"]


def test_the_refusal_for_a_cancelled_workflow_names_the_way_past_its_compensation(driver):
    driver.block("a", sleep("wait#1"))
    driver.do(Cancel("a"))
    driver.start("a")
    driver.add("a", FLAG, cursor=tuple(driver.page("a").next))
    driver.stop("a")

    assert "undone anything: quorate resume a --from cancel --past" in driver.do(resume()).detail


def test_accepted_steps_are_marked_until_a_worker_saves_their_digests(driver):
    driver.end_with(RECEIPT, saved("book#1")._replace(inputs="b1"), CHARGE)
    command = resume(accept=("receipt", "receipt#1", "charge"))
    assert driver.preview(command).settled.may_repeat
    driver.do(command)
    assert driver.inputs() == {"receipt#1": "r1 2?", "book#1": "b1", "begun:charge#1": "c1 ?"}
    driver.start("a")

    digests = ("receipt#1", "r2"), ("book#1", "b2"), ("begun:charge#1", "c2"), ("none#1", "n")
    driver.add("a", accepted=digests)

    assert driver.inputs() == {"receipt#1": "r2 2", "book#1": "b1", "begun:charge#1": "c2"}


def test_a_task_that_workers_reject_is_settled_without_losing_a_step(driver):
    driver.reject(RECEIPT, sleep("wait#1", 3_600_000))
    driver.after(60_000)
    assert driver.preview(resume(accept=("receipt",))).steps.again == ()

    driver.do(resume(accept=("receipt",)))

    assert (driver.ends("a")["wait#1"], driver.inputs()) == ("open", {"receipt#1": "r1 2?"})


def test_filters_accept_only_completed_steps(driver):
    driver.end_with(RECEIPT)
    driver.end_with(failed("receipt#1")._replace(inputs="r1"), task_id="b")
    driver.end_with(CHARGE, task_id="c")

    operation = driver.operate(replace(ALL, accepted=("receipt",)))

    assert (operation.done, operation.skipped, driver.inputs()) == (1, 2, {"receipt#1": "r1 2?"})


@pytest.mark.parametrize("command", [resume(accept=("x",)), replace(ALL, accepted=("x",))])
def test_settling_needs_its_rules(command):
    assert Settler(SETTLING_FROM - 1).do(command).refusal is Refusal.UPGRADE_PENDING
