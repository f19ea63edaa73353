"""Which commands carry the caller's name, and how."""

from __future__ import annotations

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.commands import Signed
from quorate.cluster.state_machine.scheduling.commands import Heartbeat
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.signatures import signed

ANN = Caller("ann", frozenset())
TASK = NewTask.of("a", "t", b"", "json", meta=(("k", "v"),))


def test_a_manual_action_is_signed() -> None:
    assert signed(Cancel("a"), ANN) == Signed(Cancel("a"), "ann")


def test_what_workers_send_all_the_time_is_not_signed() -> None:
    heartbeat = Heartbeat("w", (), "n1")

    assert signed(heartbeat, ANN) is heartbeat


def test_a_task_names_its_submitter() -> None:
    submission = signed(Submit((TASK,)), ANN)

    assert isinstance(submission, Submit)
    (task,) = submission.tasks
    assert task.extras is not None
    assert (task.extras.submitted_by, task.extras.meta) == ("ann", (("k", "v"),))
