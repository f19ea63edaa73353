"""When a worker stops a run that the cluster calls overdue."""

import pytest

from quorate.worker.session.actions import TimeOut
from quorate.worker.session.description import Description
from quorate.worker.session.session import TICK_SECONDS, Session

pytestmark = pytest.mark.usefixtures("noticed_stalls")

OVERDUE = {"cancel": [], "lost": [], "drain": False, "overdue": [1]}


class Running:
    """A session whose only task has a timeout of 10 s, and starts at the time 0."""

    def __init__(self):
        self.now = 0.0
        description = Description(name="w", slots=1, queues=("default",), types=("t",), tags=())
        self.session = Session(description, lambda: "w", lambda: self.now)
        self.session.connected()
        (register,) = self.session.take_actions()
        self.session.replied(register, 200, {"heartbeat_seconds": 5})
        self.session.tick()
        lease = {"id": "a", "lease_token": 1, "type": "t", "cancel_requested": False, "timeout": 10}
        self.session.pushed("leased", [lease])
        self.session.take_actions()

    def stopped_at(self, *, told_at, stalls=()):
        stalls = list(stalls)
        while TimeOut(1) not in self.session.take_actions():
            self.now += stalls.pop(0) if stalls else TICK_SECONDS
            if self.now >= told_at:
                self.session.ordered(OVERDUE)
            self.session.tick()
        return self.now


@pytest.mark.parametrize(
    ("told_at", "stalls", "stopped_at"),
    [(30, (), 30), (1, (), 10), (10, (12,), 22), (10, (3,) * 20, 15)],
    ids=["only when told", "delivered late", "frozen", "blocks again and again"],
)
def test_a_run_gets_its_whole_timeout_and_its_longest_stall(told_at, stalls, stopped_at):
    assert Running().stopped_at(told_at=told_at, stalls=stalls) == stopped_at


def test_a_worker_that_gives_up_reports_its_timeouts_before_it_leaves():
    session = Running().session

    session.give_up(timed_out=[1])
    session.disconnected()
    session.take_actions()
    session.connected()
    asked = {ask.name: ask for ask in session.take_actions()}
    session.replied(asked["fail"], 200, {})

    assert ("leave" in asked, asked["fail"].body["error"]) == (False, "timeout")
    assert [ask.name for ask in session.take_actions()] == ["leave"]
