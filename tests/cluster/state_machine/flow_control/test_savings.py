"""A task that needs several units, or several limits, is not starved by smaller tasks."""

import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.flow_control import lines
from quorate.cluster.state_machine.records.ready import bundles
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.scheduling.commands import Leave, PauseQueue, SuspendNode
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.steps import counting_steps

ONE = (("api", 1),)
THREE = (("api", 3),)
DISK = (("disk", 1),)
BOTH = (("api", 1), ("disk", 1))


def numbered(prefix, count):
    return [f"{prefix}{number}" for number in range(count)]


def fill(driver, *, per_tenant=False, **big):
    """Let four small tasks use the whole limit. A big task waits before twenty more."""
    driver.limit("api", concurrency=4, per_tenant=per_tenant)
    driver.worker(slots=9, types=("t",))
    driver.submit(*numbered("s", 24), limits=ONE, priority=0)
    driver.submit("big", **{"limits": THREE, "priority": 9} | big)


def ends_until_start(driver, task_id):
    """Complete the oldest running task until *task_id* starts, and count the completions."""
    count = 0
    while driver.status(task_id) == "pending":
        driver.machine = copy_of(driver.machine)
        driver.complete(driver.running()[0])
        count += 1
    return count


@pytest.mark.parametrize("per_tenant", [False, True])
def test_freed_units_are_saved_for_the_first_in_line(driver, per_tenant):
    fill(driver, per_tenant=per_tenant)

    assert ends_until_start(driver, "big") == 3
    driver.complete("s3")
    assert driver.running() == ["big", "s4"]


def test_version_3_saves_nothing_until_the_upgrade():
    driver = FlowDriver(3)
    fill(driver)
    driver.complete("s0")
    assert "s4" in driver.running()

    driver.do(RaiseVersion(NEWEST_VERSION))

    assert ends_until_start(driver, "big") == 3


def test_a_task_says_that_the_free_units_are_saved(driver):
    fill(driver)

    driver.complete("s0")

    assert driver.waits_for("s4") == "limit:api"
    assert driver.task("s4").waiting_detail == (
        "the limit api is saved for a task that is ahead in line and needs 3 units"
    )
    assert driver.machine.next_deadline().cluster_ms > driver.cluster_ms


def test_tasks_of_many_types_yield_to_one_saver_unless_they_are_ahead_of_it(driver):
    driver.limit("api", concurrency=4)
    driver.limit("disk", concurrency=9)
    driver.worker(slots=9)
    driver.submit("s0", "s1", limits=ONE)
    driver.submit("big", limits=THREE)
    for type_ in "xyz":
        driver.submit(type_, type=type_, limits=ONE)

    driver.submit("other", limits=DISK)
    driver.submit("urgent", type="u", limits=ONE, priority=9)

    assert driver.running() == ["s0", "s1", "other", "urgent"]


def test_tasks_without_the_limit_are_not_delayed(driver):
    fill(driver)
    driver.complete("s0")

    driver.submit("free", priority=0)

    assert driver.status("free") == "processing"


def test_a_task_that_is_further_ahead_takes_saved_units(driver):
    fill(driver, priority=4)
    driver.complete("s0")

    driver.submit("urgent", limits=ONE, priority=9)

    assert driver.status("urgent") == "processing"


@pytest.mark.parametrize(
    "command", [Cancel("big"), PauseQueue("big"), Leave("v"), SuspendNode("n2")], ids=repr
)
def test_saved_units_are_used_at_once_when_the_task_cannot_start_any_more(driver, command):
    driver.worker("v", queues=("big",), node="n2")
    fill(driver, queue="big")
    driver.complete("s0")
    assert driver.running() == ["s1", "s2", "s3"]
    driver.machine = copy_of(driver.machine)

    driver.do(command)

    assert driver.running() == ["s1", "s2", "s3", "s4"]


@pytest.mark.parametrize(
    "big", [{"limits": (("api", 5),)}, {"type": "unserved"}, {"requires": ("gpu",)}], ids=repr
)
def test_nothing_is_saved_for_a_task_that_can_never_start(driver, big):
    fill(driver, **big)

    driver.complete("s0")

    assert "s4" in driver.running()


def test_units_stay_saved_while_the_worker_of_the_task_is_busy(driver):
    driver.worker("v", types=("big",))
    driver.submit("long", type="big")
    fill(driver, type="big")
    for task_id in numbered("s", 4):
        driver.complete(task_id)

    driver.complete("long")

    assert driver.running() == ["s4", "big"]


def test_one_unit_is_not_saved_for_a_task_whose_worker_is_busy(driver):
    driver.worker("v", types=("big",))
    driver.submit("long", type="big")
    fill(driver, type="big", limits=ONE)

    driver.complete("s0")

    assert "s4" in driver.running()


def test_a_tenant_gets_its_units_before_the_backlog_of_another_has_run(driver):
    fill(driver, tenant="other", priority=0)

    assert ends_until_start(driver, "big") <= 4


def test_a_queue_gets_its_units_before_the_backlog_of_another_if_they_have_weights(driver):
    driver.queue("big", weight=2)
    driver.worker("v", queues=("big",))
    fill(driver, queue="big", priority=0)

    assert ends_until_start(driver, "big") <= 4


def test_units_are_saved_for_a_task_whose_worker_was_lost(driver):
    driver.limit("api", concurrency=4)
    driver.submit("big", type="big", limits=THREE)
    for lost in ("u", "v"):
        driver.worker(lost, types=("big",))
        driver.after(20_000)
        driver.after(20_000)
    driver.worker(slots=9, types=("t",))
    driver.submit(*numbered("s", 24), limits=ONE)
    driver.worker("x", types=("big",))
    driver.limit("disk", concurrency=1)

    driver.submit("other", limits=DISK)
    driver.submit("third", limits=(*ONE, ("unknown", 1)))

    assert (driver.status("other"), driver.status("third")) == ("processing", "pending")
    assert ends_until_start(driver, "big") == 3


def test_tasks_of_many_types_yield_to_a_task_whose_worker_was_lost(driver):
    driver.limit("api", concurrency=4)
    driver.submit("big", type="big", limits=THREE)
    for lost in ("u", "v"):
        driver.worker(lost, types=("big",))
        driver.after(20_000)
        driver.after(20_000)
    driver.worker(slots=9, types=("t", "x", "y"))
    driver.submit("s0", "s1", limits=ONE)
    driver.worker("new", types=("big",))

    for type_ in "xy":
        driver.submit(type_, type=type_, limits=ONE)
    waiting = driver.running()
    driver.complete("s0")

    assert (waiting, driver.running()) == (["s0", "s1"], ["s1", "big"])


def test_a_task_gets_two_limits_that_others_keep_busy(driver):
    driver.limit("api", concurrency=1)
    driver.limit("disk", concurrency=1)
    driver.worker(slots=9)
    driver.submit(*numbered("a", 9), limits=ONE, priority=0)
    driver.submit(*numbered("d", 9), limits=DISK, priority=0)
    driver.submit("both", limits=BOTH)

    assert ends_until_start(driver, "both") == 2


@pytest.mark.parametrize("setting", ["max_concurrency", "tenant_concurrency"])
def test_a_task_gets_a_limit_and_a_place_in_its_queue(driver, setting):
    driver.limit("api", concurrency=1)
    driver.queue(**{setting: 1})
    driver.worker(slots=9, queues=("default", "other"))
    driver.submit(*numbered("a", 9), limits=ONE, priority=0, queue="other")
    driver.submit(*numbered("q", 9), priority=0)
    driver.submit("both", limits=ONE)

    assert ends_until_start(driver, "both") <= 3


def test_a_backlog_behind_one_limit_saves_no_place_in_its_queue(driver):
    driver.limit("api", rate=Rate(1, 60_000))
    driver.queue(max_concurrency=1)
    driver.worker(slots=9)
    driver.submit("a", "b", limits=ONE)
    driver.submit("free")

    driver.complete("a")

    assert driver.running() == ["free"]


def test_a_task_of_many_units_gets_the_next_start_of_a_rate(driver):
    driver.limit("api", rate=Rate(1, 1_000, burst=2))
    driver.worker(slots=9)
    driver.submit(*numbered("s", 9), limits=ONE, priority=0)
    driver.submit("big", limits=THREE)

    driver.after(1_000)

    assert driver.running() == ["s0", "s1", "big"]


def test_a_task_gets_two_rates_and_delays_the_faster_one_only_at_the_end(driver):
    driver.limit("api", rate=Rate(1, 1_000))
    driver.limit("disk", rate=Rate(1, 3_500))
    driver.worker(slots=30)
    driver.submit(*numbered("a", 9), limits=ONE, priority=0)
    driver.submit(*numbered("d", 9), limits=DISK, priority=0)
    driver.submit("both", limits=BOTH)

    for _ in range(6):
        driver.after(500)
    assert driver.task("a3").waiting_detail == (
        "the limit api is saved for a task that is ahead in line"
    )
    driver.after(500)

    assert driver.running() == ["a0", "d0", "a1", "a2", "both"]


def test_a_rate_is_saved_only_when_the_task_has_its_other_units(driver):
    driver.limit("api", rate=Rate(1, 1_000))
    driver.limit("disk", concurrency=1)
    driver.worker(slots=30)
    driver.submit(*numbered("a", 9), limits=ONE, priority=0)
    driver.submit(*numbered("d", 9), limits=DISK, priority=0)
    driver.submit("both", limits=BOTH)

    driver.after(1_000)
    driver.complete("d0")
    driver.after(1_000)

    assert driver.running() == ["a0", "a1", "both"]


@pytest.mark.parametrize(
    ("settings", "reason", "subject"),
    [
        ({"max_concurrency": 1}, "queue", "the queue default"),
        ({"tenant_concurrency": 1}, "tenant", "the share of the tenant acme in the queue default"),
    ],
)
def test_a_task_says_that_a_place_in_its_queue_is_saved(driver, settings, reason, subject):
    driver.limit("api", concurrency=1)
    driver.queue(**settings)
    driver.worker(slots=9, queues=("default", "other"))
    driver.submit("a", limits=ONE, priority=0, queue="other")
    driver.submit("both", limits=ONE, tenant="acme")

    driver.submit("late", tenant="acme")

    assert driver.waits_for("late") == reason
    assert driver.task("late").waiting_detail.startswith(f"{subject} is saved for a task")


def around_another_queue(driver, monkeypatch, *, own, other):
    """Two of three units are free. It is the turn of `late`, but `early` is ahead of `between`."""
    monkeypatch.setattr(bundles, "BUNDLED_MIN", 2)
    for name in ("api", "host1", "host2"):
        driver.limit(name, concurrency=3)
    driver.worker("busy", queues=("busy",))
    driver.submit("running", queue="busy", limits=ONE)
    driver.submit("unserved", tenant="a", requires=("gpu",))
    driver.submit("early", tenant="b", limits=(*own, ("host1", 1)))
    driver.submit("between", queue="other", limits=other)
    driver.submit("late", tenant="a", limits=(*own, ("host2", 1)))
    driver.worker(slots=9, queues=("default", "other"))


def test_a_task_ahead_of_the_saver_starts_although_its_bundle_s_first_yields(driver, monkeypatch):
    around_another_queue(driver, monkeypatch, own=ONE, other=THREE)

    assert driver.running() == ["running", "early"]


def test_units_are_saved_for_a_task_that_is_not_the_first_of_its_bundle(driver, monkeypatch):
    around_another_queue(driver, monkeypatch, own=THREE, other=ONE)

    assert driver.running() == ["running"]


@pytest.mark.slow
def test_a_saver_is_found_behind_many_tasks_that_wait_for_something_else(driver, monkeypatch):
    monkeypatch.setattr(lines, "LINE_MIN", 1)
    driver.limit("api", concurrency=1)
    driver.limit("disk", concurrency=1)
    driver.worker(slots=9)
    driver.submit("running", tenant="a", limits=ONE)
    for number in range(30):
        driver.submit(f"unserved{number}", tenant="a", limits=ONE, requires=(f"tag{number}",))
    driver.submit("both", tenant="a", limits=BOTH)
    driver.submit("overtaking", tenant="a", limits=DISK)
    driver.submit("small", tenant="a", limits=ONE)
    driver.submit("last", type="other", tenant="a", limits=ONE)

    driver.complete("running")

    assert driver.running() == ["overtaking"]


@pytest.mark.slow
def test_a_batch_does_not_look_at_the_yielding_tasks_again_for_each_lease(driver):
    driver.limit("api", concurrency=3)
    driver.worker(slots=200)
    driver.submit("running", limits=ONE)
    driver.submit("big", limits=THREE)
    for number in range(20):
        driver.submit(f"t{number}", type=f"type{number}", limits=ONE)
    steps = []

    for batch in (["one"], numbered("p", 40)):
        tasks = tuple(NewTask.of(each, "t", b"", "json") for each in batch)
        with counting_steps() as counted:
            driver.machine.apply_entry(
                [Submit(tasks)], index=99, term=1, cluster_time_ms=0, wall_time_ms=0
            )
        steps.append(counted.total)

    assert len(driver.running()) == 42
    assert steps[1] < 5 * steps[0]
