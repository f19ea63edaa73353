"""A bug in the leader's own work is reported and tried again, and never stops the node."""

import pytest

from quorate.base.errors import CommandTooLarge
from quorate.base.values.new_task import NewTask, TaskSpec
from quorate.base.values.timing import Timing
from quorate.cluster.replication import schedule_planner, sequencer, upkeep_failures
from quorate.cluster.replication.disk_quotas import DiskQuotas
from quorate.cluster.replication.upgrade import Upgrade
from quorate.cluster.replication.upkeep import Upkeep
from quorate.cluster.replication.upkeep_failures import UpkeepFailures
from quorate.cluster.state_machine.archive import blocks
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Retry, Submit
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.bodies.test_archive import archived
from tests.cluster.conftest import a_task
from tests.cluster.test_lost_entries import until_upgraded
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(upkeep_failures, "FIRST_PAUSE_SECONDS", 0.01)


def bug(*_arguments, **_named):
    raise KeyError(4711)


def every_moment(name):
    spec = TaskSpec("echo", "json", schedule=name)
    return PutSchedule(name, Definition(Timing(every_ms=50), b"1", spec))


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (Upkeep, "_suspension"),
        (Upgrade, "poll"),
        (DiskQuotas, "poll"),
        (sequencer.Sequencer, "_plan_tick"),
        (schedule_planner.SchedulePlanner, "_begin_work"),
        (removals, "is_due"),
    ],
)
async def test_the_node_serves_and_tries_again(cluster, monkeypatch, caplog, owner, name):
    monkeypatch.setattr(owner, name, bug)
    node = (await cluster(1)).leader()

    await node.propose(every_moment("often"))
    await wait_until(lambda: node.upkeep_failures.count >= 2)

    assert (await node.propose(a_task())).reply.tasks
    assert "upkeep failed" in caplog.text
    assert "in bug\n    raise KeyError(4711)" in caplog.text


async def test_a_failing_check_leaves_the_later_ones_their_turn(cluster, monkeypatch):
    monkeypatch.setattr(Upkeep, "_suspension", bug)

    node = (await cluster(1, idempotency_seconds=5)).leader()

    await wait_until(lambda: node.machine.state.of(Keys).retention_ms == 5_000)


async def test_a_failing_schedule_leaves_the_others_their_turn(cluster, monkeypatch):
    def plan(schedule, now_ms, original=schedule_planner._plan):
        yield from bug() if schedule.name == "bad" else original(schedule, now_ms)

    monkeypatch.setattr(schedule_planner, "_plan", plan)
    nodes = await cluster(1)
    await until_upgraded(nodes)
    node = nodes.leader()

    for name in ("bad", "good"):
        await node.propose(every_moment(name))

    await wait_until(lambda: node.machine.answer(GetCounts()).submitted_ever)
    await wait_until(lambda: node.upkeep_failures.count >= 2)


async def test_a_failing_block_leaves_the_others_their_turn_and_is_tried_again(
    cluster, monkeypatch
):
    def write(tasks, original=blocks.write):
        return bug() if any(task and task.id == "t1" for task in tasks) else original(tasks)

    node = (await archived(cluster, 1)).leader()
    to_rewrite = node.machine.state.of(Archive).to_rewrite
    with monkeypatch.context() as patch:
        patch.setattr(blocks, "write", write)
        patch.setattr(upkeep_failures, "FIRST_PAUSE_SECONDS", 0.5)

        for id_ in ("t0", "t9"):
            await node.propose(DeleteTask(id_))

        await wait_until(lambda: len(to_rewrite) == 1 and node.upkeep_failures.count)
    await wait_until(lambda: not to_rewrite)


async def test_no_command_that_is_too_large_reaches_the_log(cluster, monkeypatch):
    node = (await archived(cluster, 1)).leader()
    await node.propose(DeleteTask("t0"))
    monkeypatch.setattr(sequencer, "COMMAND_BYTES_MAX", 100)

    with pytest.raises(CommandTooLarge, match=r"submit has 1,0\d\d bytes .* limit is 100"):
        await node.propose(Submit((NewTask.of("large", "echo", bytes(1_000), "json"),)))
    with pytest.raises(CommandTooLarge, match="with_rows"):
        await node.propose(Retry("t5"))
    await wait_until(lambda: isinstance(node.upkeep_failures.newest, CommandTooLarge))


async def test_the_pause_doubles_up_to_a_limit(caplog, monkeypatch):
    monkeypatch.setattr(upkeep_failures, "FIRST_PAUSE_SECONDS", 20)
    failures = UpkeepFailures()

    for _ in range(3):
        failures.note("sweeping", KeyError())

    assert [record.args[1] for record in caplog.records] == [20, 40, 60]
    assert (failures.attempt("sweeping", bug), failures.count) == (None, 3)
    assert failures.attempt("dusting", lambda: "done") == "done"
