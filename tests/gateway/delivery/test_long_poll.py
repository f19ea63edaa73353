"""Long polls that are interrupted at the worst moments, on a real replica."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from quorate.base.values.events import Event
from quorate.base.values.new_task import NewTask
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.scheduling.queries import GetWorker, WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Cancel, Submit
from quorate.gateway.delivery.long_poll import PollRequest, Polls
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.schema.outcomes import accepted
from quorate.protocol.wire.ids import new_id

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module")
async def polls(replica: Replica) -> AsyncIterator[Polls]:
    """The long polls of a gateway, with the reader that notifies them of events."""
    notifier = Notifier()
    reader = asyncio.create_task(notifier.run(replica))
    yield Polls(replica, notifier)
    reader.cancel()
    await asyncio.gather(reader, return_exceptions=True)


@pytest_asyncio.fixture(loop_scope="module")
async def worker_id(replica: Replica, queue: str) -> str:
    """A worker with four slots for the test's own queue."""
    command = Register(new_id(), "w", (queue,), (), (), 4, "node1")
    return accepted(await replica.propose(command)).reply.worker_id


def task_in(queue: str) -> NewTask:
    """Create a task for the queue."""
    return NewTask.of(new_id(), "process", b"1", "application/json", queue=queue)


async def begun(replica: Replica, index: int) -> None:
    """Wait for the entry after *index*, which contains the offer of the new poll."""
    await replica.read(GetWorker(""), consistency=Consistency.STALE, min_index=index + 1)


@pytest.mark.parametrize("turns", range(12))
async def test_whenever_its_caller_hangs_up_a_task_is_not_lost(
    replica: Replica, polls: Polls, worker_id: str, queue: str, turns: int
) -> None:
    index = replica.status().applied_index
    polling = asyncio.create_task(polls.lease(worker_id, PollRequest(4, 60, None)))
    await begun(replica, index)
    task = task_in(queue)
    await replica.propose(Submit((task,)))  # The task is leased to the waiting poll.

    # In each iteration, the loop advances by one step, and the client disconnects at another
    # moment.
    for _ in range(turns):
        await asyncio.sleep(0)
    polling.cancel()
    await asyncio.gather(polling, return_exceptions=True)
    await polls.close()

    held = (await replica.read(WorkerLeases(worker_id))).value
    view = (await replica.read(GetTask(task.id))).value
    assert polling.cancelled()
    assert held == ()
    assert view is not None
    assert (view.status, view.attempts) == ("pending", 0)


async def test_a_poll_beats_the_offers_of_every_poll_before_it(
    replica: Replica, polls: Polls, worker_id: str, queue: str
) -> None:
    counts = []
    for _ in range(3):
        given = await polls.lease(worker_id, PollRequest(1, 0, None))
        counts.append(len(given.reply))
        await replica.propose(Submit((task_in(queue),)))

    assert counts == [0, 1, 1]


async def test_what_one_answer_has_no_room_for_goes_back_at_once(
    replica: Replica, polls: Polls, worker_id: str, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.gateway.delivery.long_poll.RESPONSE_BYTES_MAX", 10_000)
    ids = [new_id() for _ in range(3)]
    for id_ in ids:
        task = NewTask.of(id_, "process", b"1" * 2_500, "application/json", queue=queue)
        await replica.propose(Submit((task,)))

    given = await polls.lease(worker_id, PollRequest(4, 0, None))
    await polls.close()

    left = (await replica.read(GetTask(ids[2]))).value
    assert [lease.task_id for lease in given.reply] == ids[:2]
    assert left is not None
    assert (left.status, left.attempts) == ("pending", 0)


async def test_an_offer_of_another_node_ends_what_this_one_gives(
    replica: Replica, polls: Polls, worker_id: str, queue: str
) -> None:
    index = replica.status().applied_index
    polling = asyncio.create_task(polls.lease(worker_id, PollRequest(1, 60, None)))
    await begun(replica, index)
    elsewhere = Offer(worker_id, 1 << 60, 1, is_standing=False)
    await replica.propose(elsewhere)

    await replica.propose(Submit((task_in(queue),)))
    given = await polling
    given_elsewhere = accepted(await replica.propose(elsewhere)).reply.leases

    assert given.reply == ()
    assert len(given_elsewhere) == 1


async def test_a_turn_that_does_not_come_in_time_is_no_error(
    replica: Replica, polls: Polls, worker_id: str
) -> None:
    index = replica.status().applied_index
    polling = asyncio.create_task(polls.lease(worker_id, PollRequest(1, 60, None)))
    await begun(replica, index)

    given = await polls.lease(worker_id, PollRequest(1, 0.01, None))

    assert given.reply == ()
    assert given.index > index
    polling.cancel()
    await asyncio.gather(polling, return_exceptions=True)
    await polls.close()


async def test_a_bell_rings_for_its_own_task_and_only_at_its_end() -> None:
    notifier = Notifier()

    with notifier.task_ending("a") as wakeup:
        notifier.dispatch(Event(1, 0, 1, 0, "leased", task_id="a", status="processing"))
        notifier.dispatch(Event(2, 0, 1, 0, "completed", task_id="b", status="completed"))
        assert not await wakeup.wait(0)
        notifier.dispatch(Event(3, 0, 1, 0, "completed", task_id="a", status="completed"))
        assert await wakeup.wait(float("inf"))

    assert wakeup.index == 3


async def test_a_stopping_node_rings_every_bell_and_those_hung_up_later() -> None:
    notifier = Notifier()

    with notifier.task_ending("a") as early:
        notifier.close()
        with notifier.worker_leasing("w") as late:
            assert await early.wait(float("inf"))
            assert await late.wait(float("inf"))


class Failing:
    """A subscriber that raises an exception."""

    def __init__(self) -> None:
        self.failed = asyncio.Event()

    def on_event(self, _event: Event) -> None:
        """Raise an exception."""
        self.failed.set()
        raise ZeroDivisionError

    def wake(self) -> None:
        """Do nothing."""


async def test_a_subscriber_that_fails_leaves_nobody_else_waiting(
    replica: Replica, queue: str, caplog: pytest.LogCaptureFixture
) -> None:
    notifier = Notifier()
    reader = asyncio.create_task(notifier.run(replica))
    worker_id, task = new_id(), task_in(queue)
    failing = Failing()
    with notifier.subscribed(worker_id, failing):
        await asyncio.sleep(0)  # Let the reader start.
        await replica.propose(Register(worker_id, "w", (queue,), (), (), 1, "node1"))
        await asyncio.wait_for(failing.failed.wait(), 10)
    with notifier.task_ending(task.id) as wakeup:
        await replica.propose(Submit((task,)))
        await replica.propose(Cancel(task.id))
        is_woken = await wakeup.wait(asyncio.get_running_loop().time() + 10)
    reader.cancel()
    await asyncio.gather(reader, return_exceptions=True)

    assert is_woken
    assert "an event subscriber failed" in caplog.text
