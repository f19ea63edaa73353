"""Replicas on real sockets and disks: a command proposed on any node is committed once."""

from __future__ import annotations

import asyncio
import errno
import threading
from pathlib import Path
from typing import Any

import pytest

from quorate.base.drafts import Draft
from quorate.base.errors import (
    ConfigurationError,
    NoQuorum,
    NotCaughtUp,
    OutcomeUnknown,
    StorageError,
)
from quorate.base.values.events import Position
from quorate.cluster.host import RealHost
from quorate.cluster.raft.storage import Directory
from quorate.cluster.replica import Replica
from quorate.cluster.replication import upkeep
from quorate.cluster.replication.event_stream import From
from quorate.cluster.replication.status import Role
from quorate.cluster.results import Consistency
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Cancel, Submitted
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.conftest import MakeCluster, a_task
from tests.waiting import wait_until


@pytest.mark.parametrize("size", [1, 3])
async def test_a_command_is_answered_on_whichever_node_it_was_proposed(
    cluster: MakeCluster, size: int
) -> None:
    nodes = await cluster(size)

    for replica in nodes.replicas.values():
        command = a_task()
        committed = await replica.propose(command)
        assert isinstance(committed.reply, Submitted)
        assert committed.reply.tasks[0].task_id == command.tasks[0].id


@pytest.mark.parametrize("is_waiting", [True, False])
async def test_an_idle_leader_records_the_time_only_while_tasks_wait(
    cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch, is_waiting: bool
) -> None:
    monkeypatch.setattr(upkeep, "QUIET_SECONDS", 0.01)
    leader = (await cluster(1)).leader()
    command = a_task()
    await leader.propose(command)
    if not is_waiting:
        await leader.propose(Cancel(command.tasks[0].id))
    since_ms = leader.machine.cluster_time_ms

    async def has_time_passed() -> bool:
        logged_ms = leader.machine.cluster_time_ms
        return (logged_ms if is_waiting else leader.cluster_now_ms()) > since_ms + 600

    await wait_until(has_time_passed, what="cluster time to pass")
    assert (leader.machine.cluster_time_ms > since_ms + 400) == is_waiting


@pytest.mark.slow
async def test_a_read_on_any_node_sees_every_earlier_write(cluster: MakeCluster) -> None:
    nodes = await cluster(3)

    for _ in range(20):
        for writer in nodes.replicas.values():
            command = a_task()
            await writer.propose(command)
            for reader in nodes.replicas.values():
                answered = await reader.read(GetTask(command.tasks[0].id))
                assert answered.value is not None


async def test_a_read_does_not_wait_for_the_disk_of_a_leader(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    leader = nodes.leader()
    engine = leader._engine

    async def is_upgraded() -> bool:
        return not leader.status().is_upgrade_pending

    # A new leader writes entries of its own. One of them must not be mistaken for the test's write.
    await wait_until(is_upgraded, what="the first entries")
    synced = threading.Event()
    leader._parts.log_thread.submit(synced.wait, 30)

    async def is_ahead() -> bool:
        return engine.commit_index > engine.certain_index

    writing = asyncio.create_task(leader.propose(a_task()))
    await wait_until(is_ahead, what="the others to hold it")

    answered = await leader.read(GetCounts(), timeout_seconds=2)

    assert answered.index < engine.commit_index
    synced.set()
    await writing


@pytest.mark.slow
async def test_many_proposals_at_once_are_each_answered_with_their_own_reply(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(3)
    commands = [a_task() for _ in range(600)]
    replicas = list(nodes.replicas.values())

    committed = await asyncio.gather(
        *(replicas[n % 3].propose(command) for n, command in enumerate(commands))
    )

    for command, outcome in zip(commands, committed, strict=True):
        assert isinstance(outcome.reply, Submitted)
        assert outcome.reply.tasks[0].task_id == command.tasks[0].id
    counts = (await replicas[0].read(GetCounts())).value
    assert sum(count for _, count in counts.by_status) == 600


async def test_proposals_survive_the_loss_of_the_leader_without_being_doubled(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(3)
    leader, follower = nodes.leader(), nodes.follower()
    commands = [a_task() for _ in range(200)]
    proposals = [asyncio.ensure_future(follower.propose(command)) for command in commands]
    await asyncio.wait(proposals, return_when=asyncio.FIRST_COMPLETED)

    await nodes.stop(leader.node_id)
    more = [asyncio.ensure_future(follower.propose(a_task())) for _ in range(200)]
    committed = await asyncio.gather(*proposals, *more)

    for outcome in committed:
        assert isinstance(outcome.reply, Submitted)
        assert not outcome.reply.tasks[0].is_duplicate


async def test_all_nodes_have_the_same_state_hash_at_the_same_index(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    replicas = list(nodes.replicas.values())
    await asyncio.gather(*(replicas[n % 3].propose(a_task()) for n in range(100)))
    index = max(replica.status().applied_index for replica in replicas)

    for replica in replicas:
        await replica.read(GetCounts(), consistency=Consistency.STALE, min_index=index)

    statuses = [replica.status() for replica in replicas]
    assert len({status.applied_index for status in statuses}) == 1
    assert len({status.state_hash for status in statuses}) == 1


async def test_a_refusal_is_a_reply(cluster: MakeCluster) -> None:
    nodes = await cluster(1)

    committed = await nodes.leader().propose(Cancel("no-such-task"))

    assert isinstance(committed.reply, Refused)


async def test_the_leaders_memory_bound_is_every_nodes(cluster: MakeCluster) -> None:
    nodes = await cluster(3, memory_bytes_max=5_000_000)
    index = (await nodes.leader().propose(a_task())).index

    for replica in nodes.replicas.values():
        await replica.read(GetCounts(), min_index=index)
        assert replica.machine.state.memory_bytes_max == 5_000_000


async def test_the_leaders_retention_of_idempotency_keys_is_every_nodes(cluster):
    nodes = await cluster(3, idempotency_seconds=90)

    async def is_set():
        return {each.machine.state.of(Keys).retention_ms for each in nodes.replicas.values()} == {
            90_000
        }

    await wait_until(is_set, what="every node to have the setting")


async def test_without_a_majority_nothing_handed_over_is_called_certain(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(3)
    leader = nodes.leader()
    for node_id in [id_ for id_ in nodes.replicas if id_ != leader.node_id]:
        await nodes.stop(node_id)

    with pytest.raises((OutcomeUnknown, NoQuorum)):
        await leader.propose(a_task(), timeout_seconds=0.3)
    with pytest.raises(NoQuorum):
        await leader.read(GetCounts(), timeout_seconds=0.3)
    assert (await leader.read(GetCounts(), consistency=Consistency.STALE)).value is not None


async def test_a_reader_that_gave_up_leaves_nothing_behind(cluster: MakeCluster) -> None:
    nodes = await cluster(3, start=["node1"])
    (alone,) = nodes.replicas.values()

    for _ in range(3):
        with pytest.raises(NoQuorum):
            await alone.read(GetCounts(), timeout_seconds=0.01)

    assert not alone._parts.read_index._waiting


async def test_a_batch_goes_over_one_link_once(
    cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = await cluster(3)
    leader, follower = nodes.leader(), nodes.follower()
    handed: list[object] = []
    tell = follower._parts.driver.tell

    def telling(peer: str, content: Any, **named: Any) -> bool:
        handed.append(content[0])
        return tell(peer, content, **named)

    monkeypatch.setattr(follower._parts.driver, "tell", telling)
    synced = threading.Event()
    leader._parts.log_thread.submit(synced.wait, 30)
    writing = asyncio.create_task(follower.propose(a_task()))

    async def is_handed_over() -> bool:
        return "propose" in handed

    await wait_until(is_handed_over, what="the batch to leave")

    follower._hooks._leader_changed()  # As if it had heard nothing from its leader for a while.

    assert handed.count("propose") == 1
    synced.set()
    await writing


async def test_a_write_without_a_leader_certainly_did_not_happen(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    follower = nodes.follower()
    for node_id in [id_ for id_ in nodes.replicas if id_ != follower.node_id]:
        await nodes.stop(node_id)
    while follower.status().leader is not None:
        with pytest.raises((OutcomeUnknown, NoQuorum)):
            await follower.propose(a_task(), timeout_seconds=0.2)

    with pytest.raises(NoQuorum):
        await follower.propose(a_task(), timeout_seconds=0.2)
    assert follower.status().staleness_seconds < float("inf")


async def test_who_led_until_it_was_alone_tells_how_old_its_state_is(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    leader = nodes.leader()
    for node_id in [id_ for id_ in nodes.replicas if id_ != leader.node_id]:
        await nodes.stop(node_id)

    while leader.status().role is Role.LEADER:
        with pytest.raises((OutcomeUnknown, NoQuorum)):
            await leader.propose(a_task(), timeout_seconds=0.2)

    assert 0 < leader.status().staleness_seconds < float("inf")


@pytest.mark.slow
async def test_a_leader_holds_on_for_longer_where_elections_take_longer(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(3, election_seconds=1.5)
    leader = nodes.leader()
    loop = asyncio.get_running_loop()
    for node_id in set(nodes.addresses) - {leader.status().node_id}:
        await nodes.stop(node_id)
    alone_since = loop.time()

    async def has_given_up() -> bool:
        return leader.status().role is not Role.LEADER

    await wait_until(has_given_up, what="the leader to give up")

    # With the default timing, a leader steps down after one second.
    assert loop.time() - alone_since > 1.5


async def test_a_read_that_asks_for_an_index_ahead_is_told_when_it_does_not_come(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(1)

    with pytest.raises(NotCaughtUp, match="not up to 1000000"):
        await nodes.leader().read(
            GetCounts(), consistency=Consistency.STALE, min_index=1_000_000, timeout_seconds=0.1
        )


async def test_a_watch_sees_what_was_applied_after_it_began(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    command = a_task()
    watch = nodes.follower().watch()

    await nodes.leader().propose(command)

    async with asyncio.timeout(30):
        async for event in watch:
            if event.task_id == command.tasks[0].id:
                break
    assert event.kind == "submitted"
    watch.close()


async def test_a_reader_goes_on_at_any_node_after_what_it_saw_at_another(
    cluster: MakeCluster,
) -> None:
    nodes = await cluster(3)
    commands = [a_task() for _ in range(30)]
    position: Position | From = From.OLDEST
    told: list[str | None] = []

    for part, replica in enumerate(nodes.replicas.values()):
        for command in commands[part * 10 : part * 10 + 10]:
            await nodes.leader().propose(command)
        watch = replica.watch(position)
        async with asyncio.timeout(30):
            # Continue on the next node before all events were read.
            while len(told) < part * 10 + 7:
                event = await anext(watch)
                position = event.position
                if event.kind == "submitted":
                    told.append(event.task_id)
        watch.close()

    assert told == [command.tasks[0].id for command in commands[:27]]


@pytest.mark.slow
async def test_everything_is_there_after_all_nodes_restart(cluster: MakeCluster) -> None:
    nodes = await cluster(3)
    commands = [a_task() for _ in range(50)]
    for command in commands:
        await nodes.follower().propose(command)

    for node_id in list(nodes.replicas):
        await nodes.stop(node_id)
    for node_id in nodes.addresses:
        await nodes.start(node_id)

    for command in commands:
        answered = await nodes.replicas["node1"].read(GetTask(command.tasks[0].id))
        assert answered.value is not None


async def test_a_node_that_is_no_member_is_told_so(tmp_path: Path) -> None:
    settings = ReplicaSettings(
        node_id="node9", members={"node1": "127.0.0.1:1"}, data=tmp_path, http=""
    )

    with pytest.raises(ConfigurationError, match="node9"):
        await Replica.start(settings)


class FullDirectory(Directory):
    """A real directory on a full disk: no file can be created."""

    def open_draft(self) -> Draft:
        raise OSError(errno.ENOSPC, "No space left on device")


class FullHost(RealHost):
    def open_storage(self, path: Path) -> Directory:
        return FullDirectory(path)


async def test_a_full_disk_is_told_of_as_one_at_the_first_start(tmp_path: Path) -> None:
    members = {"node1": "127.0.0.1:0"}
    settings = ReplicaSettings(node_id="node1", members=members, data=tmp_path / "node1", http="")

    with pytest.raises(StorageError, match="node1: No space left"):
        await Replica.start(settings, FullHost())

    Directory(tmp_path / "node1").close()  # The failed start has released the lock.


async def test_a_node_keeps_no_more_events_than_its_setting_allows(cluster) -> None:
    leader = (await cluster(1, kept_events=2)).leader()

    for task_id in "abcd":
        await leader.propose(a_task(task_id))

    history = leader._parts.watches._history
    assert [history[number][0].task_id for number in range(history.first, history.end)] == [*"cd"]
