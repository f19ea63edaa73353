"""When a worker is lost: which of its tasks is blamed, and how those tasks are run again."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion, Tick
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Offer,
    PauseQueue,
    ResumeQueue,
)
from quorate.cluster.state_machine.tasks.commands import Cancel, Release, Retry
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

LEASE_MS = 15_000
MINUTE_MS = 60_000
CRITICAL = 9
BOTH = ("default", "q")


class Fleet(Driver):
    """A driver whose workers send heartbeats until they are killed."""

    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        self.alive = []
        self.crashes = 0

    def start(self, slots=8, **fields):
        worker_id = f"w{self.index}"
        self.alive.append(worker_id)
        self.worker(worker_id, slots, **({"queues": BOTH} | fields))
        return worker_id

    def wait(self, ms):
        self.cluster_ms += ms
        self.wall_ms += ms
        tokens = {each: tuple(lease.token for lease in self.leases(each)) for each in self.alive}
        self.entry(*(Heartbeat(each, held, "n1") for each, held in tokens.items()), Tick())

    def kill(self, worker_id):
        self.alive.remove(worker_id)
        self.crashes += 1
        self.wait(LEASE_MS)

    def lose(self, times, slots=8, **fields):
        """Start a worker and kill it, *times* in a row."""
        for _ in range(times):
            self.kill(self.start(slots, **fields))

    def deploy(self, times, **fields):
        """Start a worker, tell it to stop, and kill it, *times* in a row."""
        for _ in range(times):
            worker_id = self.start(**fields)
            self.do(Drain(worker_id, is_stopping=True))
            self.reload()
            self.kill(worker_id)

    def set_aside(self, *task_ids, **fields):
        """Let tasks of the queue `q` lose two workers, and pause that queue."""
        self.submit(*task_ids, queue="q", **fields)
        self.lose(2, queues=("q",))
        self.do(PauseQueue("q"))

    def resume(self):
        self.do(ResumeQueue("q"))

    def reload(self):
        self.machine = copy_of(self.machine)


@pytest.fixture
def fleet():
    return Fleet()


def run_with_killers(fleet, slots, **fields):
    """Run all tasks on one worker at a time. Tasks whose id begins with `!` kill it at once."""
    while held := fleet.held(worker := fleet.start(slots, **fields)):
        while held and not any(task_id.startswith("!") for task_id in held):
            fleet.complete(held[0])
            held = fleet.held(worker)
        if not held:
            return
        fleet.kill(worker)


# One loss.


def test_after_one_loss_all_tasks_run_again_side_by_side(fleet):
    fleet.submit(*"abcdefgh")
    fleet.lose(1)

    assert fleet.held(fleet.start()) == list("abcdefgh")
    assert fleet.task("a").error == (
        "the worker was lost once while it ran this task: the task runs again"
    )


def test_a_task_that_lost_one_worker_does_not_keep_a_critical_task_waiting(fleet):
    fleet.submit("sleep")
    fleet.lose(1)
    worker = fleet.start()

    fleet.submit("urgent", priority=CRITICAL)

    assert fleet.held(worker) == ["sleep", "urgent"]


@pytest.mark.parametrize("end", ["fail", "release"])
def test_losses_are_not_in_a_row_if_a_worker_reported_in_between(fleet, end):
    fleet.submit("a")
    fleet.lose(1)
    worker = fleet.start()
    fleet.fail("a") if end == "fail" else fleet.do(Release("a", fleet.token("a")))
    fleet.wait(MINUTE_MS)
    fleet.kill(worker)
    fleet.submit("b")

    assert fleet.held(fleet.start()) == ["a", "b"]


# Narrowing.


def test_each_further_loss_halves_the_suspects_on_a_worker(fleet):
    fleet.submit(*"abcdefgh")
    counts = []
    for _ in range(5):
        worker = fleet.start()
        while "a" not in fleet.held(worker):
            fleet.complete(fleet.held(worker)[0])
        counts.append(len(fleet.held(worker)))
        fleet.kill(worker)

    assert counts == [8, 8, 4, 2, 1]


def test_other_tasks_run_beside_suspects(fleet):
    fleet.set_aside(*"abcd")
    fleet.resume()
    worker = fleet.start()
    fleet.reload()

    fleet.submit("1", "2")

    assert fleet.held(worker) == ["a", "b", "1", "2"]
    assert fleet.task("c").waiting_for == "free_worker"
    assert "runs as many such tasks as it may" in fleet.task("c").waiting_detail


def test_the_halves_run_at_the_same_time_on_two_workers(fleet):
    fleet.set_aside(*"abcd")
    workers = fleet.start(), fleet.start()

    fleet.resume()

    assert [fleet.held(worker) for worker in workers] == [["a", "c"], ["b", "d"]]


def test_suspects_keep_their_place_among_the_waiting_tasks(fleet):
    fleet.set_aside(*"ab")
    worker = fleet.start(slots=1)
    fleet.submit("1", "2")
    fleet.submit("urgent", priority=CRITICAL)
    fleet.resume()

    assert fleet.work_off(worker) == ["1", "urgent", "a", "b", "2"]


def test_prefetched_tasks_do_not_keep_a_suspect_from_its_slot(fleet):
    fleet.set_aside(*"ab")
    worker = fleet.start(slots=1)
    fleet.do(Offer(worker, 2, 1, is_standing=True, ahead=(("t", 1),)))
    fleet.submit(*"12345")
    fleet.complete("1")
    fleet.resume()

    assert fleet.work_off(worker) == ["2", "3", "a", "4", "b", "5"]


@pytest.mark.parametrize("version", [4, NEWEST_VERSION])
def test_suspects_beyond_the_budget_of_an_entry_start_in_the_next(version, monkeypatch):
    fleet = Fleet(version)
    fleet.set_aside(*"abcdefgh")
    worker = fleet.start()
    monkeypatch.setattr("quorate.cluster.state_machine.timers.UNITS_MAX", 3)

    fleet.resume()
    first, due_ms = fleet.held(worker), fleet.machine.next_deadline().cluster_ms
    fleet.do(Tick())

    assert (first, due_ms, fleet.held(worker)) == (list("abc"), fleet.cluster_ms, list("abcd"))


# Who becomes a dead letter.


@pytest.mark.slow
@pytest.mark.parametrize(("killers", "crashes_max"), [({0}, 10), ({31}, 10), ({3, 4, 20}, 26)])
def test_only_the_tasks_that_kill_their_workers_fail(fleet, killers, crashes_max):
    ids = [f"{'!' * (number in killers)}{number}" for number in range(40)]
    fleet.submit(*ids)

    run_with_killers(fleet, slots=32)

    expected = ["failed" if number in killers else "completed" for number in range(40)]
    assert [fleet.status(task_id) for task_id in ids] == expected
    assert fleet.crashes <= crashes_max


def test_a_task_that_is_always_alone_fails_after_three_losses(fleet):
    fleet.submit("!")

    run_with_killers(fleet, slots=8)

    assert fleet.crashes == 3
    assert fleet.task("!").error == "the worker was lost 3 times while it ran only this task"


def test_a_task_that_kills_its_worker_after_the_minute_fails_too(fleet):
    fleet.submit("!")
    others = []
    while fleet.status("!") != "failed" and fleet.crashes < 20:
        worker = fleet.start()
        while "!" not in fleet.held(worker):
            fleet.complete(fleet.held(worker)[0])
        others.append(str(fleet.crashes))
        fleet.submit(others[-1])
        fleet.wait(2 * MINUTE_MS)
        assert others[-1] in fleet.held(worker)
        fleet.kill(worker)
        fleet.reload()

    assert fleet.crashes == 6
    assert "lost 3 times while it ran this task and no other" in fleet.task("!").error
    assert "failed" not in [fleet.status(task_id) for task_id in others]


def test_a_long_task_on_trial_does_not_fail_for_the_killers_that_join_it(fleet):
    fleet.submit("long")
    fleet.lose(2)
    fleet.start()
    for killer in ("!1", "!2", "!3", "!4"):
        fleet.submit(killer)
        fleet.wait(MINUTE_MS)
        assert fleet.held(fleet.alive[0]) == ["long", killer]
        fleet.kill(fleet.alive[0])
        worker = fleet.start()
        assert fleet.held(worker) == [killer]
        fleet.kill(worker)
        fleet.do(Cancel(killer))
        fleet.start()

    assert fleet.status("long") == "processing"


def test_a_task_that_loses_its_second_worker_beside_a_trial_is_narrowed_as_usual(fleet):
    fleet.set_aside("long")
    fleet.submit("a")
    fleet.lose(1)
    fleet.do(PauseQueue("default"))
    fleet.resume()
    worker = fleet.start()
    fleet.do(ResumeQueue("default"))
    fleet.wait(MINUTE_MS)

    fleet.kill(worker)

    assert fleet.task("a").error.endswith("with fewer of the tasks that may have crashed it")


def test_a_task_that_is_to_be_cancelled_is_cancelled_with_its_last_worker(fleet):
    fleet.submit("a")
    fleet.lose(2)
    worker = fleet.start()
    fleet.do(Cancel("a"))
    fleet.kill(worker)

    assert fleet.status("a") == "cancelled"


def test_a_retried_dead_letter_is_on_trial_from_the_start(fleet):
    fleet.submit("a")
    fleet.lose(3)
    fleet.do(Retry("a"))
    worker = fleet.start()
    fleet.submit("b")

    assert fleet.held(worker) == ["a"]


# Workers whose handlers run in child processes.


@pytest.mark.parametrize(("losses", "held"), [(4, 8), (5, 4)])
def test_with_child_processes_suspicion_begins_at_the_fifth_loss(fleet, losses, held):
    fleet.submit(*"abcdefgh")

    fleet.lose(losses, has_child_processes=True)

    assert len(fleet.held(fleet.start())) == held


def test_a_task_that_kills_workers_with_child_processes_fails_in_the_end(fleet):
    fleet.submit("!")

    run_with_killers(fleet, slots=8, has_child_processes=True)

    assert (fleet.status("!"), fleet.crashes) == ("failed", 7)


# Trials.


def test_a_trial_keeps_other_tasks_waiting_for_a_minute_and_says_so(fleet):
    fleet.set_aside("sleep")
    fleet.resume()
    worker = fleet.start()
    fleet.submit("urgent", priority=CRITICAL)
    fleet.wait(MINUTE_MS - 1_000)
    fleet.reload()
    waiting, due_ms = fleet.task("urgent"), fleet.machine.next_deadline().cluster_ms
    fleet.wait(1_000)

    assert "a worker is reserved for up to 1 s more" in waiting.waiting_detail
    assert (due_ms, fleet.held(worker)) == (fleet.cluster_ms, ["sleep", "urgent"])


def test_only_one_worker_is_reserved_for_trials(fleet):
    fleet.set_aside("a")
    fleet.resume()
    fleet.do(PauseQueue("q"))
    fleet.submit("b")
    fleet.lose(2)
    fleet.resume()
    workers = [fleet.start() for _ in range(4)]
    during = [fleet.held(worker) for worker in workers]
    fleet.wait(MINUTE_MS)

    assert during == [["a"], [], [], []]
    assert [fleet.held(worker) for worker in workers] == [["a"], ["b"], [], []]


def test_a_busy_worker_is_drained_for_a_trial(fleet):
    fleet.set_aside("a")
    worker = fleet.start(slots=2)
    fleet.submit(*"1234")
    fleet.resume()
    held = []
    while now := fleet.held(worker):
        held.append(now)
        fleet.complete(now[0])

    assert held == [["1", "2"], ["2"], ["a"], ["3", "4"], ["4"]]


def test_a_worker_with_a_long_task_is_reserved_for_a_minute_in_all(fleet):
    fleet.set_aside("a")
    worker = fleet.start()
    fleet.submit("long")
    fleet.resume()
    fleet.submit("urgent", priority=CRITICAL)
    seen = []
    for _ in range(2):
        fleet.wait(29_000)
        fleet.wait(fleet.machine.next_deadline().cluster_ms - fleet.cluster_ms)
        seen.append(fleet.held(worker))

    assert seen == [["long", "a"], ["long", "a", "urgent"]]


def test_an_idle_worker_takes_the_trial_that_another_was_drained_for(fleet):
    fleet.set_aside("a")
    busy = fleet.start()
    fleet.submit("1")
    fleet.resume()
    idle = fleet.start(queues=("q",))
    fleet.submit("2")

    assert (fleet.held(idle), fleet.held(busy)) == (["a"], ["1", "2"])


def test_a_trial_that_is_purged_frees_its_worker(fleet):
    fleet.set_aside("a")
    worker = fleet.start()
    fleet.submit("1")
    fleet.resume()
    fleet.submit("2")
    reserved = fleet.held(worker)
    fleet.do(PurgeQueue("purge", "q"))

    assert (reserved, fleet.held(worker)) == (["1"], ["1", "2"])


@pytest.mark.parametrize("backlog", [(), ("x", "y", "z")])
def test_a_trial_does_not_starve_behind_long_tasks_with_its_limit(fleet, backlog):
    limits = (("l", 1),)
    fleet.do(SetLimit("l", LimitSettings(concurrency=1)))
    fleet.set_aside("a", limits=limits)
    worker = fleet.start(slots=2)
    fleet.submit("long")
    fleet.submit("1", limits=limits)
    if backlog:
        fleet.submit(*backlog)
    fleet.resume()
    fleet.wait(5 * MINUTE_MS)

    fleet.complete("1")

    assert fleet.held(worker) == ["long", "a"]


# State from version 3.


def test_waiting_suspects_of_version_3_run_side_by_side_after_the_upgrade():
    fleet = Fleet(version=3)
    fleet.submit(*"abcd")
    fleet.lose(1)
    worker = fleet.start()
    fleet.reload()
    fleet.do(RaiseVersion(NEWEST_VERSION))
    before = fleet.held(worker)
    fleet.wait(MINUTE_MS)

    assert (before, fleet.held(worker)) == (["a"], list("abcd"))


def test_crashes_of_version_3_still_count():
    fleet = Fleet(version=3)
    fleet.submit("a")
    fleet.lose(2)
    fleet.do(RaiseVersion(NEWEST_VERSION))
    fleet.lose(1)

    assert fleet.status("a") == "failed"


def test_the_machine_says_whether_suspects_are_waiting():
    fleet = Fleet()
    fleet.submit("a")
    fleet.lose(1)
    assert not fleet.machine.has_suspects

    fleet.lose(1)

    assert fleet.machine.has_suspects


# Workers that were told to stop.


def test_a_long_task_survives_ten_deployments():
    fleet = Fleet()
    fleet.submit("a")

    fleet.deploy(10)

    task = fleet.task("a")
    assert (task.status, task.deliveries, task.attempts, task.error) == ("pending", 10, 0, None)


def test_deployments_between_its_crashes_do_not_save_a_deadly_task():
    fleet = Fleet()
    fleet.submit("a")

    for _ in range(3):
        fleet.deploy(1)
        fleet.lose(1)

    assert (fleet.status("a"), fleet.task("a").deliveries) == ("failed", 6)


@pytest.mark.parametrize(("version", "is_stopping"), [(8, True), (NEWEST_VERSION, False)])
def test_a_loss_during_any_other_drain_counts(version, is_stopping):
    fleet = Fleet(version)
    fleet.submit("a")

    for _ in range(3):
        worker = fleet.start()
        fleet.do(Drain(worker, is_stopping=is_stopping))
        fleet.kill(worker)

    assert fleet.status("a") == "failed"


def test_the_order_of_an_operators_drain_and_a_stop_does_not_matter():
    fleet = Fleet()
    fleet.submit("a")
    worker = fleet.start()

    fleet.entry(Drain(worker), Drain(worker, is_stopping=True), Drain(worker))
    fleet.kill(worker)

    assert (fleet.status("a"), fleet.task("a").error) == ("pending", None)


def test_a_stopping_worker_that_was_only_slow_may_still_deliver_its_result():
    fleet = Fleet()
    fleet.submit("a")
    fleet.deploy(1)

    assert fleet.complete("a").status == "completed"


@pytest.mark.parametrize(("code", "is_told"), [("v1", False), ("v2", True)])
def test_the_next_run_learns_that_a_deployment_has_cut_off_other_code(code, is_told):
    fleet = Fleet()
    fleet.submit("a")
    fleet.deploy(1, code_version="v1")

    (lease,) = fleet.leases(fleet.start(code_version=code))

    assert lease.other_code_was_cut_off == is_told
