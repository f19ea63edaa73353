"""Adding steps, sleeping, suspending, and reading steps."""

import json

import pytest

from quorate.base.values.step_values import StepCursor
from quorate.cluster.state_machine.commands import Refusal, SetCalendar
from quorate.cluster.state_machine.new_cluster import leap
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.registry import REGISTRY
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.scope import AddsTasks, UsesTask
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewStep,
    Restart,
    Signal,
    Suspend,
)
from quorate.cluster.state_machine.workflows.queries import GetNewestStep, GetSteps
from quorate.cluster.state_machine.workflows.runs import READERS_MAX
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.workflows.conftest import (
    JSON,
    WorkflowDriver,
    failed,
    new,
    saved,
    sleep,
)


def names(page):
    return [step.name for step in page.steps]


def test_a_saved_function_keeps_its_outcome_its_times_and_its_code_version(driver):
    driver.worker(code_version="v7")
    driver.put("a")

    driver.add("a", saved("f", b"5"), NewStep("g", error="no", exception=b"e"))

    now = driver.wall_ms
    assert tuple(step[:14] for step in driver.page("a").steps) == (
        ("f", "function", "completed", 1, 1, b"5", JSON, None, None, None, None, now, now, "v7"),
        ("g", "function", "failed", 2, 2, None, None, "no", b"e", None, None, now, now, "v7"),
    )
    assert [(event.kind, event.step) for event in driver.events] == [("step", "f"), ("step", "g")]


def test_a_function_without_a_result_or_an_error_has_completed(driver):
    driver.start("a")

    driver.add("a", saved("f", None))

    step = driver.steps("a")["f"]
    assert (step.status, step.result, step.error) == ("completed", None, None)


def test_a_name_that_exists_is_left_as_it_is(driver):
    driver.start("a")
    driver.add("a", saved("f"), saved("f", b"2"), sleep("s"))
    before = driver.page("a")

    reply = driver.add("a", failed("f"), NewStep("f", cancel=True), sleep("s", 5))

    assert reply.is_duplicate
    assert (driver.page("a"), before.steps[0].result) == (before, b"1")


def test_the_steps_of_one_command_keep_their_order(driver):
    driver.block("a", new("c"), sleep("s"), new("d"), saved("f"))

    assert list(driver.steps("a")) == ["c", "s", "d", "f"]


def test_a_worker_cancels_the_losers_of_a_race(driver):
    driver.start("a")
    driver.add("a", saved("f"), sleep("s"), new("c"))

    driver.add("a", *(NewStep(name, cancel=True) for name in "scg"))

    assert dict(driver.task("a").step_counts) == {
        "open": 0,
        "completed": 1,
        "failed": 0,
        "cancelled": 3,
    }
    assert driver.status("c") == "cancelled"


COMMANDS = [
    AddSteps("a", 1, (saved("f", b"2"), saved("g"))),
    Suspend("a", 1, ((),)),
    Restart("a", 1),
]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_frozen_worker_changes_nothing_after_it_has_lost_its_lease(driver, command):
    driver.crash("a")
    driver.start("a")
    driver.add("a", saved("f"))
    before = driver.page("a")

    assert driver.do(command).refusal is Refusal.LEASE_LOST
    assert driver.page("a") == before


@pytest.mark.parametrize("command", [*COMMANDS, Signal("a", "go", b"")])
def test_a_command_for_an_unknown_task_is_refused(driver, command):
    assert driver.do(command).refusal is Refusal.TASK_UNKNOWN
    assert driver.page("a") is None


@pytest.mark.parametrize(
    "command",
    [
        *COMMANDS,
        Signal("a", "go", b""),
        Cancel("a", force=True),
        Submit((new("b", depends_on=("a",)),)),
    ],
)
def test_released_rules_refuse_workflows(command):
    driver = WorkflowDriver(3)
    driver.start("a")

    assert driver.do(command).refusal is Refusal.UPGRADE_PENDING


@pytest.mark.parametrize("command", COMMANDS[1:])
def test_the_repeated_end_of_a_run_leaves_the_next_run_alone(driver, command):
    driver.start("a")
    driver.do(command)
    driver.start("a")

    assert driver.do(command) == ("a", "processing", True)


def test_a_sleeper_holds_no_worker_uses_no_attempt_and_is_never_early(driver):
    driver.block("a", sleep("s"))
    assert (driver.running(), driver.machine.next_deadline().wall_ms) == (
        [],
        driver.wall_ms + 1_000,
    )

    assert driver.after(999).events == ()
    driver.after(1)

    assert driver.start("a").attempt == 1


def test_a_task_wakes_when_all_steps_of_one_list_have_ended(driver):
    driver.start("a")
    driver.add("a", sleep("x", 1), sleep("y", 2), sleep("z", 9))
    driver.suspend("a", "x z", "x y y")

    driver.after(1)
    assert driver.task("a").blocked_on == ("z", "y")
    driver.after(1)

    assert (driver.status("a"), driver.task("a").blocked_on) == ("pending", ())


def test_a_task_whose_wait_is_over_already_is_pending(driver):
    assert driver.block("a", saved("f")).status == "pending"


def test_a_run_goes_on_if_it_names_an_unknown_step(driver):
    driver.start("a")

    assert driver.suspend("a", "typo").refusal is Refusal.STEP_UNKNOWN
    assert (driver.status("a"), driver.task("a").step_counts) == ("processing", None)


@pytest.mark.parametrize(
    ("lists", "text"),
    [
        (["s c"], "the sleep 's' and the child 'c'"),
        (["signal:go#1", "s"], "the signal 'go' or the sleep 's'"),
        (
            [" ".join(f"signal:{n}#1" for n in range(12))],
            "the signal '0', the signal '1', the signal '2' and 9 more",
        ),
    ],
)
def test_a_blocked_task_says_what_it_waits_for(driver, lists, text):
    driver.start("a")
    driver.add("a", sleep("s"), new("c"))

    driver.suspend("a", *lists)

    task = driver.task("a")
    assert (task.waiting_for, task.waiting_detail) == (None, f"the task waits for {text}")
    assert list(task.blocked_on) == " ".join(lists).split()[:10]


@pytest.mark.parametrize(("offset_ms", "date"), [(9_000, "completed"), (-9_000, "open")])
def test_corrected_clocks_move_a_date_but_not_a_duration(driver, offset_ms, date):
    end_ms = driver.wall_ms + 1_000
    driver.block("a", sleep("duration"), NewStep("date", until_ms=end_ms))

    driver.do(SetCalendar(offset_ms))
    assert driver.ends("a") == {"duration": "open", "date": date}
    driver.after(1_000)

    assert driver.ends("a") == {"duration": "completed", "date": date}
    assert [step.until_ms for step in driver.steps("a").values()] == [end_ms + offset_ms, end_ms]


def test_a_cursor_gives_what_was_added_or_ended_since(driver):
    driver.put("a")
    empty = driver.page("a")
    driver.block("a", sleep("s"), saved("f"), saved("g"))
    first = driver.page("a", empty.next, limit=2)
    driver.after(1_000)

    rest = driver.page("a", first.next)

    assert (names(empty), names(first), names(rest)) == ([], ["s", "f"], ["g", "s"])
    assert (first.more, rest.more, rest.after) == (True, False, first.next)
    assert names(driver.page("a")) == ["f", "g", "s"]


def test_a_node_that_is_behind_keeps_the_cursor_of_a_reader(driver):
    driver.start("a")
    driver.add("a", saved("f"))
    behind = copy_of(driver.machine)
    driver.add("a", saved("g"))
    cursors = [driver.page("a").next]
    driver.restart("a")

    for cursor in (*cursors, driver.page("a").next):
        page = behind.answer(GetSteps("a", cursor))
        assert (page.steps, page.more, page.next) == ((), False, cursor)


@pytest.mark.parametrize(("count", "size", "carried"), [(101, 1, 100), (2, 1 << 20, 1)])
def test_a_lease_carries_a_page_of_limited_size(driver, count, size, carried):
    driver.block("a", *(saved(f"f{n}", bytes(size)) for n in range(count)))

    page = driver.start("a").steps

    assert (len(page.steps), page.more) == (carried, True)


def test_a_lease_has_no_steps_if_the_task_has_none(driver):
    assert driver.start("a").steps is None


@pytest.fixture
def cursor(driver):
    """The place up to which the worker `w` keeps the steps of the blocked task `a`."""
    driver.worker(runs_steps=True)
    driver.put("a")
    driver.add("a", saved("f"), sleep("s"))
    cursor = driver.page("a").next
    driver.suspend("a", "s", cursor=cursor)
    return cursor


def test_only_the_worker_that_keeps_steps_does_not_get_them_again(driver, cursor):
    driver.after(1_000)
    page = driver.leases()[0].steps
    driver.do(Leave("w"))

    assert (page.after, names(page)) == (cursor, ["s"])
    assert names(driver.start("a").steps) == ["f", "s"]


def test_a_restored_backup_keeps_the_steps_and_accepts_no_earlier_cursor(driver, cursor):
    driver.put("plain", queue="other")
    driver.reload()
    leap(driver.machine, log_index=driver.index, wall_ms=driver.wall_ms)
    driver.index = driver.machine.applied_index

    driver.heartbeat()
    driver.after(1_000)

    lost = StepCursor(cursor.epoch + 50, 7)
    for page in (driver.leases()[0].steps, driver.page("a", cursor), driver.page("a", lost)):
        assert (page.after, names(page)) == (None, ["f", "s"])


def test_a_task_remembers_few_workers_that_keep_its_steps(driver):
    driver.block("a", saved("f"))

    for _ in range(READERS_MAX + 1):
        driver.suspend("a", "f", cursor=driver.start("a").steps.next)

    assert len(driver.machine.state.task("a").run.steps.readers) == READERS_MAX


def test_the_log_shows_the_names_of_steps_but_no_results():
    adding = AddSteps("a", 1, (saved("f", b"secret"), NewStep("c", task=0)), (new("c"),))
    suspending = Suspend("a", 1, (("f", "c"), ("s",)))

    added, suspended = (
        REGISTRY.commands[type(each)].describe(each) for each in (adding, suspending)
    )

    assert (added["steps"], added["tasks"][0]["id"]) == (["f", "c"], "c")
    assert "secret" not in json.dumps(added)
    assert suspended["until"] == "3 steps in 2 lists"


def test_a_token_needs_the_queues_of_the_children_that_it_adds():
    scope, children = REGISTRY.commands[AddSteps].scope, (new("c"),)

    assert scope(AddSteps("a", 1, ())) == (UsesTask("a"),)
    assert scope(AddSteps("a", 1, (), children)) == (UsesTask("a"), AddsTasks(children))


def test_the_newest_result_of_a_name_follows_a_position_through_restarts(driver):
    def newest(after=0):
        found = driver.machine.answer(GetNewestStep("a", "x", after))
        return found and found.step and (found.step.result, found.step.position)

    assert newest() is None
    driver.start("a")
    assert newest() is None
    driver.add("a", saved("x#1", b"1"), saved("x#2", b"2"), failed("x#3"), saved("y#1"))
    assert (newest(), newest(1), newest(2)) == ((b"2", 2), (b"2", 2), None)
    driver.restart("a")
    driver.start("a")
    driver.add("a", saved("x#1", b"3"))
    assert newest(2) == (b"3", 5)


def test_a_list_can_have_only_workflows(driver):
    driver.put("plain")
    driver.block("a", sleep("s"))

    assert [task.id for task in driver.machine.answer(ListTasks(needs_steps=True)).tasks] == ["a"]
