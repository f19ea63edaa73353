"""Submissions that arrive in one WebSocket message share a command, but not their outcomes."""

from __future__ import annotations

import asyncio

import msgpack
import pytest

from quorate.gateway.wire.frames import PROTOCOL
from quorate.gateway.wire.ids import new_id

pytestmark = pytest.mark.asyncio(loop_scope="module")

MINIMAL = {"prefer": "return=minimal"}
TRACED = MINIMAL | {"traceparent": f"00-{'a' * 32}-{'b' * 16}-00"}


def submission(number, extras=MINIMAL, **fields):
    return ["call", number, "submit", {"type": "t", "data": 1, **fields}, extras]


async def exchange(socket, frames, *, count=None):
    """Send *frames* in one message. Return the status, value and index of each reply by number."""
    await socket.send_bytes(msgpack.packb(frames))
    replies = {}
    async with asyncio.timeout(10):
        while len(replies) < (count or len(frames)):
            for _, number, *reply in msgpack.unpackb((await socket.receive()).data):
                replies[number] = reply
    return replies


@pytest.fixture
def connect(http):
    return lambda: http.ws_connect("/connect", protocols=[PROTOCOL])


@pytest.mark.parametrize(("extras", "size"), [(MINIMAL, 1), (MINIMAL, 30_000), (TRACED, 1)])
async def test_the_submissions_of_one_message_become_one_command(
    connect, http, queue, extras, size
):
    frames = [submission(n, extras, queue=queue, data="x" * size) for n in (1, 2, 3)]
    async with connect() as socket:
        replies = await exchange(socket, frames)
    (index,) = {index for _, _, index in replies.values()}

    async with http.get("/cluster/log", params={"from": index, "limit": 1}) as response:
        (entry,) = (await response.json())["entries"]

    # The leader may add commands of its own to any entry.
    (command,) = (each for each in entry["commands"] if each["op"] == "submit")
    assert len(command["tasks"]) == 3


async def test_a_grouped_call_gets_the_same_reply_as_a_separate_call(connect, queue):
    async def replies(extras):
        task_id = new_id()
        bodies = [{"id": task_id}, {"id": task_id}, {"id": task_id, "data": 2}, {"priority": "x"}]
        frames = [submission(n, extras, queue=queue, **body) for n, body in enumerate(bodies, 1)]
        async with connect() as socket:
            found = await exchange(socket, frames)
        return [(found[n][0], str(found[n][1]).replace(task_id, "ID")) for n in sorted(found)]

    grouped = await replies(MINIMAL)
    separate = await replies({"prefer": "return=minimal, wait=5"})

    assert [status for status, _ in grouped] == [201, 200, 409, 422]
    assert grouped == separate


async def test_a_queue_with_room_for_some_tasks_of_a_group_takes_these(connect, http, queue):
    await http.put(f"/queues/{queue}", json={"max_length": 2})

    async with connect() as socket:
        replies = await exchange(socket, [submission(n, queue=queue) for n in range(1, 6)])

    assert [replies[n][0] for n in range(1, 6)] == [201, 201, 429, 429, 429]


async def test_a_task_that_was_submitted_as_json_is_recognized_in_a_group(connect, http, queue):
    body = {"id": new_id(), "type": "t", "data": {"a": 1}, "queue": queue}
    await http.post("/tasks", json=body)

    async with connect() as socket:
        replies = await exchange(socket, [submission(1, queue=queue), submission(2, **body)])

    assert (replies[1][0], replies[2][0], replies[2][1]["duplicate"]) == (201, 200, True)


async def test_cancelling_one_call_of_a_group_leaves_the_others(connect, queue):
    frames = [*(submission(n, queue=queue) for n in (1, 2, 3)), ["cancel", 2]]

    async with connect() as socket:
        replies = await exchange(socket, frames, count=2)
        again = await exchange(socket, [["call", 2, "livez", {}]])

    assert {number: reply[0] for number, reply in replies.items()} == {1: 201, 3: 201}
    assert again[2][0] == 200
