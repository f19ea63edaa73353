"""Children and dependencies: the steps that another task's end ends."""

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS, Idempotency, TypeOptions
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.operations.commands import PurgeQueue, RetryDead
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, RemoveDead, Retry, Submit
from quorate.cluster.state_machine.tasks.queries import GetCounts, GetTimeline
from tests.cluster.state_machine.workflows.conftest import (
    LEASE_MS,
    deletes_unfinished,
    new,
    saved,
    sleep,
)

# For each way in which the task `c` can end without a result: the status and error of its step.
ENDS = pytest.mark.parametrize(
    ("end", "status", "error"),
    [
        (lambda driver: driver.give_up("c"), "failed", "broken"),
        (lambda driver: driver.after(9 * LEASE_MS), "failed", "task c has expired"),
        (lambda driver: driver.crash("c", 3), "failed", "the worker was lost 3 times"),
        (lambda driver: driver.do(Cancel("c")), "cancelled", "task c was cancelled"),
        (lambda driver: driver.do(PurgeQueue("o", "q")), "cancelled", "task c was deleted"),
        (lambda driver: driver.act("delete", type="c"), "cancelled", "task c was deleted"),
    ],
    ids=["fails", "expires", "crashes", "is cancelled", "is purged", "is deleted"],
)


@ENDS
def test_all_who_wait_for_a_task_learn_of_its_end(driver, end, status, error):
    driver.block("parent", new("c", queue="q", ttl_ms=9 * LEASE_MS))
    driver.put("strict", depends_on=("c",))
    driver.put("lenient", depends_on=("c",), runs_anyway=True)

    end(driver)

    assert driver.statuses("parent", "strict", "lenient") == ["pending", "cancelled", "pending"]
    assert driver.task("strict").error.startswith("its dependency c ")
    for task_id in ("parent", "strict", "lenient"):
        (step,) = driver.page(task_id).steps
        assert (step.status, step.task_id, step.error[: len(error)]) == (status, "c", error)


def test_a_repeated_step_creates_no_second_child(driver):
    driver.start("a")
    driver.add("a", new("c"))

    driver.add("a", new("again", type="c"))

    assert [task.id for task in driver.listed(parent="a")] == ["c"]


def test_results_outlive_children_that_end_in_any_order(driver):
    driver.block("a", new("c"), new("d", retention_ms=0))

    driver.succeed("d", b"4")
    assert (driver.status("a"), driver.find("d")) == ("blocked", None)
    driver.succeed("c", b"3")

    assert [(step.result, step.position) for step in driver.steps("a").values()] == [
        (b"3", 2),
        (b"4", 1),
    ]


@pytest.mark.parametrize("exception", [b"last", None])
def test_a_step_has_only_the_last_exception_of_its_child(driver, exception):
    driver.block("a", new("c", max_attempts=2))

    for each in (b"first", exception):
        driver.do(Fail("c", driver.start("c").token, "no", exception=each, retry_after_ms=0))

    assert driver.steps("a")["c"].exception == exception


def test_a_child_inherits_what_neither_it_nor_its_type_sets(driver):
    driver.do(SetTypeOptions(("typed",), (TypeOptions("typed", priority=2),)))
    unset = LEFT_OUT_BITS["priority"]
    own = new("own", priority=1, tenant="u", traceparent="y")

    driver.block(
        "a",
        new("c", left_out=unset),
        new("typed", left_out=unset),
        own,
        priority=8,
        tenant="t",
        traceparent="x",
    )

    found = [
        (task.priority, task.spec.tenant, task.traceparent) for task in driver.listed(parent="a")
    ]
    assert found == [(8, "t", "x"), (2, "t", "x"), (1, "u", "y")]


def test_a_failed_child_is_no_dead_letter(driver):
    driver.block("a", new("c", retention_ms=5))
    driver.give_up("c")

    assert driver.do(Retry("c")).refusal is Refusal.NOT_RETRYABLE
    assert driver.do(RemoveDead("c")).refusal is Refusal.NOT_REMOVABLE
    driver.do(RetryDead("all", None, None))
    driver.act("retry")
    assert (driver.status("c"), driver.machine.answer(GetCounts()).dead_letters) == ("failed", 0)
    driver.succeed("a")
    driver.after(5)
    assert driver.find("c") is None


@pytest.mark.parametrize("options", [{"key": "k"}, {"depends_on": ("a",)}])
def test_a_child_that_would_wait_for_an_ancestor_fails_its_step(driver, options):
    driver.block("a", new("b"), key="k")

    driver.block("b", new("c", **options), new("d", key="k", queue="other"))

    assert (driver.ends("b"), driver.find("c")) == ({"c": "failed", "d": "open"}, None)
    assert "its ancestor a" in driver.steps("b")["c"].error


@pytest.mark.parametrize(
    ("child", "refusal"),
    [
        (new("a"), Refusal.ID_CONFLICT),
        (new("c", type="other"), Refusal.ID_CONFLICT),
        (new("d", depends_on=("nobody",)), Refusal.DEPENDENCY_UNKNOWN),
    ],
)
def test_no_step_is_added_if_a_child_is_refused(driver, child, refusal):
    driver.start("a")

    assert driver.add("a", saved("f"), new("c"), child).refusal is refusal
    assert (driver.steps("a"), driver.find("c")) == ({}, None)


@deletes_unfinished
def test_a_task_that_reuses_the_id_of_a_parent_gets_nothing_from_its_child(driver):
    driver.block("a", new("c"))
    driver.start("c")
    driver.act("delete", type="a")
    driver.put("a")

    driver.complete("c")

    assert driver.task("a").step_counts is None


def test_a_dependant_runs_when_all_its_dependencies_have_completed(driver):
    driver.succeed("x", b"1", retention_ms=1)
    reply = driver.do(Submit((new("y"), new("a", depends_on=("y", "x", "y")))))
    assert reply.tasks[1].status == "blocked"
    assert driver.task("a").waiting_detail == "the task waits for the dependency y"
    driver.after(1)

    driver.succeed("y", b"2")

    lease = driver.start("a")
    assert lease.depends_on == ("y", "x", "y")
    assert {step.task_id: step.result for step in lease.steps.steps} == {"x": b"1", "y": b"2"}


@pytest.mark.parametrize("dependency", ["nobody", "a", "later", "hidden"])
def test_a_dependency_must_be_visible_and_come_earlier(driver, dependency):
    driver.put("hidden", queue="other")

    reply = driver.do(Submit((new("a", depends_on=(dependency,)), new("later")), ("default",)))

    assert (reply.refusal, driver.find("later")) == (Refusal.DEPENDENCY_UNKNOWN, None)


def test_a_dependant_can_be_submitted_again_after_its_dependency_is_gone(driver):
    driver.put("x", retention_ms=0)
    driver.put("a", depends_on=("x",))
    driver.succeed("x")

    assert driver.put("a", depends_on=("x",)).tasks[0].is_duplicate


def test_a_duplicate_in_a_batch_stands_for_the_earlier_task(driver):
    key = Idempotency("k", b"")
    driver.put("x", idempotency=key)
    driver.do(Submit((new("copy", idempotency=key), new("a", depends_on=("copy",)))))
    driver.give_up("x")

    driver.act("retry")
    driver.succeed("x")

    assert driver.ends("a") == {"dependency:copy": "completed"}


def test_a_duplicate_never_stands_for_a_hidden_task_that_reuses_the_id(driver):
    key = Idempotency("k", b"")
    driver.succeed("x", idempotency=key, retention_ms=0)
    driver.succeed("x", queue="other")

    driver.do(Submit((new("copy", idempotency=key), new("a", depends_on=("copy",))), ("default",)))

    assert driver.task("a").error == "its dependency copy was deleted"


@pytest.mark.parametrize("options", [{"delay_ms": 100}, {"run_at_ms": 1_000_100}])
@pytest.mark.parametrize(("ends_ms", "between"), [(40, ["scheduled"]), (500, [])])
def test_a_delay_counts_from_the_submission_and_a_ttl_from_when_the_task_is_due(
    driver, options, ends_ms, between
):
    driver.put("x")
    driver.put("a", depends_on=("x",), ttl_ms=10, **options)
    driver.after(ends_ms)
    driver.succeed("x")

    driver.after(max(0, 100 - ends_ms) + 9)
    assert driver.status("a") == "pending"
    driver.after(1)

    entries = driver.machine.answer(GetTimeline("a")).entries
    assert [entry.status for entry in entries] == ["blocked", *between, "pending", "expired"]


def test_a_dependant_takes_its_place_for_a_key_when_it_becomes_due(driver):
    driver.put("x", key="k")
    driver.put("a", key="k", depends_on=("x",))
    driver.put("b", key="k")

    driver.worker(slots=3)

    assert driver.work_off() == ["x", "b", "a"]


def test_a_parent_counts_its_children_by_status_and_no_other_step(driver):
    driver.replay = 3
    driver.succeed("dependency")
    driver.block("a", saved("f"), sleep("s"), *map(new, "bcdeg"), depends_on=("dependency",))
    driver.succeed("b")
    driver.delete("b")
    driver.give_up("c")
    driver.do(Cancel("d"))
    driver.reload()
    counts = {"open": 2, "completed": 1, "failed": 1, "cancelled": 1}
    assert dict(driver.task("a").child_counts) == counts

    driver.do(Retry("c"))

    assert dict(driver.task("a").child_counts) == counts | {"open": 3, "failed": 0}
