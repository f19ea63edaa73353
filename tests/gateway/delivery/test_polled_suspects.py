"""A worker that never waits in its lease requests also gets the tasks that lost their workers."""

from quorate.base.values.new_task import NewTask
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.gateway.delivery.long_poll import PollRequest, Polls
from quorate.gateway.delivery.notifier import Notifier
from quorate.protocol.wire.ids import new_id
from tests.ports import next_port


async def test_a_suspect_is_leased_to_a_request_without_a_wait(tmp_path):
    members = {"node1": f"127.0.0.1:{next_port()}"}
    replica = await Replica.start(
        ReplicaSettings(node_id="node1", members=members, data=tmp_path, http="h:1")
    )
    try:
        await replica.upgrade()
        task = NewTask.of(new_id(), "process", b"1", "application/json")
        await replica.propose(Submit((task,)))
        polls, given = Polls(replica, Notifier()), []

        for _ in range(3):
            worker = Register(new_id(), "w", ("default",), (), (), 1, "node1")
            await replica.propose(worker)
            given += (await polls.lease(worker.worker_id, PollRequest(1, 0, None))).reply
            while (await replica.read(GetTask(task.id))).value.status == "processing":
                replica._parts.sequencer._clock_base_ms += 60_000  # The worker's session expires.
                await replica.propose(Tick())
    finally:
        await replica.stop()

    assert [lease.task_id for lease in given] == [task.id] * 3
