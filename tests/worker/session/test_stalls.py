"""After a stall, a worker starts no task that the cluster may have taken back or cancelled."""

import threading

import pytest

from quorate.client.credentials import Credentials
from quorate.protocol.wire.frames import PushFrame
from quorate.worker.outcomes import Completed
from quorate.worker.session.description import Description
from quorate.worker.session.session import STALL_SECONDS, TICK_SECONDS
from quorate.worker.session.session_driver import SessionDriver
from tests.worker.session import test_held_batches
from tests.worker.session.test_session import OVER, Wire

pytestmark = pytest.mark.usefixtures("noticed_stalls")


@pytest.fixture
def wire():
    """A worker with two slots, whose loop has just ticked."""
    wire = Wire()
    wire.session.connected()
    wire.actions()
    wire.answer("register", 201, {"worker_id": "w1", "heartbeat_seconds": 5})
    wire.actions()
    wire.answer("offer")
    wire.session.tick()
    return wire


def stall(wire):
    wire.now += STALL_SECONDS
    wire.session.tick()
    return wire.said()


def started(wire):
    return [each[1] for each in wire.said() if each[0] == "start"]


def test_a_worker_that_was_only_idle_starts_a_task_at_once(wire):
    for _ in range(100):
        wire.now += TICK_SECONDS
        wire.session.tick()

    wire.lease(1)

    assert wire.said() == [("start", 1)]


def test_leases_that_are_read_before_the_next_tick_go_back(wire):
    wire.now += STALL_SECONDS

    wire.lease(1, 2, 3)

    offer, *others = wire.said()
    assert offer == ("offer", "w1", 2, 0, (1, 2, 3))
    assert sorted(others) == [("release", f"t{token}", token) for token in (1, 2, 3)]


def test_leases_go_back_until_the_node_has_answered(wire):
    stall(wire)
    wire.lease(1)
    assert wire.said() == [("release", "t1", 1)]
    wire.answer("release", 409, {"code": "lease_lost"})

    wire.answer("offer")
    wire.lease(2, 3)

    assert wire.said() == [("offer", "w1", 3, 2, ()), ("start", 2), ("start", 3)]
    assert wire.session.leases.renewed == {2, 3}


def test_a_lease_that_has_found_no_slot_goes_back_too(wire):
    wire.lease(1, 2)
    wire.actions()
    stall(wire)
    wire.lease(3)

    wire.answer("offer")
    wire.session.finished(1, Completed(7))

    assert started(wire) == []


def test_an_answer_from_before_a_second_stall_proves_nothing(wire):
    stall(wire)
    stall(wire)

    wire.answer("offer")
    wire.lease(1)

    assert started(wire) == []


def test_a_task_that_has_caused_the_stall_completes_without_a_successor(wire):
    wire.lease(1)
    wire.actions()
    wire.now += 12

    wire.session.finished(1, Completed(7))

    assert wire.said() == [("offer", "w1", 2, 0, (1,)), ("complete", "t1", 1, 7)]


@pytest.mark.parametrize("lost", [[], [3]])
def test_a_start_that_a_thread_has_left_to_the_loop_is_undone(wire, lost):
    wire.lease(1, 2, 3)
    wire.actions()
    wire.session.finished(1, Completed(7))
    wire.now += 12

    wire.order(lost=lost)

    assert started(wire) == []
    wire.answer("complete")
    wire.answer("release")
    wire.answer("offer")
    wire.lease(4, 5)
    assert (started(wire), wire.session.tokens) == ([4], (2, 4, 5))


def test_leases_of_a_session_that_has_ended_do_not_start_in_the_next(wire):
    stall(wire)
    wire.answer("offer", *OVER)
    wire.lease(1)
    assert started(wire) == []

    wire.answer("register", 201, {"worker_id": "w2", "heartbeat_seconds": 5})
    wire.actions()
    wire.answer("offer")
    wire.lease(2)

    assert started(wire) == [2]


def test_an_answer_on_the_next_connection_counts(wire):
    stall(wire)
    wire.reconnect()
    wire.actions()

    wire.answer("offer")
    wire.lease(1)

    assert started(wire) == [1]


def test_a_batch_goes_back_and_frees_its_slot():
    worker = test_held_batches.Worker()
    worker.session.tick()
    worker.now += STALL_SECONDS

    worker.push(1, 2, batch=1, last=2)
    offer, *others = worker.session.take_actions()
    worker.session.replied(offer, 200, {})
    worker.push(3, batch=3, last=3)
    worker.push(4, batch=4, last=4)

    assert [(each.name, each.token) for each in others] == [("release", 1), ("release", 2)]
    assert worker.started() == [[3]]


class StallingDriver(SessionDriver):
    """A worker without a connection, which stalls while it starts a task."""

    def __init__(self):
        description = Description(name="w", slots=2, queues=(), types=())
        super().__init__(description, ("http://127.0.0.1:1",), Credentials.given())
        self.started = []
        self._session.tick()

    def _start(self, lease):
        self.started.append(lease["lease_token"])
        threading.Event().wait(STALL_SECONDS)

    _stop = _drain = None


@pytest.mark.slow
async def test_a_stall_between_two_starts_prevents_the_second():
    driver = StallingDriver()
    lease = {"id": "t", "type": "t", "cancel_requested": False}
    leases = [lease | {"lease_token": each} for each in (1, 2)]

    driver.on_pushed(PushFrame("leased", leases))

    assert driver.started == [1]
