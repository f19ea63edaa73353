"""Random commands in random order: all invariants hold, and the model gives the same results.

Submitters, workers, owners and operators send valid and invalid commands to a state machine and to
`reference.Reference`. All replies, events, leases and query results must be equal.
"""

from __future__ import annotations

import os
from dataclasses import replace
from functools import partial

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from quorate.base.values.new_task import NO_EXTRAS, Backoff, NewTask, Policy, TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import (
    RaiseVersion,
    Refusal,
    Refused,
    SetCalendar,
    Tick,
    Ticked,
)
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import CancelOperation
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.output.commands import Appended, Emit, KeepLogs
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, ListDead, ListTasks
from quorate.cluster.state_machine.records.sizes import UNBOUNDED_BYTES
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Drain,
    Heartbeat,
    Offer,
    Register,
    SetTypeOptions,
)
from quorate.cluster.state_machine.scheduling.queries import ListQueues, ListWorkers, WorkerLeases
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    CompleteBatch,
    Fail,
    Release,
    RemoveDead,
    Report,
    Retry,
    SetKeyRetention,
    Submit,
)
from quorate.cluster.state_machine.tasks.queries import GetCounts, GetTimeline
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.questions import (
    ACTIONS,
    ANYTHING,
    CLOSINGS,
    DAY_MS,
    DEAD_RETRIES,
    HOUR_MS,
    MARKS,
    NODES,
    OPERATION_IDS,
    OPTIONS_SET,
    REGISTRATIONS,
    RESULTS,
    SOME,
    SUBMISSIONS,
    SUSPENSIONS,
    TASKS,
)
from tests.cluster.state_machine.reference import Reference

pytestmark = pytest.mark.slow

EXAMPLES = int(os.environ.get("QUORATE_TEST_EXAMPLES", "30"))
STEPS = 40

LEASE_MS = 3_000
HEARTBEAT_MS = 300


def complete_of(task_id, token):
    return Complete(task_id, token, b"late")


def fail_of(task_id, token):
    return Fail(task_id, token, "late")


class Clients(RuleBasedStateMachine):
    """All clients of the state machine. Each command is one entry."""

    def __init__(self):
        super().__init__()
        self.machine = StateMachine(lease_ms=LEASE_MS, heartbeat_ms=HEARTBEAT_MS)
        self.reference = Reference(lease_ms=LEASE_MS, heartbeat_ms=HEARTBEAT_MS)
        self.index = 0
        self.cluster_ms = 0
        self.wall_ms = 0

    def do(self, *commands):
        """Apply an entry to the state machine and to the model."""
        self.index += 1
        applied = self.machine.apply_entry(commands, **self.moment())
        predicted = self.reference.entry(
            commands,
            self.cluster_ms,
            self.wall_ms,
            refused=[essence_of(reply) is Refusal.CLUSTER_FULL for reply in applied.replies],
            evicted=[each.task_id for each in applied.events if each.error == "evicted"],
        )
        for command, reply, expected in zip(commands, applied.replies, predicted, strict=True):
            assert essence_of(reply) == expected, command
        told = [f"{each.kind} {subject_of(each)}" for each in applied.events]
        assert sorted(told) == sorted(self.reference.events)
        leased = [each for each in applied.events if each.kind == "leased"]
        grants = [(each.task_id, each.worker_id, each.lease_token) for each in leased]
        assert grants == self.reference.grants
        return applied

    def moment(self):
        return {
            "index": self.index,
            "term": 1,
            "cluster_time_ms": self.cluster_ms,
            "wall_time_ms": self.wall_ms,
        }

    # Most commands refer to something that exists.

    @initialize(
        commands=st.lists(REGISTRATIONS, min_size=1, max_size=4),
        version=st.sampled_from((*[NEWEST_VERSION] * 6, 1, 2, 3, 3, 4, 5, 9)),
    )
    def begin(self, commands, version):
        self.do(BeginTerm("n1"), RaiseVersion(version), *commands)
        self.do(*(Offer(command.worker_id, 1, 2, is_standing=True) for command in commands))

    @rule(command=SUBMISSIONS)
    def submit(self, command):
        self.do(command)

    @rule(command=SUBMISSIONS)
    def submit_what_is_new(self, command):
        self.do(Submit(tuple(new._replace(id=f"{self.index}-{new.id}") for new in command.tasks)))

    @precondition(lambda self: self.reference.version >= 4)
    @rule(command=SUBMISSIONS)
    def submit_with_a_limited_token(self, command):
        new = command.tasks[0]
        self.do(Submit((new,), visible=(new.spec.queue,)))

    @rule(retention_ms=st.sampled_from((300, 10_000, 48 * 3_600_000)))
    def set_key_retention(self, retention_ms):
        self.do(SetKeyRetention(retention_ms))

    @precondition(lambda self: self.reference.tasks)
    @rule(some=SOME)
    def submit_again(self, some):
        self.do(Submit((pick(self.reference.tasks, some).new,)))

    @precondition(lambda self: self.reference.version >= 9)
    @rule(first=TASKS, other=TASKS, marks=st.tuples(MARKS, MARKS))
    def submit_again_after_a_deployment(self, first, other, marks):
        policy = first.spec.policy._replace(timeout_ms=other.spec.policy.timeout_ms)
        spec = first.spec._replace(priority=other.spec.priority, policy=policy)
        key = first.idempotency and first.idempotency._replace(body=b"2")
        second = first._replace(spec=spec, extras=other.extras, idempotency=key)
        for new, mark in zip((first, second), marks, strict=True):
            self.do(Submit((new._replace(spec=new.spec._replace(implicit=mark)),)))

    @precondition(lambda self: self.reference.workers and self.reference.version >= 3)
    @rule(some=SOME, ahead=st.integers(1, 3), count=st.integers(1, 2))
    def work_ahead(self, some, ahead, count):
        worker = pick(self.reference.workers, some)
        type_ = next(iter(worker.types), "t")
        self.do(Offer(worker.id, worker.epoch + 1, 2, is_standing=True, ahead=((type_, ahead),)))
        policy = Policy(backoff=Backoff(jitter_thousandths=0))  # The reference has no jitter.
        ids = [f"{self.index}-ahead-{number}" for number in range(5)]
        self.do(
            Submit(
                tuple(
                    NewTask.of(each, type_, b"", "json", queue=worker.queues[0], policy=policy)
                    for each in ids
                )
            )
        )
        results = [(task.new.id, token, b"r") for token, task in worker.held.items()][:count]
        self.do(CompleteBatch((*results, *results[:1], (ids[-1], 1, b""), ("none", 2, b""))))

    @precondition(lambda self: self.running())
    @rule(
        some=SOME,
        command=REGISTRATIONS,
        times=st.integers(1, 6),
        seconds=st.sampled_from([0, 0, 31, 61]),
        stops=st.sets(st.integers(0, 5), max_size=3),
    )
    def crash_again_and_again(self, some, command, times, seconds, stops):
        """Replace the worker of one task, each time after the task has run for *seconds*."""
        task = self.reference.tasks[pick(self.running(), some)[0]]
        for turn in range(times):
            self.keep_alive(seconds * 1_000)
            if turn in stops:
                self.do(Drain(task.worker_id or "", is_stopping=True))
            self.keep_alive(LEASE_MS, but=task.worker_id)
            self.join(command, 3, is_standing=True)

    def keep_alive(self, ms, but=None):
        self.pass_time(ms)
        workers = [each for each in self.reference.workers.values() if each.id != but]
        self.do(*(Heartbeat(each.id, tuple(each.held), each.node) for each in workers))

    @precondition(lambda self: self.reference.version == 3 and self.reference.suspects())
    @rule()
    def upgrade_with_suspects(self):
        self.do(RaiseVersion(4))

    @rule(command=OPTIONS_SET)
    def set_type_options(self, command):
        self.do(command)

    @rule(command=REGISTRATIONS, slots=st.integers(1, 4), is_standing=st.booleans())
    def join(self, command, slots, is_standing):
        command = replace(command, worker_id=f"{self.index}-{command.worker_id}")
        self.do(command, Offer(command.worker_id, 1, slots, is_standing))

    @precondition(lambda self: self.reference.workers)
    @rule(some=SOME, slots=st.integers(1, 4), is_standing=st.booleans())
    def offer(self, some, slots, is_standing):
        worker = pick(self.reference.workers, some)
        self.do(Offer(worker.id, worker.epoch + 1, slots, is_standing))

    @precondition(lambda self: self.reference.workers)
    @rule(
        some=SOME,
        node=NODES,
        forgotten=st.integers(0, 2),
        blocked=st.sampled_from([0, 0, 0, 1, 2, 9]),
    )
    def heartbeat(self, some, node, forgotten, blocked):
        worker = pick(self.reference.workers, some)
        blocked = blocked if self.reference.version >= 3 else 0
        held = tuple(worker.held)[forgotten:]
        self.do(Heartbeat(worker.id, held, node, blocked_slots=blocked))

    @precondition(lambda self: self.reference.workers)
    @rule(some=SOME, node=NODES)
    def show_a_sign_of_life(self, some, node):
        worker = pick(self.reference.workers, some)
        self.do(Heartbeat(worker.id, (), node, names_leases=False))

    @precondition(lambda self: self.reference.workers and self.reference.version >= 12)
    @rule(some=SOME, count=st.integers(0, 2), is_taken_back=st.booleans())
    def report_starts(self, some, count, is_taken_back):
        worker = pick(self.reference.workers, some)
        held = list(worker.held.items())[:count]
        self.do(
            Register(worker.id, "", (), (), (), 1, worker.node, reports_starts=True),
            Heartbeat(worker.id, (1, *dict(held)), worker.node, names_leases=False),
            *(Release(task.new.id, token, started=False) for token, task in held if is_taken_back),
        )

    @rule(ms=st.sampled_from([100, 300, 900]))
    def let_time_pass_while_all_heartbeat(self, ms):
        self.pass_time(ms)
        workers = self.reference.workers.values()
        self.do(*(Heartbeat(each.id, tuple(each.held), each.node) for each in workers))

    @precondition(lambda self: self.running())
    @rule(some=SOME, result=RESULTS)
    def complete(self, some, result):
        self.do(Complete(*pick(self.running(), some), result, "json"))

    @precondition(lambda self: self.running())
    @rule(
        some=SOME,
        may_retry=st.sampled_from([True, True, False]),
        started=st.sampled_from([True, True, False]),
        exception=st.sampled_from([None, b"", b"x" * 1_000]),
    )
    def fail(self, some, may_retry, started, exception):
        task_id, token = pick(self.running(), some)
        failed = Fail(task_id, token, "broken", may_retry, started=started, exception=exception)
        self.do(failed)

    @precondition(lambda self: self.running())
    @rule(
        some=SOME,
        retry_after_ms=st.sampled_from([None, 0, 700]),
        counts=st.booleans(),
        pause=st.sampled_from([None, None, None, "api"]),
    )
    def choose_retry(self, some, **chosen):
        self.do(Fail(*pick(self.running(), some), "later", **chosen))

    @precondition(lambda self: self.running())
    @rule(some=SOME, make=st.sampled_from([Release, partial(Report, progress=b"half")]))
    def say_meanwhile(self, some, make):
        task_id, token = pick(self.running(), some)
        self.do(make(task_id=task_id, lease_token=token))

    @precondition(lambda self: self.leased())
    @rule(
        some=SOME,
        ago=st.sampled_from([0, 0, 0, 1]),
        offset=st.integers(0, 3),
        make=st.sampled_from([Emit, KeepLogs]),
    )
    def send_values(self, some, ago, offset, make):
        task_id, token = pick(self.leased(), some)
        self.do(make(task_id, token - ago, offset, (b"a", b"bc")))

    @precondition(lambda self: self.leased())
    @rule(some=SOME, ago=st.integers(0, 2), make=st.sampled_from([complete_of, fail_of, Release]))
    def repeat_or_come_late(self, some, ago, make):
        task_id, token = pick(self.leased(), some)
        self.do(make(task_id, token - ago))

    @precondition(lambda self: self.reference.tasks)
    @rule(some=SOME, make=st.sampled_from([Cancel, Cancel, Retry, Retry, RemoveDead]))
    def steer(self, some, make):
        self.do(make(pick(self.reference.tasks, some).new.id))

    @precondition(lambda self: self.reference.dead())
    @rule(command=DEAD_RETRIES)
    def retry_the_dead(self, command):
        self.do(replace(command, operation_id=f"retry-{self.index}"))

    @precondition(lambda self: self.reference.tasks)
    @rule(command=ACTIONS)
    def act_on_many(self, command):
        self.do(replace(command, operation_id=f"act-{self.index}"))

    @rule(command=SUSPENSIONS | CLOSINGS)
    def hold_up_or_let_go_on(self, command):
        self.do(command)

    @precondition(lambda self: self.reference.version >= 5)
    @rule(command=st.none() | ACTIONS, is_cancelled=st.booleans())
    def begin_or_end_maintenance(self, command, is_cancelled):
        """The mode may catch an operation that has just started."""
        if not self.reference.is_held:
            started = [replace(command, operation_id=f"held-{self.index}")] if command else []
            self.do(*started, BeginMaintenance())
            return
        if is_cancelled:
            self.do(*map(CancelOperation, self.reference.operations))
        self.do(EndMaintenance())

    @precondition(lambda self: self.reference.version >= 5)
    @rule(type_=st.sampled_from(["x", "y"]), make=st.sampled_from([RefuseType, AcceptType]))
    def refuse_or_accept_a_type(self, type_, make):
        self.do(make(type_))

    @rule(command=ANYTHING)
    def ask_blindly(self, command):
        self.do(command)

    @rule(ms=st.sampled_from([1, 100, 300, 999, 3_000]))
    def let_time_pass(self, ms):
        self.pass_time(ms)
        self.do(Tick())

    @rule(ms=st.sampled_from([300_000, 300_001, HOUR_MS, DAY_MS]), is_outage=st.booleans())
    def let_much_time_pass(self, ms, is_outage):
        self.pass_time(ms)
        self.do(BeginTerm("n2") if is_outage else Tick())

    @rule(ms=st.sampled_from([-500, 100, 500, 2_000]))
    def correct_the_wall_clock(self, ms):
        self.wall_ms += ms
        self.do(Tick())

    @precondition(lambda self: self.reference.version >= 3)
    @rule(offset_ms=st.sampled_from([0, -100, -1_400, -DAY_MS]))
    def correct_the_calendar(self, offset_ms):
        self.do(SetCalendar(offset_ms))

    @precondition(lambda self: self.reference.version >= 4)
    @rule(offset_ms=st.sampled_from([1_400, DAY_MS]))
    def set_the_calendar_ahead(self, offset_ms):
        self.do(SetCalendar(offset_ms))

    @rule(commands=st.lists(ANYTHING, min_size=2, max_size=5), ms=st.sampled_from([0, 100, 1_000]))
    def happen_together(self, commands, ms):
        self.pass_time(ms)
        self.do(*commands)

    def pass_time(self, ms):
        self.cluster_ms += ms
        self.wall_ms += ms

    def running(self):
        """Each running task, with its token."""
        return {task_id: lease for task_id, lease in self.leased().items() if self.runs(task_id)}

    def runs(self, task_id):
        return self.reference.tasks[task_id].status == "processing"

    def leased(self):
        """Each task that was ever leased, with its newest token. It may have any status."""
        return {
            task.new.id: (task.new.id, task.token)
            for task in self.reference.tasks.values()
            if task.token is not None
        }

    @invariant()
    def all_is_as_it_should_be(self):
        assert check(self.machine) == []
        self.nothing_due_is_left_undone()
        self.tasks_are_what_they_should_be()
        self.workers_are_what_they_should_be()
        self.counts_are_what_they_should_be()
        self.queues_are_what_they_should_be()
        self.dead_letters_are_what_they_should_be()
        self.operations_are_what_they_should_be()

    def nothing_due_is_left_undone(self):
        """All due actions were taken. With a memory limit, evictions may need one more entry."""
        if self.machine.state.memory_bytes_max < UNBOUNDED_BYTES:
            self.do(Tick())
        now, due = self.machine.state.now, self.machine.next_deadline()
        assert due.cluster_ms is None or due.cluster_ms > now.cluster_ms
        assert due.wall_ms is None or due.wall_ms > now.wall_ms

    def tasks_are_what_they_should_be(self):
        tasks = self.reference.newest_first()
        page = self.machine.answer(ListTasks(limit=1_000))
        offset_ms = self.reference.offset_ms
        expected = [expected_task(task, offset_ms) for task in tasks]
        assert [task_of(view) for view in page.tasks] == expected
        for view, task in zip(page.tasks, tasks, strict=True):
            assert self.machine.answer(GetTask(view.id)) == view
            kinds = [entry.kind for entry in self.machine.answer(GetTimeline(view.id)).entries]
            assert kinds == [task.story[0], *task.story[1:][-63:]]

    def workers_are_what_they_should_be(self):
        workers = self.reference.workers.values()
        views = self.machine.answer(ListWorkers(limit=1_000)).workers
        assert [worker_of(view) for view in views] == [expected_worker(each) for each in workers]
        for worker in workers:
            leases = self.machine.answer(WorkerLeases(worker.id))
            assert leases == tuple(self.reference.leases_of(worker))

    def counts_are_what_they_should_be(self):
        reference = self.reference
        counts = self.machine.answer(GetCounts())
        assert dict(counts.by_status) == counted(reference.tasks.values())
        assert counts.completed_ever == reference.completed_ever
        assert counts.workers_active == len(
            [worker for worker in reference.workers.values() if worker.status == "active"]
        )

    def queues_are_what_they_should_be(self):
        queues = {}
        for task in self.reference.tasks.values():
            queues.setdefault(task.spec.queue, []).append(task)
        for name in self.reference.paused:
            queues.setdefault(name, [])
        # A run that has timed out keeps its queue. The reference does not follow such runs.
        for overrun in self.machine.state.flow.overruns.by_deadline:
            queues.setdefault(overrun.spec.queue, [])
        assert [
            (view.name, view.is_paused, dict(view.by_status))
            for view in self.machine.answer(ListQueues()).queues
        ] == [
            (name, name in self.reference.paused, counted(queues[name])) for name in sorted(queues)
        ]

    def dead_letters_are_what_they_should_be(self):
        for queue, type_ in ((None, None), ("other", None), (None, "x"), ("default", "y")):
            page = self.machine.answer(ListDead(queue, type_, limit=1_000))
            expected = [task.new.id for task in self.reference.dead(queue, type_)]
            assert [view.id for view in page.tasks] == expected
            assert page.total == len(expected)

    def operations_are_what_they_should_be(self):
        for operation_id in (*OPERATION_IDS, *self.reference.operations):
            view = self.machine.answer(GetOperation(operation_id))
            expected = self.reference.operations.get(operation_id)
            assert (view is None) == (expected is None)
            if view is not None:
                assert view.is_finished != expected.is_held
                assert (view.is_held, view.is_cancelled) == (
                    expected.is_held,
                    expected.is_cancelled,
                )
                assert (view.kind, view.queue, view.type) == expected.meaning[:3]
                assert (view.done, view.total) == (expected.done, expected.total)


def essence_of(reply):
    """Reduce a reply to what the model predicts, without messages or implementation details."""
    if isinstance(reply, Refused):
        assert reply.detail
        return reply.refusal
    if isinstance(reply, Appended):
        return reply.added
    return Ticked if isinstance(reply, Ticked) else reply


def subject_of(event):
    return event.task_id or event.worker_id or event.queue or event.node


def pick(several, some):
    """One of the values, selected by the number *some*."""
    return list(several.values())[some % len(several)]


def counted(tasks):
    statuses = [task.status for task in tasks]
    return {status: statuses.count(status) for status in TaskStatus}


def task_of(view):
    return {
        "id": view.id,
        "status": view.status,
        "run_at_ms": view.run_at_ms,
        "created_at_ms": view.created_at_ms,
        "started_at_ms": view.started_at_ms,
        "finished_at_ms": view.finished_at_ms,
        "retry_at_ms": view.retry_at_ms,
        "counts": (view.attempts, view.deliveries),
        "worker_id": view.worker_id,
        "token": view.lease_token,
        "progress": (view.progress, view.progress_content_type),
        "result": (view.result, view.result_content_type),
        "error": view.error,
        "cancel_requested": view.cancel_requested,
        "body": (view.payload, view.priority, view.spec.policy, view.spec.requires, view.meta),
    }


def date_of(wall_ms, offset_ms):
    """The calendar time shown for a wall time."""
    return None if wall_ms is None else wall_ms + offset_ms


def expected_task(task, offset_ms):
    spec = task.spec
    is_delayed = task.run_at_ms is not None and task.new.run_at_ms is None
    return {
        "id": task.new.id,
        "status": task.status,
        "run_at_ms": date_of(task.run_at_ms, offset_ms if is_delayed else 0),
        "created_at_ms": date_of(task.created_ms, offset_ms),
        "started_at_ms": date_of(task.started_ms, offset_ms),
        "finished_at_ms": date_of(task.finished_ms, offset_ms),
        "retry_at_ms": date_of(task.retry_ms, offset_ms),
        "counts": (task.attempts, task.deliveries),
        "worker_id": task.worker_id,
        "token": task.token,
        "progress": task.progress,
        "result": task.result,
        "error": task.error,
        "cancel_requested": task.is_to_cancel,
        "body": (
            task.new.payload,
            spec.priority,
            spec.policy,
            spec.requires,
            (task.new.extras or NO_EXTRAS).meta or spec.meta,
        ),
    }


def worker_of(view):
    runs = view.tasks_processed, view.attempts_failed
    return view.id, view.status, view.node, view.current_tasks, *runs


def expected_worker(worker):
    held = tuple(task.new.id for task in worker.held.values())[: worker.slots]
    return worker.id, worker.status, worker.node, held, worker.processed, worker.failed


TestClients = Clients.TestCase
TestClients.settings = settings(max_examples=EXAMPLES, stateful_step_count=STEPS, deadline=None)


def test_a_task_takes_an_unknown_limit_from_its_type():
    clients = Clients()
    clients.begin([Register("w", "name", ("default",), (), (), 1, "n1")], version=10)
    clients.set_type_options(SetTypeOptions((), (TypeOptions("x", limits=(("api", 1),)),)))
    clients.submit(Submit((NewTask.of("t", "x", b"", "json", left_out=0b1111111111),)))
    clients.all_is_as_it_should_be()

    (lease,) = clients.machine.answer(WorkerLeases("w"))
    (reply,) = clients.do(Fail("t", lease.token, "later", pause="api")).replies

    assert lease.holds_units
    assert essence_of(reply) is Refusal.LIMIT_UNKNOWN
