"""Random commands with flow control: no limit is exceeded, and no task waits without a reason."""

from __future__ import annotations

import os
import random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from quorate.base.values.new_task import NewTask, Policy, Unique, UniqueAmong
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    ResumeLimit,
    SetLimit,
    SetQueue,
)
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.records.ready.sub_queues import SubQueue
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.scheduling.commands import (
    Heartbeat,
    Leave,
    PauseQueue,
    ResumeQueue,
)
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Fail,
    Release,
    RemoveDead,
    Retry,
    Submit,
    SubmittedTask,
)
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.scheduling.judging import others_for
from tests.workloads.flow_control.invariants import FlowPromises
from tests.workloads.flow_control.tenants import TenantTurns
from tests.workloads.retries.invariants import RetryPromises

EXAMPLES = max(1, int(os.environ.get("QUORATE_TEST_EXAMPLES", "100")) // 10)
STEPS = 60

QUEUES = ("default", "other")
TYPES = ("x", "y")
TENANTS = (None, None, "a", "b")
RATES = (None, None, None, Rate(1, 1_000), Rate(3, 1_000, 2))


def new_task(rng, number, demands):
    key = rng.choice((None, None, "k", "l"))
    among = rng.choice((None, None, None, *UniqueAmong))
    return NewTask.of(
        f"t{number}",
        rng.choice(TYPES),
        b"",
        "json",
        queue=rng.choice(QUEUES),
        priority=rng.choice((0, 4, 4, 9)),
        delay_ms=rng.choice((0, 0, 0, 700)),
        policy=Policy(
            max_attempts=2,
            ttl_ms=rng.choice((None, None, 3_000)),
            timeout_ms=rng.choice((None, None, 300)),
        ),
        requires=rng.choice(((), (), ("gpu",))),
        tenant=rng.choice(TENANTS),
        limits=rng.choice(demands),
        key=key,
        holds_key=key is not None and rng.random() < 0.3,
        unique=among and Unique(rng.choice((b"1", b"2")), among, 2_000, rng.random() < 0.6),
    )


def is_equal(new, task):
    """Whether a stored task has the same identity as a new unique task."""
    unique, other = new.extras.unique, task.extras and task.extras.unique
    if not other or (other.digest, other.in_queue) != (unique.digest, unique.in_queue):
        return False
    is_alike = (task.spec.queue, task.spec.tenant) == (new.spec.queue, new.spec.tenant)
    return is_alike and (unique.in_queue or task.spec.type == new.spec.type)


class Judge(FlowPromises):
    def may_start(self, task_id):
        """Whether a waiting task could certainly start if a worker were free.

        The answer is always False for a task that is subject to a rate limit. A task also needs
        room for each other task with a named limit, because units may be saved for that one.
        """
        task = self._tasks[task_id]
        if task.key is not None and self._lines[task.spec.queue, task.key][0] != task_id:
            return False
        if self._is_key_kept(task):
            return False
        return all(
            rate is None
            and (
                concurrency is None
                or self._used(limit) + units + self._saved_max(limit, task) <= concurrency
            )
            for limit, units, concurrency, rate in self._shares(task)
        )

    def _saved_max(self, limit, task):
        """The most units of *limit* that may be saved for a task other than *task*."""
        others = [self._tasks[task_id] for task_id in self._pending if task_id != task.id]
        shares = [share for other in others if other.spec.limits for share in self._shares(other)]
        return max((share.units for share in shares if share.limit == limit), default=0)


class JudgedDriver(FlowDriver):
    """A driver that passes each entry to the simulation's checks.

    After a copy has replaced the state machine, the original must give the same results.
    """

    judge = retries = original = None

    def entry(self, *commands):
        self.judge = self.judge or Judge(self.machine)
        self.retries = self.retries or RetryPromises(self.machine)
        applied = super().entry(*commands)
        if self.original is not None:
            times = {"cluster_time_ms": self.cluster_ms, "wall_time_ms": self.wall_ms}
            assert self.original.apply_entry(commands, index=self.index, term=1, **times) == applied
        answered = list(zip(commands, applied.replies, strict=True))
        assert list(self.judge.after(answered, applied.events)) == []
        assert list(self.retries.after(answered, applied.events)) == []
        return applied


class History:
    """Random commands. Sometimes a copy replaces the state machine."""

    limits = "lm"
    demands = ((), (), (("l", 1),), (("l", 2),), (("l", 1), ("m", 1)))

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.driver = JudgedDriver()
        self.count = 0
        # The newest task that is unique for a period of time, by its identity.
        self.recent = {}

    def step(self):
        running = self.driver.running()
        steps = self.submit, self.join, self.finish, self.limit, self.steer, self.wait, self.copy
        is_overrun = bool(self.driver.machine.state.flow.overruns.by_token)
        weights = 6, 2, 8 * bool(running), 2, 2, 4, 1, 3 * is_overrun
        self.rng.choices((*steps, self.report_overrun), weights)[0]()
        self.nobody_waits_in_vain()
        self.savings_do_not_deadlock()

    def submit(self):
        for _ in range(self.rng.randint(1, 4)):
            self.count += 1
            new = self.new_task()
            visible = self.rng.choice((None, (new.spec.queue,)))
            equal = self.equal_to(new)
            reply = self.driver.do(Submit((new,), visible)).tasks[0]
            assert reply == SubmittedTask(equal or new.id, reply.status, equal is not None)
            unique = new.extras and new.extras.unique
            if equal is None and unique and unique.among is UniqueAmong.RECENT:
                owner = new.spec.tenant, None if unique.in_queue else new.spec.type
                task = self.driver.machine.state.task(new.id)
                self.recent[new.spec.queue, unique.digest, unique.in_queue, owner] = task

    def new_task(self):
        return new_task(self.rng, self.count, self.demands)

    def equal_to(self, new):
        """The id of the task that counts as equal to a new one."""
        unique = new.extras and new.extras.unique
        if not unique:
            return None
        since_ms = self.driver.wall_ms - unique.period_ms
        # In these histories, only a deletion removes a task.
        tasks = self.driver.machine.state.tables.tasks
        equal = [task for task in tasks.values() if is_equal(new, task)]
        if unique.among is UniqueAmong.RECENT:
            equal = [task for task in equal if task.created.wall_ms > since_ms]
            latest = [task.id for task in self.recent.values()]
            recent = [task for task in equal if task.id in latest and task.status != "cancelled"]
            if recent:
                return max(recent, key=lambda task: (task.created.wall_ms, task.id)).id
        unfinished = [
            task
            for task in equal
            if not task.status.is_final
            and (unique.among is not UniqueAmong.WAITING or task.status != "processing")
        ]
        return max(unfinished, key=lambda task: task.number).id if unfinished else None

    def join(self):
        self.count += 1
        rng = self.rng
        self.driver.worker(
            f"w{self.count}",
            rng.randint(1, 4),
            queues=rng.choice((QUEUES, QUEUES, ("other",))),
            types=rng.choice(((), (), ("x",))),
            tags=rng.choice(((), ("gpu",))),
        )

    def finish(self):
        task_id = self.rng.choice(self.driver.running())
        chance = self.rng.random()
        if chance < 0.5:
            self.driver.complete(task_id)
        elif chance < 0.8:
            chosen = {
                "retry_after_ms": self.rng.choice((None, 0, 500, 7_000)),
                "counts": self.rng.random() < 0.3,
                "pause": self.rng.choice((None, "l", "l", "m")),
            }
            self.driver.do(Fail(task_id, self.driver.token(task_id), "later", **chosen))
        else:
            self.driver.fail(task_id, retry=self.rng.random() < 0.5)

    def report_overrun(self):
        """Let a worker say that a run which has timed out goes on, or that it is over."""
        state = self.driver.machine.state
        overrun = self.rng.choice(list(state.flow.overruns.by_deadline))
        worker = state.sessions[overrun.worker]
        reports = (
            Heartbeat(worker.id, (*worker.leases, overrun.token), worker.node),
            Heartbeat(worker.id, tuple(worker.leases), worker.node),
            Release(overrun.task_id, overrun.token),
        )
        self.driver.do(self.rng.choice(reports))

    def limit(self):
        rng = self.rng
        concurrency, rate = rng.choice((None, 0, 1, 2, 5)), rng.choice(RATES)
        limit = LimitSettings(concurrency, rate, rng.random() < 0.3)
        queue = QueueSettings(
            max_concurrency=concurrency,
            rate=rate,
            weight=rng.choice((1, 1, 3)),
            tenant_concurrency=rng.choice((None, None, 1, 2)),
            tenant_rate=rng.choice(RATES),
            tenant_weights=rng.choice(((), (("a", 3),))),
        )
        name = rng.choice(self.limits)
        commands = SetLimit(name, limit), DeleteLimit(name), SetQueue(rng.choice(QUEUES), queue)
        self.driver.do(rng.choices(commands, (4, 1, 5))[0])

    def steer(self):
        rng = self.rng
        task_id = f"t{rng.randint(max(1, self.count - 20), self.count + 1)}"
        workers = [*self.driver.machine.state.tables.workers, "none"]
        queue = rng.choice(QUEUES)
        self.driver.do(
            rng.choice(
                (
                    Cancel(task_id),
                    Retry(task_id),
                    RemoveDead(task_id),
                    Leave(rng.choice(workers)),
                    PauseQueue(queue),
                    ResumeLimit("l", rng.choice(TENANTS)),
                    ResumeQueue(queue),
                    ResumeQueue(queue),
                )
            )
        )

    def wait(self):
        self.driver.after(self.rng.choice((0, 100, 333, 1_000, 6_000)))

    def copy(self):
        self.driver.original = self.driver.original or self.driver.machine
        self.driver.machine = copy_of(self.driver.machine)
        self.driver.judge.follow(self.driver.machine)
        self.driver.retries.follow(self.driver.machine)

    def savings_do_not_deadlock(self):
        """Units are saved only while a task runs, also past its timeout, or a rate recovers."""
        state = self.driver.machine.state
        has_yielded = any(isinstance(each, SubQueue) for each in state.groups.yielded)
        if has_yielded and not state.ready.suspects:
            is_running = self.driver.running() or state.flow.overruns.by_token
            # A silent worker counts as busy until it answers or is lost.
            is_silent = any(worker.is_silent for worker in state.sessions.values())
            assert is_running or is_silent or state.flow.timers.first is not None

    def nobody_waits_in_vain(self):
        state = self.driver.machine.state
        for task in state.tables.tasks.values():
            if task.status is not PENDING or (task.run is not None and task.run.is_suspect):
                continue
            if task.spec.queue_record.is_paused or not self.driver.judge.may_start(task.id):
                continue
            if self.driver.retries.is_paused(task.spec.plain):
                continue
            if not all(name in state.flow.by_key for name, _ in task.spec.limits):
                continue
            free = [
                worker.id
                for group in state.groups.by_queue.get(task.spec.queue, ())
                for worker in group.available
                if group.serves(task.spec.type)
                and all(tag in group.tags for tag in task.spec.requires)
                and (not (others := others_for(state, task)) or worker.id in others)
            ]
            assert not free, f"{task.id} waits, but {free} are free"


@pytest.mark.slow
@settings(max_examples=EXAMPLES, deadline=None)
@given(st.integers(0, 2**32))
@example(24949420)  # The rate of an empty queue changes, and then the state is copied.
def test_limits_keys_and_unique_tasks_are_exact(seed):
    history = History(seed)
    for _ in range(STEPS):
        history.step()


@pytest.mark.slow
@settings(max_examples=EXAMPLES, deadline=None)
@given(st.integers(0, 2**32))
def test_no_tenant_starts_twice_while_another_one_waits(seed):
    rng = random.Random(seed)
    driver = FlowDriver()
    sort_keys = TenantTurns(driver.machine)
    driver.worker(slots=rng.randint(1, 3), queues=QUEUES)
    for number in range(150):
        if rng.random() < 0.55:
            tenant = rng.choice(("a", "b", "c", None))
            driver.submit(
                f"t{number}", type=rng.choice(TYPES), queue=rng.choice(QUEUES), tenant=tenant
            )
        elif running := driver.running():
            driver.complete(rng.choice(running))
        assert list(sort_keys.after((), driver.events)) == []
        driver.events = ()
