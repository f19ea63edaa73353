"""The limits of steps, of their memory, and of the work of one log entry."""

import gc

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.steps import body_weight
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Cancel, CompleteBatch, Fail, Retry, Submit
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Suspend
from quorate.cluster.state_machine.workflows.records import Workflows
from tests.cluster.state_machine.forms import sources_only
from tests.cluster.state_machine.workflows.conftest import (
    LargeDriver,
    WorkflowDriver,
    deletes_unfinished,
    new,
    saved,
    sleep,
)

MIB = bytes(1 << 20)
COUNTS = pytest.mark.parametrize("count", [2_000, pytest.param(10_000, marks=pytest.mark.long)])


def fill(driver, count, result):
    driver.start("a")
    driver.add("a", *(heavy(f"f{n}", len(result)) for n in range(count)))


def heavy(name, size):
    """A step that counts with its whole size."""
    return NewStep(name, error="x" * size)


def test_a_result_a_signal_and_a_checkpoint_have_one_mebibyte(driver):
    driver.start("a")
    over = MIB + b"1"

    replies = (
        driver.add("a", saved("f"), saved("g", over)),
        driver.signal("a", payload=over),
        driver.restart("a", over),
    )

    assert [reply.refusal for reply in replies] == [Refusal.TOO_LARGE] * 3
    assert driver.steps("a") == {}


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size"), [(20_000, 1), (15, 1 << 20)])
def test_a_task_beyond_a_limit_is_a_dead_letter_that_recommends_restart(large, count, size):
    fill(large, count, bytes(size))

    assert large.add("a", heavy("more", size)).status == "failed"

    assert large.task("a").error.startswith("steps_full: ")
    assert "use restart" in large.task("a").error


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size"), [(17_999, 1), (13, 1 << 20)])
def test_signals_leave_a_tenth_of_each_limit_to_the_handler(large, count, size):
    fill(large, count, bytes(size))
    assert large.signal("a", payload=bytes(size)).step == "signal:go#1"

    assert large.signal("a", payload=bytes(size)).refusal is Refusal.STEPS_FULL
    large.restart("a")

    assert large.signal("a", payload=bytes(size)).step == "signal:go#2"


def test_a_task_has_at_most_32_ancestors(large):
    for depth in range(33):
        large.block(str(depth), new(str(depth + 1)))

    assert large.task("32").error.startswith("steps_full: a child would have 33 ancestors")
    assert (large.status("31"), large.find("33")) == ("pending", None)


def test_the_outcomes_of_children_count_towards_the_limit(large):
    fill(large, 16, bytes(1_048_000))
    large.add("a", *map(new, "bcd"))
    large.start("d")

    large.do(Fail("b", large.start("b").token, "no", retry=False, exception=MIB))
    assert large.status("a") == "processing"
    large.succeed("c", MIB)
    large.complete("d", result=MIB)

    assert large.task("a").error.startswith("steps_full: ")
    assert dict(large.task("a").step_counts)["failed"] == 16 + 3


def test_a_smaller_body_never_counts_for_more_than_a_larger_one():
    sizes = [0, 1, 512, 513, 32_768, 40_000, 1 << 20, (1 << 20) + 1]

    assert [*map(body_weight, sizes)] == [0, 1, 512, 512, 512, 625, 16_384, 16_384]


@pytest.mark.parametrize(("version", "status"), [(4, "failed"), (NEWEST_VERSION, "processing")])
def test_saved_results_count_with_a_part_of_their_size_after_the_upgrade(version, status):
    driver = WorkflowDriver(4)
    driver.start("a")
    driver.add("a", new("c"), *(saved(f"f{n}", MIB) for n in range(15)))
    driver.do(RaiseVersion(version))
    driver.reload()

    driver.succeed("c", MIB)

    assert driver.status("a") == status


def test_steps_and_children_may_use_more_memory_than_submissions(driver):
    driver.do(BeginTerm(memory_bytes_max=800_000))
    driver.start("a")
    driver.add("a", NewStep("f", error="x" * 620_000))
    assert driver.put("b").refusal is Refusal.CLUSTER_FULL
    assert driver.add("a", new("c")).status == "processing"
    assert driver.add("a", NewStep("g", error="é" * 10_000)).refusal is Refusal.CLUSTER_FULL
    driver.do(BeginTerm(memory_bytes_max=(driver.machine.bytes_used + 500) * 8 // 7))
    over = bytes(512)
    driver.signal("a")  # A full cluster takes one small signal.

    replies = (
        driver.add("a", saved("g", over)),
        driver.add("a", new("d")._replace(payload=over)),
        driver.signal("a", payload=over),
        driver.restart("a", over),
    )

    assert [reply.refusal for reply in replies] == [Refusal.CLUSTER_FULL] * 4


def test_a_submission_needs_memory_for_its_dependencies(driver):
    ids = tuple(map(str, range(100)))
    driver.submit(*ids)
    driver.do(BeginTerm(memory_bytes_max=100_000))

    assert driver.put("a", depends_on=ids).refusal is Refusal.CLUSTER_FULL
    assert driver.put("a", depends_on=ids[:5]).tasks[0].status == "blocked"


def test_the_stored_results_of_children_take_little_memory(driver):
    driver.do(BeginTerm(memory_bytes_max=100_000))
    driver.block("a", *map(new, "bc"))

    for child in "bc":
        driver.succeed(child, bytes(60_000))

    assert [step.result for step in driver.page("a").steps] == [bytes(60_000)] * 2
    assert driver.machine.newest_body == 2


def test_the_errors_of_dependencies_do_not_exceed_the_memory_limit(driver):
    token = driver.start("c").token
    driver.put("a", depends_on=("c",), runs_anyway=True)

    driver.entry(Fail("c", token, "x" * 4_000, retry=False), BeginTerm(memory_bytes_max=1_000))

    assert driver.steps("a")["dependency:c"].error == "task c has failed"


def test_a_small_result_arrives_even_if_the_memory_is_full(driver):
    driver.block("a", new("c"))
    driver.do(BeginTerm(memory_bytes_max=1_000))

    driver.succeed("c", bytes(1_024))

    assert driver.ends("a") == {"c": "completed"}


def test_dependants_share_one_copy_of_a_result_as_long_as_they_are_kept(driver):
    driver.do(BeginTerm(memory_bytes_max=100_000))
    driver.put("x", retention_ms=0)
    for task_id in "abc":
        driver.put(task_id, depends_on=("x",))

    driver.succeed("x", bytes(60_000))
    driver.reload()
    assert driver.page("a").steps[0].result is driver.page("c").steps[0].result
    driver.act("cancel")
    (shared,) = driver.machine.state.of(Workflows).shared.values()
    assert (shared.users, shared.unfinished) == (3, 0)
    driver.do(Retry("a"))
    assert shared.unfinished == 1
    driver.act("delete")

    assert driver.machine.bytes_used < 2_000


def fan_out(driver, count):
    token, child = driver.start("a").token, new("c")
    ids = tuple(map(str, range(count)))
    for at in range(0, count, 1_000):
        steps = tuple(NewStep(id_, task=n) for n, id_ in enumerate(ids[at : at + 1_000]))
        driver.do(
            AddSteps("a", token, steps, tuple(child._replace(id=step.name) for step in steps))
        )
    driver.do(Suspend("a", token, (ids,)))
    driver.events_max = 0


def counted(driver, status):
    return dict(driver.machine.answer(GetCounts()).by_status)[status]


@pytest.mark.slow
@COUNTS
def test_a_parent_of_many_children_runs_twice(large, count):
    fan_out(large, count)
    large.worker(slots=500, runs_steps=True)

    while leases := large.leases():
        large.do(CompleteBatch(tuple((*lease[:2], b"1") for lease in leases)))

    assert (counted(large, "completed"), large.task("a").deliveries) == (count + 1, 2)


@pytest.mark.slow
@COUNTS
@pytest.mark.parametrize("force", [False, True])
def test_many_children_are_cancelled_over_several_entries(large, count, force):
    fan_out(large, count)

    large.do(Cancel("a", force=force))
    large.settle()

    assert counted(large, "cancelled") == count + force
    assert large.events_max < 1_010


@pytest.mark.slow
@COUNTS
@pytest.mark.parametrize("have_ended", [False, True])
@deletes_unfinished
def test_many_children_are_deleted_over_several_entries(large, count, have_ended):
    fan_out(large, count)
    if have_ended:
        large.do(Cancel("a"))
        large.settle()

    large.delete("a")
    large.settle()

    assert large.listed() == ()
    assert large.events_max < 1_010


@pytest.mark.slow
@COUNTS
def test_many_dependants_wake_over_several_entries(large, count):
    large.put("x", retention_ms=0)
    large.submit(*map(str, range(count)), depends_on=("x",))
    large.events_max = 0

    large.succeed("x")
    large.settle()

    assert counted(large, "pending") == count
    assert large.events_max < 1_010


@pytest.mark.slow
def test_the_leases_of_one_answer_carry_few_steps_in_all(large):
    large.worker("first", slots=51)
    large.submit(*map(str, range(51)))
    for task_id in large.held("first"):
        large.add(task_id, *(saved(f"f{n}") for n in range(100)))

    *full, last = (lease.steps for lease in large.leases("first"))

    assert ([len(page.steps) for page in full], last.steps, last.more) == ([100] * 50, (), True)
    assert len(large.page("50", last.next).steps) == 100


@pytest.mark.slow
def test_a_long_chain_is_cancelled_over_several_entries(large):
    large.do(
        Submit((new("0"), *(new(str(n + 1), type="t", depends_on=(str(n),)) for n in range(2_000))))
    )
    large.events_max = 0

    large.do(Cancel("0"))
    large.settle()

    assert counted(large, "cancelled") == 2_001
    assert large.events_max < 1_010


@pytest.mark.slow
def test_a_bulk_action_changes_few_tasks_with_many_steps_in_one_entry(large):
    ids = tuple(map(str, range(2_000)))
    large.submit(*ids)
    large.submit(*"abcdefgh", depends_on=ids)

    large.act("cancel", status=TaskStatus.BLOCKED)

    assert 0 < counted(large, "cancelled") <= 5


def test_a_snapshot_keeps_the_work_that_an_entry_has_left(driver, monkeypatch):
    driver.block("a", *map(new, "bcd"))
    driver.put("e", depends_on=("a",))
    monkeypatch.setattr(timers, "UNITS_MAX", 1)
    driver.do(Cancel("a", force=True))
    assert counted(driver, "cancelled") == 2

    driver.reload()
    driver.settle()

    assert counted(driver, "cancelled") == 5


def test_a_snapshot_spreads_the_steps_of_a_task_over_sections(large):
    fill(large, 20, bytes(200_000))

    assert max(map(len, codec.dump_state_machine(large.machine))) < 256 << 10


@pytest.mark.slow
@sources_only
def test_a_replaced_state_is_freed_gradually_and_without_the_collector():
    driver = LargeDriver()
    driver.block("a", sleep("s"), NewStep("date", until_ms=1 << 40), new("c"))
    driver.submit(*map(str, range(500)), depends_on=("a",))
    tasks = list(driver.machine.state.all_tasks())

    left = [
        sum(steps_of(task) is not None for task in tasks)
        for _ in driver.machine.become(StateMachine())
    ]

    assert len(set(left)) > 2
    assert left[-1] == 0
    assert [each for each in gc.get_referrers(*tasks) if not isinstance(each, tuple)] == [tasks]
