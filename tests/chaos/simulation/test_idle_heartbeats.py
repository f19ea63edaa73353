"""Which heartbeats wait for a round, on real replicas with a virtual clock."""

import pytest

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.chaos.simulation.stage import Stage

WORKERS = ("first", "a", "b", "c")


class Fleet(Stage):
    """Idle workers on one node."""

    def __init__(self):
        super().__init__(nodes=1)
        self.home = self.form()
        self.run(0.5)  # The cluster switches to the newest rules.
        self.machine = self.home.replica.machine
        self.interval = self.machine.heartbeat_ms / 1000
        self.propose(*[Register(id_, id_, ("default",), (), (), 1, "node1") for id_ in WORKERS])

    def propose(self, *commands):
        for command in commands:
            self.call(self.home, lambda replica, command=command: replica.propose(command))
        self.run(0.004)

    def beat(self, worker_id, lease_tokens=(), node="node1", **fields):
        async def send(replica):
            heartbeat = Heartbeat(worker_id, lease_tokens, node, **fields)
            return await replica.propose(await replica.idle_heartbeats.wait_for_round(heartbeat))

        fate = self.call(self.home, send)
        self.run(0.004)
        return fate

    def begin_round(self):
        self.run(self.interval)
        assert self.beat("first").is_acknowledged


@pytest.fixture
def fleet():
    fleet = Fleet()
    yield fleet
    fleet.home.kill()


def test_routine_heartbeats_share_an_entry_that_records_them(fleet):
    fleet.begin_round()

    fates = [fleet.beat(worker_id) for worker_id in "abc"]
    fleet.run(fleet.interval / 20)

    assert {fate.value.index for fate in fates} == {fleet.machine.applied_index}
    seen = {id_: fleet.machine.answer(GetWorker(id_)).last_heartbeat_ms for id_ in WORKERS}
    assert seen["first"] < seen["a"] == seen["b"] == seen["c"]


@pytest.mark.parametrize("news", [{"lease_tokens": (7,)}, {"node": "other"}, {"blocked_slots": 1}])
def test_a_heartbeat_with_news_does_not_wait(fleet, news):
    fleet.begin_round()

    assert fleet.beat("a", **news).is_acknowledged


def test_the_heartbeat_of_a_worker_with_a_lease_does_not_wait(fleet):
    fleet.propose(Offer("a", 1, 1, is_standing=True), Submit((NewTask.of("t", "t", b"", ""),)))
    fleet.begin_round()

    assert fleet.beat("a").is_acknowledged


def test_neither_an_early_nor_a_late_heartbeat_waits(fleet):
    fleet.begin_round()
    fleet.begin_round()

    assert fleet.beat("first").is_acknowledged
    assert fleet.beat("a").is_acknowledged
