"""The invariant check finds each deliberate fault and reports it with its own sentence."""

from dataclasses import replace

import pytest

from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.event_history import START
from quorate.cluster.state_machine.model import TaskStatus, WorkerStatus, by_sort_key, sort_key_of
from quorate.cluster.state_machine.records.ready.partitions import partition_key
from quorate.cluster.state_machine.records.ready.sub_queues import QueuePartition, SubQueue
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup, WorkerNode
from quorate.cluster.state_machine.records.tasks import SharedSpec, TaskRun
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.sorted_records import Ordered
from tests.cluster.state_machine.invariants import check


@pytest.fixture
def state(driver):
    """A state with five tasks and two workers, one of which is lost.

    One task is running, one waiting, one retrying and one failed. No worker can run the fifth.
    """
    driver.register("gone")
    driver.after(15_000)
    driver.worker("w", slots=2)
    driver.submit("fails", max_attempts=1)
    driver.fail("fails")
    driver.submit("retries")
    driver.fail("retries")
    driver.submit("runs", timeout_ms=500)
    driver.do(Offer("w", 2, 1, is_standing=True))
    driver.submit("waits", ttl_ms=900)
    driver.submit("behind")
    driver.submit("unserved", type="x", queue="y")
    return driver.machine.state


def task(state, task_id):
    return state.tables.tasks[task_id]


def worker(state, worker_id="w"):
    return state.tables.workers[worker_id]


def give_run(state, **fields):
    task(state, "waits").run = TaskRun(**fields)


def available(number):
    words = ("", "", (), (), (), 0, "", WorkerStatus.ACTIVE)
    return Worker(*words, 0, 0, 0, {}, number=number, load_key=(0, 0, number))


def copied(spec):
    other = SharedSpec(spec.plain, spec.tables, spec.queue_record)
    other.tasks = spec.tasks
    return other


def sub_queue(state):
    waiting = task(state, "waits")
    return state.ready.partitions[partition_key(waiting)].sub_queues[waiting.spec.type]


def group(state):
    return state.groups.of_worker[worker(state).number]


def page(state):
    (only,) = state.tables.listing.pages()
    return only


def keep_many(state):
    state.ring.extend([state.ring.after(START, 1)[0]] * 3)
    state.ring.bytes_used += event_history.BYTES_MAX


def run_a_suspect_beside_another(state):
    task(state, "runs").run.is_suspect = True
    give_run(state, is_suspect=True)
    worker(state).leases[9] = "waits"


def keep_a_suspect_waiting(state):
    partition, queue = sub_queue(state).partition, sub_queue(state).queue
    suspects = partition.suspects["t", None, (), 0] = SubQueue(partition, "t", queue)
    give_run(state, is_suspect=True, suspects_max=1)
    suspects.tasks.add(task(state, "waits"))
    state.ready.suspects[suspects] = None
    worker(state).leases.clear()
    state.groups.set_free_slots(worker(state), 1)


FAULTS = {
    "bytes_used is 7": lambda s: setattr(s, "bytes_used", 7),
    "the SharedSpec records do not match": lambda s: setattr(task(s, "waits").spec, "tasks", 9),
    "waits has a copy of its SharedSpec": lambda s: setattr(
        task(s, "waits"), "spec", copied(task(s, "waits").spec)
    ),
    "the SharedSpec of task waits refers to the wrong tables": lambda s: setattr(
        task(s, "waits").spec, "level", Ordered(by_sort_key)
    ),
    "its log entry counts 9 tasks": lambda s: setattr(task(s, "waits").created, "tasks", 9),
    "the timeline of task runs has 64 entries": lambda s: setattr(
        task(s, "runs").run, "timeline", (0, *task(s, "runs").run.timeline[1:] * 64)
    ),
    "the timeline of task runs is not in order": lambda s: setattr(s.now, "index", 1),
    "task runs is pending, but its timeline ends with leased": lambda s: setattr(
        task(s, "runs"), "status", TaskStatus.PENDING
    ),
    "bytes are kept": keep_many,
    "the events are wrongly counted as 7 bytes": lambda s: setattr(s.ring, "bytes_used", 7),
    "the events are not in order": lambda s: setattr(s.ring, "dropped", s.ring.newest),
    "the newest entry 10": lambda s: setattr(s.now, "index", 10),
    "1 completed runs counted by type, 0 in total": lambda s: s.tables.durations.load(
        ("t", 0, (0, ()), (5, (1,)))
    ),
    "0 tasks counted as failed, expected 1": lambda s: s.tables.tally.by_status.update(
        {TaskStatus.FAILED: 0}
    ),
    "the counters say 7 tasks, the table has 6": lambda s: setattr(
        s.tables.tally, "submitted_ever", 7
    ),
    "7 workers counted as active, expected 1": lambda s: setattr(
        s.tables.tally, "workers_active", 7
    ),
    "the worker list does not match the workers": lambda s: s.tables.roster.remove(worker(s)),
    "the listing does not match the tasks": lambda s: s.tables.listing.remove(task(s, "waits")),
    "wrong number of blocked slots": lambda s: s.groups.blocked_slots.update({group(s): 7}),
    "page 0 of the listing has wrong counts": lambda s: page(s).types.update(t=1),
    "page 0 of the listing has wrong": lambda s: page(s).queues.update(default=1),
    "page 0 of the listing has": lambda s: page(s).statuses.clear(),
    "page 7 of the listing has a task of another": lambda s: setattr(page(s), "number", 7),
    "is stored under the key other": lambda s: s.tables.tasks.__setitem__(
        "other", task(s, "waits")
    ),
    "waits is pending, but its end time is 1": lambda s: give_run(s, finished_at_ms=1),
    "waits is pending, but its retry time is 1": lambda s: give_run(s, retry_at_ms=1),
    "waits has token 99, the newest is 3": lambda s: give_run(s, lease_token=99),
    "runs is processing, but still accepts a lost worker's token": lambda s: setattr(
        task(s, "runs").run, "late_token", 3
    ),
    "late_token 2 is not its newest": lambda s: give_run(s, late_token=2),
    "4 lost workers": lambda s: give_run(s, killed=4),
    "waits is pending after 16 failed starts": lambda s: give_run(s, unstarted_by=(1,) * 16),
    "1 attempts, but 0 deliveries": lambda s: give_run(s, attempts=1),
    "waits has a result without": lambda s: give_run(s, result=b"r"),
    "waits has progress without": lambda s: give_run(s, progress_content_type="json"),
    "holds 1 tasks in 1000000 slots": lambda s: setattr(worker(s), "slots", 1_000_000),
    "gone is lost, but offers 1 slots": lambda s: setattr(worker(s, "gone"), "free_slots", 1),
    "w offers 5 slots, but has 1 free": lambda s: setattr(worker(s), "free_slots", 5),
    "w offers 0 slots, expected 1": lambda s: setattr(worker(s), "asked", 2),
    "lease 3 was granted for both runs and runs": lambda s: worker(s, "gone").leases.update(
        {3: "runs"}
    ),
    "holds lease 9 on task nothing": lambda s: worker(s).leases.update({9: "nothing"}),
    "runs has lease 3, which no worker holds": lambda s: worker(s).leases.clear(),
    "is missing from the index by queue": lambda s: s.ready.by_queue.pop("y"),
    "('b', ()) is empty": lambda s: s.ready.partitions.update(
        {("b", ()): QueuePartition(("b", ()), is_paused=False)}
    ),
    "contains a removed queue partition": lambda s: s.ready.by_queue["y"].append(
        QueuePartition(("y", ()), is_paused=False)
    ),
    "waits is in 0 sub-queues": lambda s: sub_queue(s).tasks.remove(sub_queue(s).tasks.first),
    "waits has arrival number 99, ": lambda s: setattr(
        task(s, "waits"), "sort_key", sort_key_of(99, 4)
    ),
    "two pending tasks have the same sort key": lambda s: setattr(
        task(s, "waits"), "sort_key", task(s, "unserved").sort_key
    ),
    "its order does not match its sub-queues": lambda s: sub_queue(s).partition.in_order.remove(
        sub_queue(s)
    ),
    "is not sorted by sort key": lambda s: setattr(task(s, "waits"), "sort_key", 0),
    "its sort key differs from its first task's": lambda s: setattr(sub_queue(s), "sort_key", 5),
    "waits is in the sub-queue of another type": lambda s: setattr(
        task(s, "waits"), "spec", task(s, "unserved").spec
    ),
    "sub-queue or lane that spec.task_list points to": lambda s: setattr(
        sub_queue(s).tasks.first.spec, "task_list", None
    ),
    "is failed, but in a sub-queue": lambda s: setattr(
        task(s, "waits"), "status", TaskStatus.FAILED
    ),
    "is draining, but a worker must be in a worker group": lambda s: setattr(
        worker(s), "status", WorkerStatus.DRAINING
    ),
    "w has sort key None, expected (": lambda s: setattr(worker(s), "free_slots", 1),
    "has 2 members, expected 1": lambda s: group(s).members.update({77: available(77)}),
    "w is missing from its worker group": lambda s: group(s).members.clear(),
    "w: the flag is_reserved": lambda s: setattr(worker(s), "is_reserved", True),
    "w runs a suspect with 1 other tasks": run_a_suspect_beside_another,
    "default does not match its overruns": lambda s: setattr(sub_queue(s).queue, "overruns", 1),
    "schedules do not match their overruns": lambda s: s.of(Schedules).count_overrun(("a", "s"), 1),
    "without a session has overruns": lambda s: s.flow.overruns.by_worker.update({77: {}}),
    "suspects_of does not match": lambda s: s.groups.add_suspect(worker(s), 9, 1),
    "waits: is_suspect does not match": lambda s: give_run(s, is_suspect=True),
    "type x in ('default', ()) is empty": lambda s: s.ready.suspects.update(
        {SubQueue(sub_queue(s).partition, "x", sub_queue(s).queue): None}
    ),
    "crashed a worker are waiting, but worker w is free": keep_a_suspect_waiting,
    "wrong list of available members": lambda s: group(s).available.add(available(77)),
    "has the wrong queue partitions": lambda s: group(s).partitions.clear(),
    "is missing from a queue partition": lambda s: group(s).partitions[0].groups.clear(),
    "has 0 members, expected 0": lambda s: s.groups.by_profile.update(
        {((), (), (), "n", ()): WorkerGroup(((), (), (), "n", ()), WorkerNode("n"))}
    ),
    "has the wrong node": lambda s: setattr(group(s), "node", WorkerNode("n1")),
    "node n1 has the wrong worker groups": lambda s: s.groups.nodes["n1"].groups.clear(),
    "waits, but worker w has free slots": lambda s: (
        s.groups.set_free_slots(worker(s), 1) or s.groups.fresh.clear()
    ),
    "waits has timer 7 instead of": lambda s: setattr(task(s, "waits"), "timer", 7),
    "the timers do not match the tasks": lambda s: s.timers.remove(s.timers.first),
    "state.dated do not match the tasks": lambda s: s.dated.add(task(s, "waits")),
    "the timeouts do not match the running tasks": lambda s: s.timeouts.remove(s.timeouts.first),
    "the sessions do not match the workers": lambda s: s.sessions.clear(),
    "not sorted by deadline": lambda s: s.sessions.update({99: replace(worker(s), deadline_ms=0)}),
    "gone is listed as lost, but is active": lambda s: setattr(
        worker(s, "gone"), "status", WorkerStatus.ACTIVE
    ),
    "1001 lost workers are listed": lambda s: s.lost.update(
        {-n: worker(s, "gone") for n in range(1_000)}
    ),
}


def test_a_sound_state_breaks_nothing(driver, state):
    assert state is driver.machine.state
    assert check(driver.machine) == []


@pytest.mark.parametrize("sentence", FAULTS)
def test_a_planted_fault_is_found(driver, state, sentence):
    FAULTS[sentence](state)

    assert any(sentence in found for found in check(driver.machine)), check(driver.machine)
