"""The invariant check finds deliberate faults in queues, dead letters, operations and keys."""

import pytest

from quorate.base.values.new_task import Idempotency
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.idempotency import records as idempotency
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations import records as operations
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.operations.records import Operations
from quorate.cluster.state_machine.scheduling import paused_queues
from quorate.cluster.state_machine.scheduling.commands import PauseQueue
from tests.cluster.state_machine.invariants import check


def keys(state):
    return state.of(idempotency.Keys)


@pytest.fixture
def state(driver, monkeypatch):
    """A dead letter, two pending tasks, a paused queue, three operations, two keys."""
    driver.worker()
    driver.submit("dead", max_attempts=1)
    driver.fail("dead")
    driver.submit("runs")
    driver.submit("first", idempotency=Idempotency("k", b"body"))
    driver.do(PauseQueue("paused"))
    driver.do(PurgeQueue("finished", "nothing"))
    driver.after(10)
    driver.do(PurgeQueue("later", "nothing"))
    driver.submit("second", idempotency=Idempotency("l", b"body"))
    monkeypatch.setattr(timers, "UNITS_MAX", 0)
    driver.do(PurgeQueue("open", "default"))
    return driver.machine.state


def queues(state):
    return state.tables.queues


def queue(state):
    return queues(state).by_name["default"]


def dead(state):
    return state.tables.dead


def task(state, task_id):
    return state.tables.tasks[task_id]


def operation(state, operation_id):
    return state.of(Operations).find(operation_id)


def swap_finished(state):
    state.of(Operations).finished.move_to_end("finished")


def unlist(state):
    listed = next(iter(queues(state)))
    queues(state)._listing.remove(listed)


FAULTS = {
    "the queues differ from those that have tasks": lambda s: queues(s).open("empty"),
    "the queues are not sorted by name": unlist,
    "2 queues counted as paused, 1 found": lambda s: setattr(queues(s), "paused", 2),
    "queue other is stored under the name default": lambda s: setattr(queue(s), "name", "other"),
    "queue default: 7 tasks counted as pending, expected 2": lambda s: queue(s).by_status.update(
        {TaskStatus.PENDING: 7}
    ),
    "queue default: 9 tasks counted, expected 4": lambda s: setattr(queue(s), "size", 9),
    "its per-priority lists do not match its pending tasks": lambda s: (
        queue(s).level(4).remove(task(s, "first"))
    ),
    "the list for priority 4 is unsorted or has wrong tasks": lambda s: setattr(
        task(s, "first"), "sort_key", task(s, "second").sort_key + 1
    ),
    "the list for priority 9 is unsorted or has wrong tasks": lambda s: queue(s).pending.update(
        {9: queue(s).pending.pop(4)}
    ),
    "is_paused differs from its queue": lambda s: s.ready.set_paused("default", is_paused=True),
    "the dead letters do not match the failed tasks in order": lambda s: dead(s).add(
        task(s, "runs")
    ),
    "2 dead letters counted for default, t; expected 1": lambda s: dead(s)._counts.update(
        {("default", "t"): 2}
    ),
    "2 dead letters counted, expected 1": lambda s: dead(s)._counts.update({(None, None): 2}),
    "operation open is stored under the key ('a', 'b')": lambda s: s.of(Operations).open.update(
        {("a", "b"): operation(s, "open")}
    ),
    "operation open has the wrong end time 5": lambda s: setattr(
        operation(s, "open"), "finished_ms", 5
    ),
    "operation open has done 9 of 2": lambda s: setattr(operation(s, "open"), "done", 9),
    "the finished operations are not sorted by end time": swap_finished,
    "an operation is both open and finished": lambda s: s.of(Operations).finished.update(
        {"open": operation(s, "open")}
    ),
    "the key of task second is missing from the index": lambda s: keys(s)._by_slot.__delitem__(
        list(keys(s))[1].slot
    ),
    "the idempotency keys are not sorted by expiry time": lambda s: keys(s).in_order.reverse(),
}


def test_a_sound_state_breaks_nothing(driver, state):
    assert state is driver.machine.state
    assert check(driver.machine) == []


@pytest.mark.parametrize("sentence", FAULTS)
def test_a_planted_fault_is_found(driver, state, sentence):
    FAULTS[sentence](state)

    assert any(sentence in found for found in check(driver.machine)), check(driver.machine)


@pytest.mark.parametrize(
    ("module", "name", "sentence"),
    [
        (paused_queues, "PAUSED_MAX", "1 queues counted as paused, 1 found"),
        (operations, "OPEN_MAX", "1 open and 2 finished operations are kept"),
        (operations, "REMEMBERED_MAX", "1 open and 2 finished operations are kept"),
        (idempotency, "KEYS_MAX", "2 idempotency keys are remembered"),
    ],
)
@pytest.mark.usefixtures("state")
def test_more_than_is_allowed_is_found(driver, monkeypatch, module, name, sentence):
    monkeypatch.setattr(module, name, 0)

    assert any(sentence in found for found in check(driver.machine)), check(driver.machine)
