"""Submissions that arrive together by WebSocket share a command, but not their outcomes."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from functools import partial

import aiohttp
import msgpack
import pytest

from quorate.gateway.server.gathering import CALLERS_MANY
from quorate.protocol.wire.frames import NEWEST_PROTOCOL
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer, guarded  # noqa: F401 - It is a fixture.

pytestmark = pytest.mark.asyncio(loop_scope="module")

MINIMAL = {"prefer": "return=minimal"}
TRACED = MINIMAL | {"traceparent": f"00-{'a' * 32}-{'b' * 16}-00"}


def submission(number, extras=MINIMAL, **fields):
    return ["call", number, "submit", {"type": "t", "data": 1, **fields}, extras]


async def exchange(socket, frames, *, count=None):
    """Send *frames* in one message. Return the status, value and index of each reply by number."""
    await socket.send_bytes(msgpack.packb(frames))
    return await replies_on(socket, count or len(frames))


async def send_each(*sent):
    """Send each frame on its socket, before the node can read any of them."""
    for socket, frame in sent:
        await socket.send_bytes(msgpack.packb([frame]))


async def replies_on(socket, count=1):
    replies = {}
    async with asyncio.timeout(10):
        while len(replies) < count:
            for _, number, *reply in msgpack.unpackb((await socket.receive()).data):
                replies[number] = reply
    return replies


@pytest.fixture
def connect(http):
    return lambda: http.ws_connect("/connect", protocols=[NEWEST_PROTOCOL])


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


async def test_lone_calls_of_several_connections_become_one_command(connect, http, queue):
    ids = [new_id(), new_id()]
    async with connect() as one, connect() as two, connect() as wrong:
        await send_each(
            (one, submission(1, queue=queue, id=ids[0])),
            (wrong, submission(1, queue=queue, priority="x")),
            (two, submission(1, queue=queue, id=ids[1])),
        )
        first, second, refused = [(await replies_on(each))[1] for each in (one, two, wrong)]

    async with http.get("/cluster/log", params={"from": first[2], "limit": 1}) as response:
        (entry,) = (await response.json())["entries"]
    assert [len(each["tasks"]) for each in entry["commands"] if each["op"] == "submit"] == [2]
    assert ([first[1]["id"], second[1]["id"]], refused[0]) == (ids, 422)


async def test_a_lone_call_is_answered_if_the_first_of_its_group_has_gone(connect, queue):
    async with connect() as one, connect() as two:
        await send_each((one, submission(1, queue=queue)), (two, submission(1, queue=queue)))
        await one.close()

        assert (await replies_on(two))[1][0] == 201


async def test_no_later_call_of_its_connection_overtakes_a_lone_call(connect, queue):
    async with AsyncExitStack() as stack:
        many = [await stack.enter_async_context(connect()) for _ in range(CALLERS_MANY)]
        await send_each(*((each, submission(1, queue=queue)) for each in many))
        await replies_on(socket := many[0])  # The next group now waits for the other callers.

        same = {"queue": queue, "id": new_id()}
        await send_each((socket, submission(2, **same)), (socket, submission(3, **same)))
        replies = await replies_on(socket, 2)

    assert (replies[2][0], replies[3][0]) == (201, 200)


async def test_each_lone_call_has_the_rights_of_its_own_token(guarded):  # noqa: F811
    mail, bills = (guarded.issue(name, ["submit"], [name]) for name in ("mail", "bills"))
    reader = guarded.issue("reader", ["read"])
    calls = [(reader, "mail"), (mail, "mail"), (mail, "bills"), (bills, "bills"), (bills, "mail")]
    async with aiohttp.ClientSession(guarded.url) as http:
        connect = partial(http.ws_connect, "/connect", protocols=[NEWEST_PROTOCOL])
        sent = [(await connect(headers=bearer(t)), submission(1, queue=q)) for t, q in calls]

        await send_each(*sent)

        statuses = [(await replies_on(socket))[1][0] for socket, _ in sent]
    assert statuses == [403, 201, 403, 201, 403]
