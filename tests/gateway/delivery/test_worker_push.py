"""If events are missed, the gateway reads the state to find out what to push to a worker."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
import pytest_asyncio

from quorate.base.values.new_task import NewTask
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.scheduling.commands import Drain, Leave, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Cancel, Release, Submit
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.delivery.worker_push import UNSENT_BYTES_MAX, Pusher
from quorate.gateway.schema.outcomes import accepted
from quorate.protocol.wire import frames
from quorate.protocol.wire.frames import PushFrame
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.send_buffer import SendBuffer

pytestmark = pytest.mark.asyncio(loop_scope="module")

WAIT_SECONDS = 10.0


class Receiver:
    """Runs a `Pusher` without giving it any events, and collects the frames that it sends."""

    def __init__(self, replica: Replica, worker_id: str) -> None:
        self.replica = replica
        self.worker_id = worker_id
        self._buffer = SendBuffer()
        self._messages: asyncio.Queue[PushFrame] = asyncio.Queue()
        self.pusher = Pusher(replica, worker_id, self._buffer)
        self.tasks = [
            asyncio.create_task(self.pusher.run(Notifier())),
            asyncio.create_task(self._buffer.run(self._send)),
        ]

    async def next(self) -> Any:
        """The next frame, as kind and content."""
        async with asyncio.timeout(WAIT_SECONDS):
            return tuple(await self._messages.get())

    async def _send(self, message: bytes) -> None:
        for pushed in frames.read_server_frames(message):
            assert isinstance(pushed, PushFrame)
            self._messages.put_nowait(pushed)

    async def tokens(self) -> dict[str, int]:
        """The current leases, by task."""
        leases = (await self.replica.read(WorkerLeases(self.worker_id))).value
        return {lease.task_id: lease.token for lease in leases}


@pytest_asyncio.fixture(loop_scope="module")
async def receiver(replica: Replica, queue: str) -> AsyncIterator[Receiver]:
    """A worker with three slots for the test's own queue, without any events."""
    register = Register(new_id(), "w", (queue,), (), (), 3, "node1")
    worker_id = accepted(await replica.propose(register)).reply.worker_id
    await replica.propose(Offer(worker_id, 2, 3, is_standing=True))
    receiver = Receiver(replica, worker_id)
    yield receiver
    for task in receiver.tasks:
        task.cancel()
    await asyncio.gather(*receiver.tasks, return_exceptions=True)


async def submit(replica: Replica, queue: str) -> str:
    """Submit a task and return its id."""
    task = NewTask.of(new_id(), "process", b"1", "application/json", queue=queue)
    await replica.propose(Submit((task,)))
    return task.id


async def test_leases_that_came_unheard_are_told_and_only_once(
    receiver: Receiver, replica: Replica, queue: str
) -> None:
    ids = [await submit(replica, queue) for _ in range(2)]
    receiver.pusher.restate(())
    kind, leases = await receiver.next()

    third = await submit(replica, queue)
    receiver.pusher.wake()
    _, later = await receiver.next()

    assert (kind, [lease["id"] for lease in leases]) == ("leased", ids)
    assert [lease["id"] for lease in later] == [third]


async def test_what_the_worker_names_is_not_told_again(
    receiver: Receiver, replica: Replica, queue: str
) -> None:
    known, unknown = [await submit(replica, queue) for _ in range(2)]

    receiver.pusher.restate([(await receiver.tokens())[known]])

    _, leases = await receiver.next()
    assert [lease["id"] for lease in leases] == [unknown]


async def test_ends_and_cancellations_that_came_unheard_are_told_in_one_frame(
    receiver: Receiver, replica: Replica, queue: str
) -> None:
    lost, cancelled = [await submit(replica, queue) for _ in range(2)]
    tokens = await receiver.tokens()
    await replica.propose(Offer(receiver.worker_id, 4, 0, is_standing=True))
    await replica.propose(Release(lost, tokens[lost]))
    await replica.propose(Cancel(cancelled))
    await replica.propose(Drain(receiver.worker_id))

    receiver.pusher.restate(tokens.values())

    orders = {"cancel": [cancelled], "lost": [tokens[lost]], "drain": True}
    assert await receiver.next() == ("orders", orders)


async def test_an_end_of_the_session_that_came_unheard_is_told_and_is_the_last_word(
    receiver: Receiver, replica: Replica
) -> None:
    await replica.propose(Leave(receiver.worker_id))

    receiver.pusher.restate(())

    assert await receiver.next() == ("gone", "worker_unknown")
    await asyncio.wait_for(receiver.tasks[0], WAIT_SECONDS)


async def test_a_list_of_leases_does_not_repeat_those_that_are_arriving(
    receiver: Receiver, replica: Replica, queue: str
) -> None:
    ids = [await submit(replica, queue) for _ in range(2)]
    receiver.pusher.restate(())
    await receiver.next()

    receiver.pusher.restate((), arriving_after=(await receiver.tokens())[ids[0]])

    assert [lease["id"] for lease in (await receiver.next())[1]] == ids[:1]


async def test_no_lease_is_read_while_much_waits_for_the_link(
    receiver: Receiver, replica: Replica, queue: str
) -> None:
    receiver.tasks[1].cancel()
    receiver._buffer.put(bytes(UNSENT_BYTES_MAX))
    await submit(replica, queue)

    receiver.pusher.wake()
    await submit(replica, queue)

    assert receiver._buffer.size == UNSENT_BYTES_MAX
