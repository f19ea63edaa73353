"""Log compaction just after a truncation, a snapshot, or a change of the snapshot's sender."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.chaos.simulation.stage import Stage, engine


@pytest.fixture
def stage() -> Iterator[Stage]:
    stage = Stage(segment_bytes=1_000)
    yield stage
    stage.close()


def test_a_log_cut_between_what_was_dropped_and_what_came_instead_is_whole(stage: Stage) -> None:
    """Compaction must remove the files of overwritten entries together with their replacements.

    In this test, the overwritten entries reach a higher index than the entries that replaced them.
    """
    deposed = stage.form()
    stage.cut_off(deposed)
    stage.submit_each(deposed, "alone", 40, timeout_seconds=0.5)
    leader = stage.wait_leader(stage.others(deposed))
    stage.plug(*stage.nodes)
    kept = stage.submit_each(leader, "kept", 25, every=0.01)
    stage.wait(lambda: all(fate.is_acknowledged for fate in kept), within=5.0)
    stage.wait(lambda: stage.has(deposed, kept), within=5.0)

    stage.take_snapshot(deposed)
    deposed.kill()
    deposed.start()

    stage.verify()


def test_a_snapshot_that_took_too_long_cuts_nothing_off_a_newer_ones_log(stage: Stage) -> None:
    """A node installs a snapshot from the leader while it still writes its own."""
    leader = stage.form()
    slow, other = stage.others(leader)
    stage.do("slow_disk", slow.name, 2.0, 2.0)
    own = stage.call(slow, lambda replica: replica._snapshots.take())
    stage.run(0.01)
    stage.do("mend_disks")
    stage.cut_off(slow)
    stage.submit_each(leader, "missed", 20)
    stage.take_snapshot(leader)
    stage.plug(*stage.nodes)
    first = engine(leader).log.first_index
    stage.wait(lambda: engine(slow).log.first_index == first, within=1.5)
    stage.run(1.5)

    stage.isolate(other)
    stage.do("mute", slow.name)  # Its answers are blocked: nothing is committed.
    stage.submit_each(leader, "after", 80, timeout_seconds=0.5)
    assert not own.is_ended
    stage.wait(lambda: own.is_ended, within=1.0)

    assert engine(slow).log.first_index == first
    stage.verify()


def test_a_leader_that_is_back_sends_the_snapshot_that_another_had_begun_to_send(
    stage: Stage,
) -> None:
    """When a receiver switches to another sender, the first sender's transfer ends, too."""
    leader = stage.form()
    behind, other = stage.others(leader)
    stage.cut_off(behind)
    missed = stage.submit_each(leader, "missed", 20)
    stage.wait(lambda: stage.has(other, missed), within=1.0)
    for node in (leader, other):
        stage.take_snapshot(node)
    stage.do("slow_disk", behind.name, 1.5, 1.5)
    stage.plug(*stage.nodes)
    stage.wait(lambda: sender_to(behind) == leader.name, within=1.0)
    stage.run(0.01)
    stage.do("mend_disks")  # The write in progress stays slow, so nothing is answered yet.

    for now, successor in ((leader, other), (other, leader)):
        stage.call(now, lambda replica, to=successor.name: replica.change_leader(to))
        stage.wait(lambda to=successor.name: sender_to(behind) == to, within=1.0)

    stage.wait(lambda: stage.has(behind, missed), within=5.0)
    stage.verify()


def sender_to(node: SimulatedNode) -> str | None:
    """The node that *node* receives a snapshot from."""
    assert node.replica is not None
    transfer = node.replica._snapshots._receiver._transfer
    return None if transfer is None else transfer.peer


def test_a_value_leaves_the_newest_entry_of_an_idle_cluster(stage: Stage) -> None:
    for node in stage.nodes:
        node.configure(erase_seconds=6.0)
    leader = stage.form()
    stage.submit(leader, "erased")
    stage.run(0.1)
    stage.call(leader, lambda replica: replica.propose(Cancel("erased")))
    stage.run(0.1)
    stage.submit(leader, "erased", payload=b"a secret")  # It is in no state, but in the log.

    stage.run(6.0)

    files = [each for node in stage.nodes for each in node.host.disk.files.items()]
    assert all(fate.is_acknowledged for fate in stage.fates)
    assert not [name for name, file in files if b"a secret" in file.content]
