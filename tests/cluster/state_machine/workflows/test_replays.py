"""What the cluster keeps for replays: their version, compensations, keys, timers and warnings."""

import pytest

from quorate.base.values.new_task import Backoff
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.step_values import WARNINGS_MAX
from quorate.cluster.state_machine.archive.lookups import read_task
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import RaiseVersion, Refused
from quorate.cluster.state_machine.output.commands import Emit
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Release, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Suspend
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.workflows.conftest import failed, new, saved, sleep
from tests.cluster.state_machine.workflows.functions import FunctionDriver, begun, raised, undoing


@pytest.fixture
def driver():
    driver = FunctionDriver()
    yield driver
    driver.reload()


def retry(driver, from_step=None):
    """Let the running task fail for good, and retry it."""
    driver.fail("a", retry=False)
    return driver.do(Retry("a", from_step=from_step))


# Versions.


def test_a_workflow_waits_for_a_worker_that_has_its_version(driver):
    driver.replay = 4
    driver.run(saved("s"))
    driver.suspend("a", "s")
    driver.after(3_600_000)
    driver.worker(runs_steps=True, replay=2)
    driver.reload()
    before = driver.task("a").waiting_detail

    driver.register(runs_steps=True, replay=4)

    assert "run steps as Quorate 0.10 does" in before
    assert [lease.replay for lease in driver.leases()] == [4]


def test_a_workflow_keeps_the_first_version_until_it_restarts():
    driver = FunctionDriver(4)
    driver.start("a")
    driver.add("a", saved("s"), replay=1)
    driver.do(RaiseVersion(NEWEST_VERSION))

    driver.suspend("a", "s")
    versions = [driver.start("a").replay]
    driver.restart("a")
    versions.append(driver.start("a").replay)

    assert versions == [1, driver.replay]


def test_the_submission_of_a_workflow_can_be_repeated(driver):
    driver.block("a", sleep("nap"))

    assert not isinstance(driver.put("a"), Refused)


# Cancelling.


def test_a_cancellation_ends_backoffs_but_no_running_function_and_no_compensation(driver):
    driver.run(raised("f"), begun("g"), undoing(raised("refund")))

    driver.do(Cancel("a"))

    assert list(driver.ends("a").values()) == ["cancelled", "open", "open", "completed"]


@pytest.mark.parametrize(("force", "status"), [(False, "pending"), (True, "cancelled")])
def test_only_force_cancels_a_child_that_compensates(driver, force, status):
    child = undoing(NewStep("refund", task=0))
    driver.do(AddSteps("a", driver.start("a").token, (child,), (new("b"),), replay=2))
    driver.suspend("a", "refund")

    driver.do(Cancel("a", force=force))
    driver.settle()

    assert driver.statuses("a", "b") == [status, status]


def test_the_end_of_a_task_ends_all_its_functions(driver):
    driver.run(begun("f"), undoing(raised("refund")))

    driver.complete("a")

    assert set(driver.ends("a").values()) == {"cancelled"}


def test_a_compensation_starts_although_the_run_has_missed_a_cancellation(driver):
    driver.run(failed("charge"))
    driver.do(Cancel("a"))

    driver.add("a", undoing(sleep("grace")), sleep("nap"))
    started = driver.ends("a")
    retry(driver)

    assert (started["grace"], started["nap"]) == ("open", "cancelled")
    assert driver.ends("a") == {"charge": "failed"}


# Retrying.


def test_a_retry_remembers_that_a_compensation_has_begun(driver):
    for _ in range(2):
        driver.run(saved("charge"), undoing(failed("refund")))
        retry(driver)

    found = {name: step.compensates for name, step in driver.steps("a").items()}
    assert found == {"charge": None, "begun:refund": "failure"}


def test_a_retry_from_a_later_signal_remembers_it_too(driver):
    driver.run(undoing(failed("refund")))
    driver.signal("a")

    retry(driver, "signal:go#1")

    assert "begun:refund" in driver.steps("a")


@pytest.mark.parametrize("again", [(), (undoing(failed("alert#1")),)])
@pytest.mark.parametrize(("start", "left"), [("s", []), ("alert#1", ["s"]), ("alert", ["s"])])
def test_a_retry_from_the_compensation_or_an_earlier_step_forgets_it(driver, again, start, left):
    driver.run(saved("s"), undoing(failed("alert#1")))
    retry(driver)
    driver.run(*again)

    retry(driver, start)

    assert list(driver.steps("a")) == left


def test_only_a_function_that_has_raised_gets_a_new_key(driver):
    driver.run(begun("timed out", max_attempts=1), begun("cancelled"), begun("raised"))
    driver.add("a", failed("raised")._replace(exception=b"x"), failed("plain"), continues=True)
    driver.time_out()
    driver.start("a")

    retry(driver)

    assert dict(driver.page("a").discarded) == {"raised": 1}
    assert set(driver.steps("a")) == {"begun:timed out", "begun:cancelled", "begun:plain"}


def test_a_retry_from_a_step_changes_the_keys_of_unsaved_functions_too(driver):
    driver.run(saved("s"))

    retry(driver, "s")

    assert dict(driver.page("a").discarded) == {"from:": 1}


# Timers.


@pytest.mark.parametrize(
    ("fields", "lost"),
    [
        ({}, {"timer:fired"}),
        ({"counts": False}, {"timer:fired"}),
        ({"started": False}, set()),
        ({"has_crashed": True}, set()),
    ],
)
def test_a_handler_that_raises_loses_the_timers_that_it_has_not_reacted_to(driver, fields, lost):
    driver.run(sleep("timer:handled", 0))
    driver.add("a", sleep("timer:fired", 0), sleep("timer:open"), sleep("nap", 0))
    before = driver.steps("a").keys()

    driver.do(Fail("a", driver.token("a"), "TimeoutError", **fields))

    assert before - driver.steps("a").keys() == lost


def test_a_timer_that_fires_again_uses_an_attempt_despite_new_steps(driver):
    driver.run(sleep("first", 0))
    statuses = []

    for number in range(4):
        if number:
            driver.start("a")
        driver.add("a", sleep(f"nap {number}", 0), sleep("timer:deadline", 0))
        failure = Fail("a", driver.token("a"), "TimeoutError", retry_after_ms=1)
        statuses.append(driver.do(failure).status)
        driver.after(1)

    assert statuses == ["retrying", "retrying", "retrying", "failed"]


def test_what_the_handler_has_emitted_after_a_lost_timer_is_replaced(driver):
    driver.run(sleep("timer:t", 100))
    driver.do(Emit("a", driver.token("a"), 0, (b"waiting",)))
    driver.after(100)
    driver.do(Emit("a", driver.token("a"), 1, (b"timed out",)))

    driver.fail("a")
    driver.after(10_000)

    assert driver.start("a").steps.emitted == 1


# What a handler has seen, and warnings.


@pytest.mark.parametrize(("event", "seen"), [(retry, 0), (lambda each: each.restart("a"), None)])
def test_what_the_handler_has_seen_is_kept_until_a_restart(driver, event, seen):
    driver.do(Suspend("a", driver.start("a").token, ((),), replay=2, seen=0))
    driver.reload()
    before = driver.start("a").steps.seen

    event(driver)

    assert (before, driver.page("a").seen) == (0, seen)


def test_a_task_keeps_its_first_warnings_once(driver):
    texts = tuple(f"warning {number}" for number in range(WARNINGS_MAX + 1))
    driver.start("a")
    driver.add("a", warnings=texts[:2])
    driver.reload()

    driver.add("a", warnings=texts)

    assert driver.task("a").warnings == driver.page("a").warnings == texts[:-1]
    assert driver.kinds() == ["warning"] * (WARNINGS_MAX - 2)


def test_a_full_cluster_keeps_no_warning(driver):
    driver.start("a")
    driver.fill_memory()
    before = driver.machine.bytes_used

    reply = driver.add("a", warnings=("w" * 1_000,))

    assert (reply.status, driver.machine.bytes_used) == ("processing", before)


# Version 3.


@pytest.mark.parametrize(("replay", "status"), [(2, "cancelled"), (3, "open")])
def test_the_step_of_a_cancelled_child_stays_open_until_the_child_ends(driver, replay, status):
    driver.replay = replay
    driver.run(new("b"))
    driver.start("b")

    driver.add("a", NewStep("b", cancel=True))
    before = driver.ends("a")["b"]
    driver.complete("b")

    assert (before, driver.ends("a")["b"]) == (status, "completed" if replay == 3 else status)


def test_a_cleanup_outlasts_a_cancellation_and_a_retry_goes_on_past_it(driver):
    driver.run(raised("unlock")._replace(compensates="cleanup"))

    driver.do(Cancel("a"))
    assert driver.ends("a")["unlock"] == "open"
    retry(driver)

    assert {step.compensates for step in driver.steps("a").values()} == {None}


@pytest.mark.parametrize(("replay", "traces"), [(2, []), (3, ["begun:f", "begun:b"])])
def test_a_retry_leaves_traces_of_the_work_after_a_patch(driver, replay, traces):
    driver.replay = replay
    driver.run(saved("patch:p"), failed("f"), new("b"), sleep("nap"))

    retry(driver)
    assert list(driver.steps("a")) == ["patch:p", *traces]
    driver.start("a")
    retry(driver, "f" if traces else None)

    assert list(driver.steps("a")) == ["patch:p"]


@pytest.mark.parametrize(("first", "traces"), [("s", 100), ("patch:p", 101)])
def test_only_without_a_patch_a_retry_leaves_at_most_100_traces(driver, first, traces):
    driver.run(saved(first), *[failed(f"f#{number}") for number in range(101)])

    retry(driver)

    assert list(driver.steps("a")) == [first, *[f"begun:f#{number}" for number in range(traces)]]


@pytest.mark.parametrize(("start", "seen"), [("s", 0), ("patch:p", None)])
def test_only_a_retry_from_a_patch_forgets_that_the_handler_has_run(driver, start, seen):
    driver.run(saved(start))

    retry(driver, start)

    assert driver.start("a").steps.seen == seen


@pytest.mark.parametrize(("code", "is_told"), [("v1", False), ("v2", True), (None, True)])
def test_a_lease_says_until_the_next_step_that_other_code_was_cut_off(driver, code, is_told):
    def lease(version):
        name = f"w{driver.index}"
        abilities = {"runs_steps": True, "replay": driver.replay, "code_version": version}
        worker = Register(name, name, ("default",), (), (), 1, "n1", **abilities)
        driver.entry(worker, Offer(name, 1, 1, is_standing=False))
        return driver.leases(name)[0].other_code_was_cut_off

    driver.put("a", backoff=Backoff(initial_ms=0))
    assert not lease("v1")
    driver.add("a", saved("s"))
    driver.kill_process()
    driver.after(1)

    assert lease(code) == is_told
    driver.suspend("a", "s")
    assert not lease("v3")


def test_the_archive_keeps_that_other_code_was_cut_off(driver):
    driver.put("a", backoff=Backoff(initial_ms=0))
    driver.start("a")
    driver.add("a", saved("s"))
    driver.kill_process()
    driver.after(1)
    driver.start("a")
    driver.fail("a", retry=False)

    driver.do(SetArchive(TINY._replace(block_rows=1)))
    driver.after(3_600_000)

    assert driver.machine.state.task("a") is None
    assert driver.machine.state.answer(read_task, "a", {}).run.other_code_was_cut_off


@pytest.mark.parametrize(("replay", "discarded"), [(2, (("f", 1),)), (3, ())])
@pytest.mark.parametrize("earlier", ["uncertain", "cut off", "lost"])
def test_an_earlier_attempt_with_an_unknown_outcome_keeps_the_key(
    driver, earlier, replay, discarded
):
    driver.replay = replay
    driver.run(raised("f")._replace(is_uncertain=True) if earlier == "uncertain" else begun("f"))
    if earlier == "cut off":
        driver.kill_process()
    else:
        driver.do(Release("a", driver.token("a")))
    driver.after(10_000)
    driver.run(begun("f", 1 if earlier == "lost" else 2))
    driver.add("a", failed("f")._replace(exception=b"1"))

    retry(driver)

    assert driver.page("a").discarded == discarded
