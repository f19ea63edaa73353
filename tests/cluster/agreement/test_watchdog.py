"""Real replicas with a bug on some or all of them."""

from __future__ import annotations

import asyncio
import json
from contextlib import ExitStack

import pytest

from quorate.base.errors import (
    EntryRaised,
    NoQuorum,
    NotCaughtUp,
    OutcomeUnknown,
    StorageError,
)
from quorate.base.values.new_task import NewTask
from quorate.chaos.simulation.bugs.patching import replace_entry
from quorate.cluster.agreement import watchdog
from quorate.cluster.replication.status import Role
from quorate.cluster.results import Consistency
from quorate.cluster.snapshots import file
from quorate.cluster.snapshots.offline import Until, read_directory
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.tasks.commands import Submit, Submitted
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.conftest import a_task
from tests.waiting import wait_until


@pytest.fixture(autouse=True)
def _quick_reports(monkeypatch):
    monkeypatch.setattr(watchdog, "REPORT_SECONDS", 0.03)
    monkeypatch.setattr(watchdog, "DISPUTE_SECONDS", 0.2)


def raises(state, command, original):
    original(state, command)
    raise KeyError(4711)


def forgets(_state, _command, _original):
    return Submitted(())


def miscounts(state, command, original):
    """No event and no reply shows this."""
    state.tables.tally.completed_ever += 1
    return original(state, command)


@pytest.fixture
def plant():
    """Let some replicas, or all, run a bug when a task of the type `odd` is submitted."""
    with ExitStack() as stack:

        def plant(bug, *replicas):
            def make(declared):
                def submit(state, command):
                    is_here = not replicas or any(state is r.machine.state for r in replicas)
                    if is_here and command.tasks[0].spec.type == "odd":
                        return bug(state, command, declared.handler)
                    return declared.handler(state, command)

                return declared._replace(handler=submit)

            replace_entry(stack, COMMANDS, Submit, make)

        plant.mend = stack.close
        yield plant


def odd(task_id="odd-1", payload=b"1"):
    return Submit((NewTask.of(task_id, "odd", payload, "application/json"),))


def trouble(replica):
    return replica.status().trouble


async def halt_all(nodes, plant):
    plant(raises)
    with pytest.raises(OutcomeUnknown):
        await nodes.leader().propose(odd())
    await wait_until(lambda: all(map(trouble, nodes.replicas.values())))
    return trouble(nodes.replicas["node1"])


@pytest.mark.parametrize("size", [1, 3])
async def test_all_nodes_halt_at_an_entry_that_raises_and_say_where(cluster, plant, caplog, size):
    nodes = await cluster(size)
    before = await nodes.leader().propose(a_task())

    found = await halt_all(nodes, plant)

    assert found.index > before.index
    assert f"entry {found.index}, which raised KeyError in the command submit" in found.message
    assert found.error == "KeyError(4711)"
    assert "raise KeyError(4711)" in found.traceback
    assert found.suspects[0] == "new tasks of the type odd"
    assert "KeyError: 4711" in caplog.text
    # A node learns from its leader's next report that the leader has halted too.
    await wait_until(lambda: not any(each.status().has_quorum for each in nodes.replicas.values()))
    for replica in nodes.replicas.values():
        assert replica.status().applied_index == found.index - 1
        assert not replica.usage().evidence_files


@pytest.mark.slow
async def test_a_halted_node_neither_serves_nor_saves_its_half_applied_state(cluster, plant):
    nodes = await cluster(3, snapshot_entries=2)
    found = await halt_all(nodes, plant)

    for replica in nodes.replicas.values():
        with pytest.raises(NotCaughtUp, match="out of service"):
            await replica.read(GetTask("odd-1"), consistency=Consistency.STALE)
        with pytest.raises(NotCaughtUp, match="out of service"):
            await replica.read_now(GetTask("odd-1"))
        with pytest.raises(NoQuorum, match="out of service"):
            await replica.propose(a_task())
        with pytest.raises(NotCaughtUp, match="out of service"):
            async with replica.copy():
                pass
        await replica._snapshots.take()
    await nodes.close()

    for node_id in nodes.addresses:
        saved = read_directory(nodes.data / node_id, Until(found.index)).machine
        assert saved.answer(GetTask("odd-1")) is None


@pytest.mark.slow
async def test_nodes_halt_at_the_same_entry_after_a_restart_until_they_are_mended(cluster, plant):
    nodes = await cluster(3)
    found = await halt_all(nodes, plant)
    await nodes.close()

    for node_id in nodes.addresses:
        await nodes.start(node_id)
    await wait_until(lambda: all(map(trouble, nodes.replicas.values())))
    assert {trouble(each).index for each in nodes.replicas.values()} == {found.index}
    await nodes.close()
    plant.mend()
    for node_id in nodes.addresses:
        await nodes.start(node_id)

    assert (await nodes.replicas["node1"].read(GetTask("odd-1"))).value is not None


async def test_the_state_before_an_entry_that_raises_can_be_read(cluster, plant):
    nodes = await cluster(1)
    for _ in range(50):
        await nodes.leader().propose(a_task())
    found = await halt_all(nodes, plant)
    await nodes.close()

    with pytest.raises(EntryRaised, match=rf"KeyError\(4711\).* --until {found.index}$"):
        read_directory(nodes.data / "node1")
    saved = read_directory(nodes.data / "node1", Until(found.index))

    assert saved.place.log_index == found.index - 1
    assert sum(dict(saved.machine.answer(GetCounts()).by_status).values()) == 50


async def test_a_point_that_a_directory_does_not_have_is_refused(cluster):
    nodes = await cluster(1, tail_entries=0, segment_bytes=100)
    first = await nodes.leader().propose(a_task())
    for _ in range(5):
        last = await nodes.leader().propose(a_task())
    await nodes.leader()._snapshots.take()
    await nodes.close()

    with pytest.raises(StorageError, match=f"oldest snapshot .* contains entry {last.index} of 20"):
        read_directory(nodes.data / "node1", Until(first.index))
    with pytest.raises(StorageError, match="oldest snapshot"):
        read_directory(nodes.data / "node1", Until(date_ms=1_000))
    with pytest.raises(StorageError, match=f"ends at entry {last.index}"):
        read_directory(nodes.data / "node1", Until(last.index + 1))


@pytest.mark.slow
@pytest.mark.parametrize("role", ["follower", "leader"])
@pytest.mark.parametrize("bug", [raises, forgets])
async def test_a_node_that_is_alone_with_its_bug_heals_from_the_majority(cluster, plant, bug, role):
    nodes = await cluster(3)
    victim = getattr(nodes, role)()
    other = next(each for each in nodes.replicas.values() if each is not victim)
    incarnation = victim._engine.incarnation
    plant(bug, victim)

    await other.propose(odd(payload=b"7" * 2_000))
    await wait_until(lambda: victim.status().heals and not trouble(victim))

    assert (await victim.read(GetTask("odd-1"))).value.payload == b"7" * 2_000
    assert victim.status().role is Role.FOLLOWER
    assert victim._engine.incarnation == incarnation
    assert victim._engine.log.first_index == 1, "it has kept its log"
    assert [each.status().heals for each in nodes.replicas.values()].count(0) == 2
    await victim.propose(a_task())


@pytest.mark.slow
async def test_a_diverged_node_keeps_its_state_as_evidence(cluster, plant):
    nodes = await cluster(3)
    victim, leader = nodes.follower(), nodes.leader()
    await leader.propose(a_task("early"))
    plant(forgets, victim)

    await leader.propose(odd())
    await wait_until(lambda: victim.status().heals)
    await nodes.close()

    (report,) = (nodes.data / victim.node_id).glob("evidence-*.json")
    kept = read_backup(report.with_suffix(".backup")).machine
    assert json.loads(report.read_text())["trouble"]["kind"] == "diverged"
    assert kept.answer(GetTask("early")) is not None
    assert kept.answer(GetTask("odd-1")) is None


async def diverge_twice(nodes, plant):
    victim, leader = nodes.follower(), nodes.leader()
    plant(forgets, victim)
    await leader.propose(odd("first"))
    await wait_until(lambda: victim.status().heals)
    await leader.propose(odd("second"))
    await wait_until(lambda: trouble(victim) and victim.usage().evidence_files == 2)
    return victim


@pytest.mark.slow
async def test_a_node_that_diverges_again_stays_out_and_still_votes(cluster, plant):
    nodes = await cluster(3)
    victim = await diverge_twice(nodes, plant)

    await nodes.stop(nodes.leader().node_id)
    (healthy,) = (each for each in nodes.replicas.values() if each is not victim)
    await healthy.propose(a_task(), timeout_seconds=30)

    assert "stays out of service" in trouble(victim).message
    assert victim.status().leader == healthy.node_id
    assert victim.status().heals == 1


@pytest.mark.slow
async def test_a_node_that_is_out_passes_on_entries_that_only_it_has(cluster, plant):
    nodes = await cluster(3, election_seconds=0.2)
    victim = await diverge_twice(nodes, plant)
    leader = nodes.leader()
    (third,) = nodes.replicas.keys() - {victim.node_id, leader.node_id}
    await nodes.stop(third)
    await leader.propose(a_task("late"))
    await nodes.stop(leader.node_id)

    healthy = await nodes.start(third)

    assert (await healthy.read(GetTask("late"), timeout_seconds=30)).value is not None


@pytest.mark.slow
async def test_a_node_stays_out_across_restarts_until_its_evidence_is_removed(cluster, plant):
    nodes = await cluster(3)
    node_id = (await diverge_twice(nodes, plant)).node_id
    await nodes.stop(node_id)

    assert (await nodes.start(node_id)).is_out
    await nodes.stop(node_id)
    for path in (nodes.data / node_id).glob("evidence-*"):
        path.unlink()
    again = await nodes.start(node_id)

    assert (await again.read(GetTask("second"))).value is not None


@pytest.mark.slow
async def test_the_log_of_a_node_that_stays_out_does_not_grow_for_ever(cluster, plant):
    nodes = await cluster(3, snapshot_entries=20, tail_entries=2)
    victim = await diverge_twice(nodes, plant)

    for _ in range(30):
        last = await nodes.leader().propose(a_task())
    await wait_until(lambda: victim.usage().log_first > last.index - 25)

    assert victim.is_out
    assert victim.status().heals == 1


@pytest.mark.slow
async def test_a_difference_that_no_event_shows_is_found_in_the_whole_states(cluster, plant):
    nodes = await cluster(3, compare_seconds=1)  # A round cancels the digest of the one before.
    victim, leader = nodes.follower(), nodes.leader()
    await leader.propose(a_task())
    plant(miscounts, victim)
    await leader.propose(odd())

    async def healed():
        await leader.propose(a_task())
        return victim.status().heals

    await wait_until(healed, what="the heal")

    assert (await victim.read(GetCounts())).value.completed_ever == 0
    assert "whole state" in next((nodes.data / victim.node_id).glob("*.json")).read_text()


@pytest.mark.slow
async def test_without_a_majority_all_say_so_and_nothing_is_overwritten(cluster, plant):
    nodes = await cluster(3, snapshot_entries=5, tail_entries=0)
    leader, victim = nodes.leader(), nodes.follower()
    (third,) = nodes.replicas.keys() - {victim.node_id, leader.node_id}
    await nodes.stop(third)
    plant(forgets, leader)

    await victim.propose(odd())
    await wait_until(lambda: trouble(leader) and trouble(victim))
    for _ in range(12):
        await victim.propose(a_task())
    await wait_until(lambda: leader.usage().log_first > 10)
    late = await nodes.start(third)
    with pytest.raises(NotCaughtUp):  # A copy of the leader's state would outvote the right one.
        await late.read(GetCounts(), timeout_seconds=1)
    await wait_until(lambda: trouble(late))

    assert {trouble(each).kind for each in nodes.replicas.values()} == {"disputed"}
    assert (await victim.read(GetTask("odd-1"))).value is not None
    assert (await leader.read(GetTask("odd-1"))).value is None


async def test_halted_nodes_are_not_healed_from_a_minority(cluster, plant):
    nodes = await cluster(3)
    leader = nodes.leader()
    halted = [each for each in nodes.replicas.values() if each is not leader]
    plant(raises, *halted)

    await leader.propose(odd())
    await wait_until(lambda: all(map(trouble, halted)))
    await asyncio.gather(*(leader.propose(a_task()) for _ in range(3)))

    for replica in halted:
        assert "no majority that could heal it" in trouble(replica).message
        assert not file.names(replica.bodies.packs.storage)
