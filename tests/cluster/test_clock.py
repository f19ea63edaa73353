"""A single wrong clock has no effect. If all clocks change equally, the cluster follows."""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from collections.abc import Callable

import pytest

from quorate.base.errors import ChangeRefused
from quorate.base.values.new_task import NewTask
from quorate.cluster.host import RealHost
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.cluster.conftest import Cluster, MakeCluster, a_task
from tests.waiting import wait_until

PATIENCE_SECONDS = 20.0
MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


class WrongHost(RealHost):
    """This host, with a wall clock that the test can set."""

    def __init__(self, error_ms: int = 0) -> None:
        super().__init__()
        self.error_ms = error_ms
        self.slept_ms = 0

    def wall_ms(self) -> int:
        return super().wall_ms() + self.error_ms + self.slept_ms

    def uptime_ms(self) -> int:
        return super().uptime_ms() + self.slept_ms


async def start(nodes: Cluster, *errors_ms: int) -> list[WrongHost]:
    """Start the nodes of the cluster, whose wall clocks have these errors."""
    hosts = [WrongHost(error_ms) for error_ms in errors_ms]
    for node_id, host in zip(nodes.addresses, hosts, strict=True):
        await nodes.start(node_id, host=host)
    replica = next(iter(nodes.replicas.values()))
    async with asyncio.timeout(PATIENCE_SECONDS):
        while replica.machine.version < 3:
            await replica.propose(a_task())
    return hosts


async def lead(nodes: Cluster, node_id: str) -> None:
    """Make this node the leader. Ignore a refusal, which happens if leadership is changing now."""
    with contextlib.suppress(ChangeRefused):
        await nodes.replicas[node_id].change_leader(node_id)


def delayed(**when: int) -> Submit:
    task = NewTask.of(str(uuid.uuid4()), "echo", b"1", "application/json", **when)  # type: ignore[arg-type]
    return Submit((task,))


async def until_ready(replica: Replica, task_id: str, *, seconds: float) -> None:
    """Wait until the task is pending."""
    watch = replica.watch()
    async with asyncio.timeout(seconds):
        while await status(replica, task_id) is not TaskStatus.PENDING:
            await anext(watch)
    watch.close()


async def status(replica: Replica, task_id: str) -> TaskStatus:
    view = (await replica.read(GetTask(task_id))).value
    assert view is not None
    return view.status


async def submit_until(replica: Replica, holds: Callable[[], bool]) -> None:
    """Submit tasks until *holds* is true. The leader's own decisions emit no event to wait for."""

    async def holds_or_submits() -> bool:
        if not (is_done := holds()):
            await replica.propose(a_task())
        return is_done

    await wait_until(holds_or_submits, "the leader's decision")


@pytest.mark.parametrize("error_ms", [10 * MINUTE_MS, 2 * DAY_MS, -2 * DAY_MS])
async def test_a_delay_is_no_longer_after_a_node_with_a_wrong_clock_has_led(
    cluster: MakeCluster, error_ms: int
) -> None:
    nodes = await cluster(3, start=())
    await start(nodes, error_ms, 0, 0)
    await lead(nodes, "node1")
    await nodes.replicas["node1"].propose(a_task())
    await lead(nodes, "node2")

    command = delayed(delay_ms=300)
    await nodes.replicas["node2"].propose(command)

    await until_ready(nodes.replicas["node2"], command.tasks[0].id, seconds=PATIENCE_SECONDS)


async def test_a_date_is_kept_whatever_the_first_leader_believed(cluster: MakeCluster) -> None:
    nodes = await cluster(3, start=())
    hosts = await start(nodes, 2 * DAY_MS, 0, 0)
    node2 = nodes.replicas["node2"]

    soon = delayed(run_at_ms=hosts[1].wall_ms() + 1_000)
    tomorrow = delayed(run_at_ms=hosts[1].wall_ms() + DAY_MS)
    await node2.propose(Submit((*soon.tasks, *tomorrow.tasks)))

    await until_ready(node2, soon.tasks[0].id, seconds=PATIENCE_SECONDS)
    assert hosts[1].wall_ms() >= soon.tasks[0].run_at_ms - 200  # type: ignore[operator]
    assert await status(node2, tomorrow.tasks[0].id) is TaskStatus.SCHEDULED


async def test_what_is_shown_is_the_date_that_a_majority_believes(cluster: MakeCluster) -> None:
    nodes = await cluster(3, start=())
    hosts = await start(nodes, 0, 0, 0)
    node1 = nodes.replicas["node1"]

    for host in hosts:
        host.error_ms = -DAY_MS
    await submit_until(node1, lambda: node1.machine.calendar_offset_ms < -DAY_MS + MINUTE_MS)
    command = a_task()
    await node1.propose(command)
    view = (await node1.read(GetTask(command.tasks[0].id))).value

    assert view is not None
    assert abs(view.created_at_ms - hosts[0].wall_ms()) < MINUTE_MS


async def test_time_without_a_leader_counts(cluster: MakeCluster) -> None:
    nodes = await cluster(3, start=())
    await start(nodes, 0, 0, 0)
    command = delayed(delay_ms=HOUR_MS)
    await nodes.replicas["node1"].propose(command)

    for node_id in nodes.addresses:
        await nodes.stop(node_id)
    await start(nodes, HOUR_MS, HOUR_MS, 2 * DAY_MS)  # An hour has passed, and one clock is wrong.

    node1 = nodes.replicas["node1"]
    await until_ready(node1, command.tasks[0].id, seconds=PATIENCE_SECONDS)
    assert node1.machine.wall_time_ms < RealHost().wall_ms() + HOUR_MS + MINUTE_MS


async def test_a_leader_whose_clock_is_far_off_lets_another_lead(cluster: MakeCluster) -> None:
    nodes = await cluster(3, start=())
    hosts = await start(nodes, 0, 0, 0)
    leader = nodes.leader()

    hosts[[*nodes.addresses].index(leader.node_id)].error_ms = HOUR_MS

    await submit_until(leader, lambda: leader.status().leader not in (None, leader.node_id))


async def test_a_delay_that_is_submitted_right_after_an_outage_is_not_cut_short(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(3, start=())
    await start(nodes, 0, 0, 0)
    for node_id in nodes.addresses:
        await nodes.stop(node_id)
    for node_id in nodes.addresses:
        await nodes.start(node_id, host=WrongHost(HOUR_MS))

    node1 = nodes.replicas["node1"]
    command = delayed(delay_ms=30 * MINUTE_MS)
    await node1.propose(command)
    await submit_until(
        node1, lambda: node1.machine.wall_time_ms > RealHost().wall_ms() + 59 * MINUTE_MS
    )

    assert await status(node1, command.tasks[0].id) is TaskStatus.SCHEDULED


@pytest.mark.parametrize("size", [1, 3])
async def test_a_delay_that_is_submitted_right_after_the_hosts_slept_is_not_cut_short(
    cluster: MakeCluster, size: int, caplog: pytest.LogCaptureFixture
) -> None:
    nodes = await cluster(size, start=())
    hosts = await start(nodes, *[0] * size)
    leader = nodes.leader()
    command = delayed(delay_ms=30 * MINUTE_MS)

    for host in hosts:
        host.slept_ms = HOUR_MS
    await leader.propose(command)
    await submit_until(
        leader, lambda: leader.machine.wall_time_ms > RealHost().wall_ms() + 59 * MINUTE_MS
    )

    assert await status(leader, command.tasks[0].id) is TaskStatus.SCHEDULED
    assert "transferring leadership" not in caplog.text
