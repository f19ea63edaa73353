"""Snapshots that are sent, taken during a crash, or damaged."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from quorate.base import crash_points
from quorate.base.errors import OutcomeUnknown, StorageDamaged
from quorate.cluster.replica import Replica
from tests.chaos.simulation.stage import engine


def test_snapshot_chunks_do_not_move_the_commit_index(stage):
    """D1. An isolated leader with an uncommitted tail receives a snapshot in chunks."""
    leader = stage.form()
    stage.submit_each(leader, "base", 5)
    stage.run(1.0)
    stage.cut_off(leader)
    lost = stage.submit_each(leader, "lost", 5)
    stage.run(0.2)
    committed = engine(leader).commit_index
    successor = stage.wait_leader(stage.others(leader))
    stage.submit_each(successor, "new", 50)
    stage.run(1.0)
    stage.take_snapshot(successor)
    seen: list[int] = []

    def watch(_source: str, target: str, kind: str, _content: object) -> bool:
        if kind == "frame" and target == leader.name:
            seen.append(engine(leader).commit_index)
        return True

    stage.gate = watch
    stage.do("heal")
    stage.wait(lambda: engine(leader).applied_index > committed, within=5.0)

    assert len(seen) >= 2
    assert set(seen) == {committed}
    stage.verify()
    assert all(isinstance(fate.error, OutcomeUnknown) for fate in lost)
    assert not stage.committed().keys() & {fate.tag for fate in lost}


def test_a_proposal_behind_an_installed_snapshot_ends(stage):
    """D9. A follower receives its own command only as part of a snapshot."""
    leader = stage.form()
    follower, _ = stage.others(leader)
    stage.gate = lambda _source, target, kind, content: (
        kind != "append_entries" or target != follower.name or not content["entries"]
    )
    forwarded = stage.submit(follower, "forwarded")
    stage.run(0.3)
    stage.submit_each(leader, "later", 20)
    stage.run(0.5)
    stage.take_snapshot(leader)
    assert not forwarded.is_ended
    stage.gate = None

    stage.wait(lambda: stage.has(follower, [forwarded]), within=2.0)

    stage.wait(lambda: forwarded.is_ended, within=0.1)
    assert isinstance(forwarded.error, OutcomeUnknown)
    stage.verify()
    assert stage.committed()["forwarded"] == 1


def test_a_snapshot_newer_than_the_beginning_of_the_log_keeps_the_tail(stage):
    """D4. A node dies after it has renamed its snapshot and before it compacts its log."""
    leader = stage.form()
    follower, laggard = stage.others(leader)
    stage.cut_off(laggard)
    stage.submit_each(leader, "before", 10)
    stage.run(1.0)
    follower.host.disk.sync_seconds = (0.02, 0.02)  # So that the snapshot takes some time.
    with _armed("snapshot.taken", follower.kill):
        stage.call(follower, _take_snapshot)
        acknowledged = stage.submit_each(leader, "during", 20, every=0.0005)
        stage.wait(lambda: all(fate.is_acknowledged for fate in acknowledged), within=2.0)
        stage.wait(lambda: not follower.is_up, within=2.0)
    follower.host.disk.sync_seconds = (0.0003, 0.001)
    stage.unplug(leader, follower)
    leader.kill()
    snapshots = [name for name in follower.host.disk.files if name.endswith(".snapshot")]
    assert len(snapshots) == 1
    follower.start()
    stage.run(0.01)

    assert int(snapshots[0].split("-")[0]) < engine(follower).log.last_index
    stage.plug(follower, laggard)
    successor = stage.wait_leader([follower, laggard])
    stage.wait(lambda: stage.has(successor, acknowledged), within=1.0)
    stage.verify()


@pytest.mark.parametrize("harm", ["emptied", "missing", "flipped"])
def test_a_damaged_snapshot_stops_the_node_and_is_named(make_stage, harm):
    """D6. A node's snapshot is unreadable, and its log alone cannot rebuild the state."""
    stage = make_stage(segment_bytes=500)
    leader = stage.form()
    acknowledged = stage.submit_each(leader, "kept", 100)
    stage.run(1.0)
    for node in stage.nodes:
        stage.take_snapshot(node)
    stage.submit_each(leader, "after", 10)
    stage.run(0.5)
    follower = stage.others(leader)[0]
    follower.kill()
    files = follower.host.disk.files
    name = next(name for name in files if name.endswith(".snapshot"))
    match harm:
        case "emptied":
            del files[name].content[:]
        case "missing":
            del files[name]
        case "flipped":
            files[name].content[len(files[name].content) // 2] ^= 1
    stage.may_fail.add(follower.name)

    follower.start()
    stage.run(0.5)

    assert not follower.is_up
    assert isinstance(stage.failures[follower.name], StorageDamaged)
    named = name if harm != "missing" else "a snapshot is missing"
    assert named in str(stage.failures[follower.name])
    stage.submit_each(leader, "meanwhile", 5)
    follower.renew()  # Apply the repair that the error message recommends.
    stage.verify()
    assert stage.has(follower, acknowledged)


@contextmanager
def _armed(point: str, do: Callable[[], None]) -> Iterator[None]:
    """Call *do* whenever the crash point *point* is passed."""
    crash_points.arm(lambda name: do() if name == point else None)
    try:
        yield
    finally:
        crash_points.arm(None)


async def _take_snapshot(replica: Replica) -> None:
    await replica._snapshots.take()
