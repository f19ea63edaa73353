"""The checker `order and priority` knows where tasks wait after their worker was lost.

Each story is a list of events. Its last event leases a task while another one waits.
"""

from __future__ import annotations

import pytest

from quorate.base.values.events import Event
from quorate.chaos.checkers import Evidence
from quorate.chaos.checkers.leases import WORKER_LOST, order
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.history import Row, Type

EVENTS = {
    "dies": {"kind": "worker_lost"},
    "submitted": {"kind": "submitted", "status": "pending"},
    "leased": {"kind": "leased", "status": "processing"},
    "released": {"kind": "released", "status": "pending"},
    "lost": {"kind": "released", "status": "pending", "detail": WORKER_LOST},
    "undelivered": {"kind": "released", "status": "pending", "detail": "not delivered"},
    "timeout": {"kind": "retrying", "status": "retrying", "detail": "timeout"},
    "raised": {"kind": "retrying", "status": "retrying", "detail": "no"},
    "failed": {"kind": "failed", "status": "failed", "worker_id": "alive"},
    "killed": {"kind": "failed", "status": "failed", "worker_id": "dead"},
    "cancelled": {"kind": "cancelled", "status": "cancelled"},
    "retried": {"kind": "ready", "status": "pending"},
}
RUNS = "a submitted, a leased"
RUNS_AGAIN = f"{RUNS}, a lost, a leased"
RUNS_ALONE = f"{RUNS_AGAIN}, a lost, a leased"
RETURNS = "a lost, a leased, a lost, a leased, a released"

IN_ORDER = {
    "a suspect waits for an idle worker": f"{RUNS_AGAIN}, a lost, b submitted, b leased",
    "a witness waits for a worker without a trial": (
        f"{RUNS_ALONE}, b submitted, b leased, - dies, b lost, c submitted, c leased"
    ),
    "a blamed task has moved to the back": f"{RUNS}, b submitted, {RETURNS}, b leased",
    "a task that is not blamed keeps its position": f"{RUNS}, b submitted, {RETURNS}, a leased",
    "a suspect was not delivered": f"{RUNS_ALONE}, a undelivered, b submitted, b leased",
    "a suspect timed out": f"{RUNS_ALONE}, a timeout, a retried, b submitted, b leased",
    "a retried deadly task runs alone": f"{RUNS}, a killed, a retried, b submitted, b leased",
}
OUT_OF_ORDER = {
    "a task that lost one worker is overtaken": f"{RUNS}, a lost, b submitted, b leased",
    "losses with a report between them make no suspect": (
        f"{RUNS_AGAIN}, a released, a leased, a lost, b submitted, b leased"
    ),
    "a released task is overtaken": f"{RUNS}, b submitted, a released, b leased",
    "a task that came after the loss overtakes": (
        f"{RUNS_AGAIN}, a lost, b submitted, a leased, a released, b leased"
    ),
    "a former suspect overtakes an older task": (
        f"b submitted, b leased, {RUNS}, {RETURNS}, b released, a leased"
    ),
    "an undelivered task is overtaken": f"{RUNS}, a undelivered, b submitted, b leased",
    "a task that timed out is overtaken": f"{RUNS}, a timeout, a retried, b submitted, b leased",
    "a task that raised is no suspect any more": (
        f"{RUNS_ALONE}, a raised, a retried, b submitted, b leased"
    ),
    "a retried task is overtaken": f"{RUNS}, a failed, a retried, b submitted, b leased",
    "a cancelled task is no suspect any more": (
        f"{RUNS}, a killed, a retried, a cancelled, a retried, b submitted, b leased"
    ),
}


def status_of(story: str) -> Status:
    rows = [Row("client", "submit", {"id": id_}, "r", 1.0, 1.0, Type.OK, {}) for id_ in "abc"]
    events = [Event(0, 0, 1, 0, "worker_lost", worker_id="dead")]
    for at, step in enumerate(story.split(", "), start=1):
        task_id, what = step.split()
        events.append(Event(at, 0, 1, at, task_id=task_id, **EVENTS[what]))
    return order(Evidence(rows=rows, events=events)).status


@pytest.mark.parametrize("name", IN_ORDER)
def test_a_lease_that_the_rules_allow_is_accepted(name: str) -> None:
    assert status_of(IN_ORDER[name]) is Status.HELD


@pytest.mark.parametrize("name", OUT_OF_ORDER)
def test_a_lease_out_of_order_is_found(name: str) -> None:
    assert status_of(OUT_OF_ORDER[name]) is Status.BROKEN
