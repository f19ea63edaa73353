"""The leader's wall clock jumps forward, and followers are slow to report their own clocks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.clock import CLOCK_REPLY_MS, TOLERANCE_MS
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from tests.chaos.simulation.stage import Stage
from tests.workloads.clocks.invariants import HostClocks

HOUR_MS = 3_600_000


@pytest.fixture
def stage() -> Iterator[Stage]:
    with closing(Stage()) as stage:
        yield stage


def formed(stage: Stage) -> list[SimulatedNode]:
    """Start the cluster, and return its nodes, the leader first."""
    leader = stage.form()
    stage.wait(lambda: leader.replica.machine.version == NEWEST_VERSION, within=5.0)
    return [leader, *stage.others(leader)]


def date_of_a_new_task(stage: Stage, leader: SimulatedNode, *, within: float) -> int:
    fate = stage.submit(leader, "new")
    stage.wait(lambda: fate.is_acknowledged, within=within)
    return leader.replica.machine.answer(GetTask("new")).created_at_ms


def test_the_leader_waits_for_the_clock_that_decides(stage: Stage) -> None:
    leader, _, slow = formed(stage)
    stage.do("slow_way", slow.name, leader.name, 0.1, 0.1)
    stage.cluster.watcher(HostClocks).note_skew(stage.nodes, is_majority=True)
    leader.host.skew_ms = slow.host.skew_ms = HOUR_MS
    earliest_ms = leader.host.wall_ms() - TOLERANCE_MS

    assert date_of_a_new_task(stage, leader, within=0.5) >= earliest_ms


def test_readings_from_before_the_jump_do_not_count(stage: Stage) -> None:
    leader, *followers = formed(stage)
    leaders = stage.leaders()
    late_seconds = CLOCK_REPLY_MS / 1000 + 0.1
    for follower in followers:
        stage.do("slow_way", follower.name, leader.name, late_seconds, late_seconds)
    stage.do("skew_all", HOUR_MS)
    earliest_ms = leader.host.wall_ms() - TOLERANCE_MS

    assert date_of_a_new_task(stage, leader, within=5.0) >= earliest_ms
    assert stage.leaders() == leaders


def test_a_silent_follower_delays_a_write_only_briefly(stage: Stage) -> None:
    leader, right, silent = formed(stage)
    stage.isolate(silent)
    stage.do("skew", leader.name, HOUR_MS)

    date_ms = date_of_a_new_task(stage, leader, within=CLOCK_REPLY_MS / 1000 + 0.05)

    assert abs(date_ms - right.host.wall_ms()) <= TOLERANCE_MS
