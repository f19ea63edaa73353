"""A leader whose timers always have a command on its way still does its other duties."""

from collections.abc import Iterator

import pytest

from quorate.base.values.new_task import NewTask, TaskSpec
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.timing import Timing
from quorate.cluster.replication.upkeep import SILENCE_SECONDS
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition, Schedules
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.chaos.simulation.stage import Stage

# The leader checks every 0.1 s, and a commit takes about 0.1 s. This limit allows twice the sum.
REACTION_SECONDS = 0.4


pytestmark = pytest.mark.parametrize(
    "stage", [0, pytest.param(1, marks=pytest.mark.long)], indirect=True
)


@pytest.fixture
def stage(request: pytest.FixtureRequest) -> Iterator[Stage]:
    made = Stage(request.param, latency=(0.04, 0.05))
    yield made
    made.close()


def test_workers_are_suspended_and_resumed_in_time(stage: Stage) -> None:
    leader = stage.form()
    follower = stage.others(leader)[0]
    machine = leader.replica.machine
    register = Register("worker", "worker", ("other",), (), (), 1, follower.name)
    stage.call(follower, lambda replica: replica.propose(register))
    stage.wait(lambda: machine.worker_nodes == {follower.name: False}, within=2.0)
    _keep_timers_busy(stage, leader)

    follower.kill()
    assert _happens_under_load(
        stage,
        leader,
        lambda: machine.worker_nodes[follower.name],
        SILENCE_SECONDS + REACTION_SECONDS,
    )
    follower.start()
    stage.wait(lambda: follower.name in leader.replica._parts.driver.mesh.connections, within=3.0)

    assert _happens_under_load(
        stage, leader, lambda: not machine.worker_nodes[follower.name], REACTION_SECONDS
    )


def test_a_new_schedule_is_planned_in_time(stage: Stage) -> None:
    leader = stage.form()
    machine = leader.replica.machine
    stage.wait(lambda: machine.version == NEWEST_VERSION, within=2.0)
    _keep_timers_busy(stage, leader)
    definition = Definition(
        Timing(every_ms=1_000), b"", TaskSpec("echo", "text/plain", schedule="s")
    )

    put = stage.call(leader, lambda replica: replica.propose(PutSchedule("s", definition)))
    stage.wait(lambda: put.is_acknowledged, within=1.0)

    assert machine.state.of(Schedules).unplanned
    assert _happens_under_load(
        stage, leader, lambda: not machine.state.of(Schedules).unplanned, REACTION_SECONDS
    )


def _keep_timers_busy(stage, leader) -> None:
    """For ten seconds, let tasks become due faster than the leader can commit."""
    tasks = tuple(
        NewTask.of(f"task-{ms}", "echo", b"", "text/plain", delay_ms=ms)
        for ms in range(20, 10_000, 20)
    )
    stage.call(leader, lambda replica: replica.propose(Submit(tasks)))
    stage.run(0.5)


def _happens_under_load(stage, leader, holds, seconds) -> bool:
    """Like `Stage.happens`, while submissions make the leader tick every few milliseconds."""
    until = stage.world.now + seconds
    while not holds() and stage.world.now < until:
        stage.submit(leader, f"load-{len(stage.fates)}")
        stage.run(0.003)
    return holds()
