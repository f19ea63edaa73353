"""Which commands carry the caller's name, and how."""

from __future__ import annotations

from quorate.cluster.state_machine.commands import Signed
from quorate.cluster.state_machine.new_task import NewTask
from quorate.cluster.state_machine.scheduling.commands import Heartbeat
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.signatures import signed

ANN = Caller("ann", frozenset())
TASK = NewTask.of("a", "t", b"", "json", meta=(("k", "v"),))


def test_a_manual_action_is_signed() -> None:
    assert signed(Cancel("a"), ANN, rules=3) == Signed(Cancel("a"), "ann")


def test_nodes_of_earlier_versions_get_no_signed_command() -> None:
    assert signed(Cancel("a"), ANN, rules=2) == Cancel("a")


def test_what_workers_send_all_the_time_is_not_signed() -> None:
    heartbeat = Heartbeat("w", (), "n1")

    assert signed(heartbeat, ANN, rules=3) is heartbeat


def test_a_task_names_its_submitter_under_all_rules() -> None:
    submission = signed(Submit((TASK,)), ANN, rules=1)

    assert isinstance(submission, Submit)
    (task,) = submission.tasks
    assert task.extras is not None
    assert (task.extras.submitted_by, task.extras.meta) == ("ann", (("k", "v"),))
