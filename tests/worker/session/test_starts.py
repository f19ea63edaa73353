"""A lease with `at_most_once` starts only after the cluster has stored its start."""

import pytest

from quorate.worker.outcomes import Completed, Failed, GivenBack, failure
from quorate.worker.session.actions import Ask
from quorate.worker.session.session import STALL_SECONDS
from tests.worker.session import test_held_batches
from tests.worker.session.test_session import OVER, wire  # noqa: F401 - A fixture.

STORED = {"cancel": [], "lost": [], "drain": False}
UNSTARTED = ("release", "t1", 1, False)


@pytest.fixture
def starting(wire):  # noqa: F811
    wire.lease(1, at_most_once=True)
    assert wire.said() == [("heartbeat", "w1", [1])]
    return wire


def stall(worker):
    worker.session.tick()
    worker.now += STALL_SECONDS
    worker.session.tick()


def test_the_task_keeps_its_slot_and_starts_after_the_reply(starting):
    starting.lease(2, 3)
    assert starting.said() == [("start", 2)]

    starting.answer("heartbeat", 200, STORED)

    assert starting.said() == [("start", 1)]


def test_the_start_is_reported_again_on_the_next_connection(starting):
    starting.reconnect()
    assert ("heartbeat", "w1", [1]) in starting.said()

    starting.answer("heartbeat", 200, STORED)

    assert starting.said() == [("start", 1)]


@pytest.mark.parametrize(
    "reply", [(200, STORED | {"lost": [1]}), (200, STORED | {"cancel": ["t1"]}), OVER]
)
def test_a_refused_start_frees_the_slot(starting, reply):
    starting.answer("heartbeat", *reply)
    starting.lease(2, 3)

    assert starting.said() == [UNSTARTED, ("start", 2), ("start", 3)]


@pytest.mark.usefixtures("noticed_stalls")
@pytest.mark.parametrize(
    "interrupt",
    [
        lambda worker: worker.order(lost=[1]),
        lambda worker: worker.order(cancel=["t1"]),
        lambda worker: worker.session.stop(),
        lambda worker: worker.session.give_up(),
        stall,
    ],
)
def test_a_task_that_goes_back_before_the_reply_never_starts(starting, interrupt):
    interrupt(starting)
    assert UNSTARTED in starting.said()

    starting.answer("heartbeat", 200, STORED)

    assert starting.said() == []


@pytest.mark.parametrize(
    ("outcome", "report"),
    [
        (Failed("SIGTERM", interrupted=True), ("release", "t1", 1)),
        (failure(GivenBack("its program was stopped")), ("release", "t1", 1)),
        (failure(GivenBack("no process was ready", has_started=False)), UNSTARTED),
    ],
)
def test_a_release_says_whether_the_handler_has_started(starting, outcome, report):
    starting.answer("heartbeat", 200, STORED)
    starting.session.drain()
    starting.actions()

    starting.session.finished(1, outcome)

    assert starting.said() == [report]


def test_the_result_of_a_lost_lease_is_still_reported(starting):
    starting.answer("heartbeat", 200, STORED)
    starting.order(lost=[1])
    starting.actions()

    starting.session.finished(1, Completed("late", 4))

    assert sorted(starting.said()) == [("complete", "t1", 1, "late"), ("offer", "w1", 3, 2, (1,))]


def test_a_batch_has_one_report_for_all_its_items():
    worker = test_held_batches.Worker()
    worker.push(1, batch=1)
    worker.push(2, batch=1, last=2, at_most_once=True)
    (ask,) = worker.session.take_actions()
    assert isinstance(ask, Ask)
    assert ask.body == {"id": "w", "starting": [1, 2]}

    worker.session.replied(ask, 200, STORED)

    assert worker.started() == [[1, 2]]
