"""The checks for queues, keys and workers detect each violation in synthetic log entries."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.base.values.events import Event
from quorate.base.values.new_task import Idempotency, NewTask, Policy
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.invariants.entries import LoadedInvariants
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import TaskRun
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Heartbeat,
    Offer,
    PauseQueue,
    Register,
    ResumeNode,
    ResumeQueue,
    SuspendNode,
)
from quorate.cluster.state_machine.tasks.commands import (
    Complete,
    DeleteTask,
    Fail,
    RemoveDead,
    Retry,
    Submit,
    Submitted,
    SubmittedTask,
)
from tests.workloads.idempotency.invariants import DuplicatePromises
from tests.workloads.queues.invariants import QueuePromises

WORKER = "worker"


class Log:
    """Applies entries one by one, and returns the violated rules."""

    def __init__(self) -> None:
        self.machine = StateMachine()
        self.promises = LoadedInvariants(self.machine)
        self.index = 0
        self.entry(RaiseVersion(NEWEST_VERSION))

    def invariant(self, kind: type[Any]) -> Any:
        """The invariant of this *kind*, for a test that changes what it remembers."""
        loaded = (*self.promises._first, *self.promises._last)
        return next(each for each in loaded if isinstance(each, kind))

    def entry(self, *commands: Any, told: dict[str, Any] | None = None, **event: Any) -> list[str]:
        """Apply *commands*, but replace the first reply by *told* and add *event*."""
        self.index += 1
        now_ms = self.index * 10
        self.promises.before()
        done = self.machine.apply_entry(
            commands,
            index=self.index,
            term=1,
            cluster_time_ms=now_ms,
            wall_time_ms=1_000_000 + now_ms,
        )
        answered = list(zip(commands, done.replies, strict=True))
        if told is not None:
            answered[0] = commands[0], done.replies[0]._replace(**told)
        events = [*done.events, *([Event(self.index, 99, 1, now_ms, **event)] if event else [])]
        return [rule for rule, _ in self.promises.after(self.index, answered, events)]


@pytest.fixture
def log() -> Log:
    return Log()


def submit(id_: str, key: Idempotency | None = None) -> Submit:
    policy = Policy(max_attempts=1)
    return Submit((NewTask.of(id_, "echo", b"", "text/plain", policy=policy, idempotency=key),))


def a_worker() -> tuple[Register, Offer]:
    joins = Register(WORKER, "", ("default",), (), (), 2, "node2")
    return joins, Offer(WORKER, 1, 2, is_standing=True)


def leased(id_: str) -> dict[str, Any]:
    return {
        "kind": "leased", "task_id": id_, "queue": "default", "worker_id": WORKER,
        "status": TaskStatus.PROCESSING,
    }  # fmt: skip


def test_what_the_machine_does_breaks_nothing(log: Log) -> None:
    key = Idempotency("key", b"body")
    for commands in (
        [submit("a", key)],
        [submit("b", key)],
        [submit("c", key._replace(body=b"another"))],
        [*a_worker()],
        [Fail("a", 1, "no", retry=False)],
        [PauseQueue("default"), submit("d"), submit("e")],
        [SuspendNode("node2"), ResumeQueue("default")],
        [PurgeQueue("purge", "default")],
        [Retry.resuming("a"), ResumeNode("node2")],
        [Fail("a", 2, "no", retry=False)],
        [RemoveDead("a")],
        [Drain(WORKER), submit("f")],
    ):
        assert log.entry(*commands) == []


def test_actions_on_what_matches_a_filter_break_nothing(log: Log) -> None:
    for commands in (
        [*a_worker(), submit("a"), submit("b"), submit("c")],
        [Fail("a", 1, "no", retry=False)],
        [Retry.resuming("a")],
        [ActOnTasks("cancel", OperationKind.CANCEL, TaskFilter(queue="default"))],
        [ActOnTasks("delete", OperationKind.DELETE, TaskFilter(status=TaskStatus.CANCELLED))],
    ):
        assert log.entry(*commands) == []
    assert [task.id for task in log.machine.answer(ListTasks()).tasks] == ["c", "b"]


@pytest.mark.parametrize("action", [OperationKind.DELETE, OperationKind.CANCEL])
def test_an_action_that_leaves_something_is_seen(log: Log, action: OperationKind) -> None:
    log.entry(*a_worker(), submit("a"), submit("b"))
    log.entry(Complete("a", 1, b""))
    # Pretend that the bulk action missed this task.
    log.invariant(QueuePromises)._tasks["b"].status = TaskStatus.PENDING

    assert log.entry(ActOnTasks("o", action, TaskFilter(status=TaskStatus.PENDING))) == [
        "a bulk operation covers every task it selects"
    ]


def test_a_lease_from_a_paused_queue_is_seen(log: Log) -> None:
    log.entry(PauseQueue("default"), submit("a"))

    assert log.entry(submit("b"), **leased("a")) == ["tasks of a paused queue wait"]
    assert log.entry(ResumeQueue("default"), **leased("b")) == []


def test_a_lease_to_a_draining_worker_is_seen(log: Log) -> None:
    log.entry(*a_worker())
    log.entry(Drain(WORKER), submit("a"))

    assert log.entry(submit("b"), **leased("a")) == ["a draining worker gets no new tasks"]


def test_a_lease_to_a_silent_nodes_worker_is_seen(log: Log) -> None:
    log.entry(*a_worker())
    log.entry(SuspendNode("node2"), submit("a"))

    assert log.entry(submit("b"), **leased("a")) == ["workers of a silent node get no new tasks"]


def test_a_worker_that_has_left_a_silent_node_may_get_tasks(log: Log) -> None:
    log.entry(*a_worker())
    log.entry(SuspendNode("node2"), submit("a"))

    assert log.entry(Heartbeat(WORKER, (), "node1")) == []


@pytest.mark.parametrize(
    "told", [SubmittedTask("b", TaskStatus.PENDING, is_duplicate=False)], ids=["another_task"]
)
def test_a_second_task_of_one_key_is_seen(log: Log, told: SubmittedTask) -> None:
    key = Idempotency("key", b"body")
    log.entry(submit("a", key))

    assert log.entry(submit("b", key), told={"tasks": (told,)}) == ["one key, one task"]


def test_a_key_that_stood_for_another_body_is_seen(log: Log) -> None:
    log.entry(submit("a", Idempotency("key", b"body")))
    found = log.invariant(DuplicatePromises)._submitted(
        submit("b", Idempotency("key", b"another")),
        Submitted((SubmittedTask("a", TaskStatus.PENDING, is_duplicate=True),)),
    )

    assert [rule for rule, _ in found] == ["one key, one task"]


def test_a_conflict_without_a_cause_is_seen(log: Log) -> None:
    key = Idempotency("key", b"body")
    log.entry(submit("a", key))
    refused = log.machine.apply_entry(
        [submit("b", key._replace(body=b"another"))],
        index=3, term=1, cluster_time_ms=30, wall_time_ms=1_000_030,
    ).replies[0]  # fmt: skip

    found = log.invariant(DuplicatePromises)._submitted(
        submit("c", Idempotency("other", b"body")), refused
    )

    assert [rule for rule, _ in found] == ["one key, one task"]


def test_a_removal_that_nobody_asked_for_is_seen(log: Log) -> None:
    log.entry(submit("a"))

    assert log.entry(submit("b"), kind="removed", task_id="a", queue="default") == [
        "only selected or expired tasks are removed"
    ]


def test_a_deletion_by_id_may_take_any_task_that_does_not_run(log: Log) -> None:
    log.entry(submit("a"), submit("b"))
    log.invariant(QueuePromises)._tasks["b"].status = TaskStatus.PROCESSING

    assert log.entry(DeleteTask("a")) == []
    assert log.entry(DeleteTask("b")) == ["only selected or expired tasks are removed"]


def test_a_purge_that_takes_what_runs_is_seen(log: Log) -> None:
    log.entry(*a_worker(), submit("a"))

    assert log.entry(
        PurgeQueue("purge", "default"), kind="removed", task_id="a", queue="default"
    ) == ["only selected or expired tasks are removed"]


def test_an_operation_that_leaves_something_is_seen(log: Log) -> None:
    log.entry(*a_worker(), submit("a"), submit("b"))
    log.entry(Complete("a", 1, b""))
    # As if the task was still waiting and the purge had missed it.
    log.invariant(QueuePromises)._tasks["b"].status = TaskStatus.PENDING

    assert log.entry(PurgeQueue("purge", "default")) == [
        "a bulk operation covers every task it selects"
    ]


@pytest.mark.parametrize(
    ("starts", "is_fair"),
    [
        (("a1", "a2"), False),
        (("a1", "b1", "a2"), True),
        (("a1", "b-suspect", "a2"), True),
        (("b1", "b-suspect"), True),
    ],
)
def test_a_suspect_may_start_out_of_order_but_uses_its_tenants_turn(
    log: Log, starts: tuple[str, ...], *, is_fair: bool
) -> None:
    ids = ("a1", "a2", "b1", "b2", "b-suspect")
    log.entry(Submit(tuple(NewTask.of(id_, "echo", b"", "json", tenant=id_[0]) for id_ in ids)))
    suspect = log.machine.state.task("b-suspect")
    suspect.run = TaskRun(is_suspect=True)

    broken = [
        rule
        for id_ in starts
        for rule in log.entry(kind="leased", task_id=id_, status="processing", worker_id=WORKER)
    ]

    assert ("tenants take turns" not in broken) is is_fair
