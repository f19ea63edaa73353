"""Tasks with `notify` wait while the cluster has no room for their notifications."""

import pytest

from quorate.base.values.new_task import Notify
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.memory.notification_space import Notifying
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.read_only.wanted_slots import CountWantedSlots
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Offer
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new

HOOK = Notify("hook")
ROOM = 800_000
RESULT = bytes(60_000)


def put(driver, count, notify=HOOK, **options):
    tasks = (new(f"t{n}", notify=notify, **options) for n in range(count))
    driver.do(Submit(tuple(each._replace(spec=each.spec._replace(type="job")) for each in tasks)))


def finish_all(driver, worker="w", result=RESULT):
    """Complete what the worker gets until it gets no more, and return the ids."""
    done = []
    while held := driver.held(worker):
        driver.complete(held[0], result=result)
        driver.reload()
        done.append(held[0])
    return done


def limited(version=NEWEST_VERSION):
    driver = WorkflowDriver(version)
    driver.do(SetDiskQuota("n1", 3 * ROOM))
    return driver


def filled(**limit):
    """A cluster whose notifications have used up their room, because they have no worker."""
    driver = limited()
    driver.limit("api", concurrency=2, **limit)
    put(driver, 30)
    driver.put("heavy", notify=HOOK, limits=(("api", 2),))
    driver.put("light", limits=(("api", 1),))
    driver.put("plain")
    driver.worker(types=("job",))
    finish_all(driver)
    return driver


@pytest.fixture
def full():
    return filled()


@pytest.mark.parametrize(("slots", "ahead"), [(1, ()), (30, ()), (1, (("job", 30),))])
def test_notifications_without_a_worker_stay_within_the_disk_quota(slots, ahead):
    driver = limited()
    driver.give_up("dead")
    put(driver, 30)
    driver.register(slots=slots, types=("job",))
    driver.do(Offer("w", 1, slots, is_standing=True, ahead=ahead))

    done = finish_all(driver)

    assert 5 < len(done) == len(driver.listed(type="hook")) < 30
    assert disk_quota.unended(driver.machine.state) <= ROOM * 13 // 16
    assert driver.status("dead") == "failed"


def test_notifications_without_a_worker_stay_within_the_memory_quota(driver):
    driver.do(BeginTerm(memory_bytes_max=40_000))
    put(driver, 50)
    driver.worker(types=("job",))

    done = finish_all(driver, result=b'"%s"' % (b"x" * 300))

    assert 0 < len(done) < 50
    assert driver.machine.bytes_unended <= 40_000 * 13 // 16


@pytest.mark.slow
def test_version_4_starts_them_all():
    driver = limited(version=4)
    put(driver, 30)
    driver.worker(types=("job",))

    assert len(finish_all(driver)) == 30


def test_a_task_says_that_it_waits_for_notifications(full):
    task = full.task("t29")

    assert (task.status, task.waiting_for) == ("pending", "notifications")
    assert "start workers for the notifications" in task.waiting_detail


def test_tasks_that_wait_for_notifications_want_no_slots(full):
    wanted = full.machine.answer(CountWantedSlots(("default",)))["default"]

    assert wanted == len(full.listed(type="hook")) + len(["light", "plain"])


def test_tasks_without_notify_still_start(full):
    full.worker("other", types=("job", "plain"))

    assert full.held("other") == ["plain"]


@pytest.mark.slow
def test_all_tasks_run_once_the_notifications_have_a_worker(full):
    full.worker("hooks", types=("hook",))

    while finish_all(full, "hooks", b"1") + finish_all(full):
        pass

    assert not full.listed(status=TaskStatus.PENDING, type="job")


def test_tasks_start_again_when_notifications_are_cancelled(full):
    full.entry(*[Cancel(task.id) for task in full.listed(type="hook")])

    assert full.held()


@pytest.mark.slow
def test_a_notification_passes_the_waiting_tasks_of_its_own_type():
    driver = limited()
    put(driver, 30, Notify("job"))
    driver.worker(types=("job",))

    assert len(finish_all(driver)) == 60


def test_tasks_that_fill_the_cluster_themselves_run_one_at_a_time():
    driver = limited()
    put(driver, 3, Notify("hook", ("failed",)))
    driver.do(SetDiskQuota("n1", 3_000))
    driver.worker(slots=3)

    assert driver.held() == ["t0"]
    assert finish_all(driver) == ["t0", "t1", "t2"]


@pytest.mark.parametrize("per_tenant", [False, True])
def test_a_waiting_task_saves_no_units_against_others(per_tenant):
    full = filled(per_tenant=per_tenant)

    full.worker("other", types=("heavy", "light"))

    assert full.held("other") == ["light"]


@pytest.mark.slow
def test_a_wrong_count_of_running_tasks_is_noticed(full):
    full.machine.state.of(Notifying).running += 1

    assert "1 tasks with notify are counted as running, 0 found" in check(full.machine)


@pytest.mark.slow
def test_cancelled_tasks_do_not_fill_the_disk_with_copies_of_their_shared_meta():
    driver = limited()
    spec = new("t", notify=HOOK).spec._replace(type="job", meta=(("note", "x" * 30_000),))
    driver.do(Submit(tuple(new(f"t{n}")._replace(spec=spec) for n in range(100))))

    for n in range(100):
        driver.do(Cancel(f"t{n}"))

    hooks = [driver.machine.answer(GetTask(each.id)).payload for each in driver.listed(type="hook")]
    assert len(hooks) == 100
    assert 5 < sum(b"meta_bytes" not in each for each in hooks) < 30
    assert disk_quota.unended(driver.machine.state) <= ROOM
