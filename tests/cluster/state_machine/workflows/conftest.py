"""A driver for workflows. Each task has its id as its type, so a test chooses which one runs."""

from dataclasses import replace

import pytest

from quorate.base.values.new_task import NewTask, Policy
from quorate.base.values.rule_versions import NEWEST_VERSION, UNDELETED_WORKFLOWS_FROM
from quorate.cluster.state_machine.commands import NotLookedUp
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, Offer, Register
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Complete, DeleteTask, Fail, Submit
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewStep,
    Restart,
    Signal,
    Suspend,
)
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine.archive.archiving import Archiving, with_rows
from tests.cluster.state_machine.copying import copy_of, load, msgpacked
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check

LEASE_MS = 3_600_000
ALL = ("*",)
DAY_MS = 86_400_000
JSON = "application/json"


def new(task_id, **options):
    policy = Policy(**{name: options.pop(name) for name in Policy._fields if name in options})
    return NewTask.of(task_id, options.pop("type", task_id), b"{}", JSON, policy=policy, **options)


def saved(name, result=b"1"):
    return NewStep(name, result)


def failed(name):
    return NewStep(name, error="gave up")


def sleep(name, ms=1_000):
    return NewStep(name, sleep_ms=ms)


class WorkflowDriver(FlowDriver):
    """Acts as the clients and workers of tasks with steps."""

    replay = 1  # The version by which its workers replay.

    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        self.do(BeginTerm("n1", lease_ms=LEASE_MS))

    def put(self, task_id, **options):
        return self.do(Submit((new(task_id, **options),)))

    def start(self, task_id, **options):
        """Lease a task, which is submitted if it is new, to a worker that takes no other."""
        if self.find(task_id) is None:
            self.put(task_id, **options)
        task, name = self.task(task_id), f"w{self.index}"
        abilities = {"runs_steps": True, "replay": self.replay}
        worker = Register(name, name, (task.queue,), (task.type,), (), 1, "n1", **abilities)
        self.entry(worker, Offer(name, 1, 1, is_standing=False))
        (lease,) = self.leases(name)
        assert lease.task_id == task_id
        return lease

    def add(self, task_id, *steps, **fields):
        """Add steps. A `NewTask` becomes the child of a step that is named after its type."""
        news, children = [], []
        for step in steps:
            if isinstance(step, NewTask):
                news.append(NewStep(step.spec.type, task=len(children)))
                children.append(step)
            else:
                news.append(step)
        token = self.token(task_id)
        fields.setdefault("replay", self.replay)
        return self.do(AddSteps(task_id, token, tuple(news), tuple(children), JSON, **fields))

    def suspend(self, task_id, *lists, cursor=None):
        """Each of *lists* has names that are separated by spaces."""
        until = tuple(tuple(names.split()) for names in lists)
        return self.do(Suspend(task_id, self.token(task_id), until, cursor, replay=self.replay))

    def block(self, task_id, *steps, **options):
        """Run a task that adds *steps*, and waits for all its steps."""
        self.start(task_id, **options)
        self.add(task_id, *steps)
        return self.suspend(task_id, " ".join(self.steps(task_id)))

    def compensate(self, task_id, child, kind="failure", **options):
        """Run a task that waits for a compensating *child*."""
        token = self.start(task_id, **options).token
        step = NewStep(child.id, task=0, compensates=kind)
        self.do(AddSteps(task_id, token, (step,), (child,), JSON, replay=2))
        self.suspend(task_id, child.id)

    def restart(self, task_id, checkpoint=None, **read):
        return self.do(Restart(task_id, self.token(task_id), checkpoint, JSON, tuple(read.items())))

    def signal(self, task_id, name="go", payload=b"1", signal_id=None):
        return self.do(Signal(task_id, name, payload, JSON, signal_id))

    def succeed(self, task_id, result=b"1", **options):
        return self.do(Complete(task_id, self.start(task_id, **options).token, result, JSON))

    def give_up(self, task_id, **options):
        return self.fail(task_id, self.start(task_id, **options).token, retry=False)

    def stop(self, task_id):
        """End a run as a handler does that has obeyed a request to cancel."""
        return self.do(Fail(task_id, self.token(task_id), "", is_cancelled=True))

    def act(self, action, queues=ALL, **wanted):
        command = ActOnTasks(f"o{self.index}", OperationKind(action), TaskFilter(**wanted))
        has_trees = action == "delete" and self.machine.version >= 6
        return self.do(replace(command, descendants_in=queues) if has_trees else command)

    def delete(self, task_id, queues=ALL):
        return self.do(DeleteTask(task_id, descendants_in=queues))

    def crash(self, task_id, times=1):
        for _ in range(times):
            self.start(task_id)
            self.after(LEASE_MS)

    def reload(self):
        self.machine = copy_of(self.machine)

    def page(self, task_id, after=None, **fields):
        return self.machine.answer(GetSteps(task_id, after, **fields))

    def steps(self, task_id):
        """The steps by name, in the order of adding."""
        return {step.name: step for step in sorted(self.page(task_id).steps, key=lambda s: s.added)}

    def ends(self, task_id):
        return {name: step.status for name, step in self.steps(task_id).items()}

    def statuses(self, *ids):
        return [self.status(task_id) for task_id in ids]

    def listed(self, **wanted):
        return self.machine.answer(ListTasks(TaskFilter(**wanted), 1_000)).tasks[::-1]

    def is_idle(self):
        """Whether the leader has no reason to write an entry now."""
        times = zip(self.machine.next_deadline(), (self.cluster_ms, self.wall_ms), strict=True)
        return all(due_ms is None or due_ms > now_ms for due_ms, now_ms in times)

    def settle(self):
        while not self.is_idle():
            self.after(0)


class Leader(WorkflowDriver):
    """Also does what nodes and leaders do for the archive."""

    lost = frozenset()
    settle, is_archived = Archiving.settle, Archiving.is_archived

    def __init__(self, version=NEWEST_VERSION):
        super().__init__(version)
        self.replay = 2 if version >= 5 else 1

    def do(self, command):
        while isinstance(reply := super().do(command), NotLookedUp):
            command = with_rows(self.machine, command, reply)
        return reply

    def left_after(self, ms, ids="bcg"):
        self.machine = load(msgpacked(dump(self.machine)), self.machine.state.bodies)
        self.after(ms)
        self.settle()
        return "".join(each for each in ids if self.find(each))


class LargeDriver(WorkflowDriver):
    """Checks no invariants, which takes too long for many tasks. Notes the largest entry."""

    events_max = 0

    def entry(self, *commands):
        self.index += 1
        times = {"cluster_time_ms": self.cluster_ms, "wall_time_ms": self.wall_ms}
        applied = self.machine.apply_entry(commands, index=self.index, term=1, **times)
        self.events = applied.events
        self.events_max = max(self.events_max, len(applied.events))
        return applied


@pytest.fixture
def rules():
    return NEWEST_VERSION


# Old logs delete workflows that have not ended.
deletes_unfinished = pytest.mark.parametrize("rules", [UNDELETED_WORKFLOWS_FROM - 1])


@pytest.fixture
def driver(rules):
    driver = WorkflowDriver(rules)
    yield driver
    driver.reload()  # Whatever state a test has reached, a snapshot keeps it.


@pytest.fixture
def large(rules):
    driver = LargeDriver(rules)
    yield driver
    assert check(driver.machine) == []
