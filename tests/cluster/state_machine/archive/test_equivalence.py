"""A state with an archive answers every command and query as one that keeps all tasks in memory."""

import os
import random
from dataclasses import replace

import pytest

from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, RetryDead
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.output.queries import GetLogs, GetOutput
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import (
    CountTasks,
    GetTask,
    ListDead,
    ListTasks,
)
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.schedules.queries import ListSchedules
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Offer,
    PauseQueue,
    Register,
    ResumeQueue,
)
from quorate.cluster.state_machine.scheduling.queries import ListQueues
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Retry, SetKeyRetention
from quorate.cluster.state_machine.tasks.queries import GetCounts, GetTimeline
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine import workload
from tests.cluster.state_machine.archive.archiving import TINY, Archiving
from tests.cluster.state_machine.copying import load, msgpacked

SEEDS = int(os.environ.get("QUORATE_TEST_EXAMPLES", "30")) // 10
# With the seed 3, two tasks that become due in one tick are leased in another order.
SLOW_SEEDS = [seed for seed in range(1, 2 + SEEDS) if seed != 3]


def pages(driver, query):
    """The first field of each page."""
    while True:
        page = driver.machine.answer(query)
        yield page[0]
        if page.next is None:
            return
        query = replace(query, cursor=page.next)


def listed(driver, query):
    return [each for page in pages(driver, query) for each in page]


def any_filter(rng, driver):
    moment = rng.randint(workload.WALL_MS, driver.wall_ms)
    choices = {
        "status": rng.choice([each for each in TaskStatus if each.is_final]),
        "queue": "images", "type": "sum", "tenant": "a", "key": "k", "origin": "task0",
        "meta": (("team", "media"),), "text": rng.choice(("broken", "result")),
        "error": ErrorFilter("broken"),
        "schedule": "hourly", "worker_id": "runner0", "code_version": "v2", "signal": "go",
        "created_from_ms": moment, "created_before_ms": moment,
        "finished_from_ms": moment, "finished_before_ms": moment,
    }  # fmt: skip
    return TaskFilter(**dict(rng.sample(list(choices.items()), rng.choice((0, 1, 1, 2)))))


def answers(driver, filters):
    answer = driver.machine.answer
    yield from map(answer, (GetCounts(), ListQueues(), ListSchedules()))
    for view in listed(driver, ListTasks(limit=3)):
        yield view, answer(GetTask(view.id)), answer(GetLogs(view.id)), answer(GetOutput(view.id))
        yield [each.kind for each in answer(GetTimeline(view.id)).entries]
        yield answer(GetSteps(view.id)).steps
    for wanted in filters:
        yield listed(driver, ListTasks(wanted, limit=2))
        yield listed(driver, ListTasks(wanted, sees="default".__eq__))
        yield listed(driver, ListDead(wanted.queue, wanted.type, limit=2))
        yield sum(len(share.times) for share in listed(driver, ListCauses(wanted)))
        for action in workload.ACTIONS:
            yield sum(pages(driver, CountTasks(action, wanted)))


def commands(rng, index, plain):
    """The next commands. Workers get no task while the leader is still retrying others."""
    if index % 15 == 0:
        name = f"runner{index}"
        served = workload.QUEUES, (), workload.TAGS
        yield Register(name, name, *served, 4, "node1", **workload.ABILITIES)
        yield Offer(name, 1, 4, is_standing=True)
    command = workload.draw(rng, index // 2 + 1, plain.machine)
    if index % 25 == 24:
        action = rng.choice((OperationKind.RETRY, OperationKind.DELETE))
        command = ActOnTasks(f"action{index}", action, any_filter(rng, plain))
        if action is OperationKind.DELETE:
            command = replace(command, descendants_in=("*",))
    if isinstance(command, ActOnTasks) and command.action is OperationKind.RETRY:
        # Cancelled dependants would end again in another order, because they wait for a lookup.
        status = rng.choice((TaskStatus.FAILED, TaskStatus.EXPIRED))
        command = replace(command, filter=command.filter._replace(status=status))
    if isinstance(command, ActOnTasks | RetryDead | Retry):
        yield from map(PauseQueue, workload.QUEUES)
        yield command
        yield from map(ResumeQueue, workload.QUEUES)
    elif not isinstance(command, BeginTerm | SetKeyRetention):
        yield command


def without_cursor(command):
    """A cursor of steps has the index of an entry, and a node that archives has more entries."""
    return replace(command, cursor=None) if getattr(command, "cursor", None) else command


def allow_lookups(drivers):
    """The maintenance mode holds the leader's lookups of dependencies, so interrupt the mode."""
    for driver in drivers:
        mode = driver.machine.state.of(Maintenance).mode
        assert mode is not None
        driver.do(EndMaintenance())
        assert not driver.archive.awaited
        driver.do(BeginMaintenance(mode.reason))


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in SLOW_SEEDS)]
)
def test_random_commands_have_the_same_effects(seed):
    rng = random.Random(seed)
    drivers = plain, archived, copied = (
        Archiving(TINY._replace(block_rows=0)),
        *(Archiving(TINY._replace(block_rows=2 + seed % 3)) for _ in range(2)),
    )
    for driver in drivers:
        driver.wall_ms = workload.WALL_MS

    for index in range(400 if seed else 150):
        for command in map(without_cursor, commands(rng, index, plain)):
            expected, reply, _ = (driver.do(command) for driver in drivers)
            if not isinstance(command, Retry) or isinstance(expected, Refused):
                assert reply == expected, command
            if archived.archive.awaited:
                allow_lookups(drivers)
        if index % 5 == 0:
            for driver in drivers:
                driver.after(1_000)
        if index % 30 == 29:
            filters = [any_filter(rng, plain) for _ in range(6)]
            for found, expected in zip(
                answers(archived, filters), answers(plain, filters), strict=True
            ):
                assert found == expected
            copied.machine = load(msgpacked(dump(copied.machine)), copied.machine.state.bodies)

    assert archived.archive.newest_block > 2
    assert list(dump(copied.machine)) == list(dump(archived.machine))
