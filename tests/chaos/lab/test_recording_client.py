"""Recording clients and a real node: each answer or missing answer gives the correct row."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import aiohttp
import pytest_asyncio

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.linearizable import linearizable
from quorate.chaos.checkers.tasks import monotonic
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.history import Recorder, Type
from quorate.chaos.lab.recording_client import UNREACHED, Process, RecordingClient
from quorate.client.send_once import SentOnce
from quorate.protocol.wire.ids import new_id
from quorate.testing.cluster import MemoryCluster
from tests.ports import next_port


@pytest_asyncio.fixture
async def recorder() -> Recorder:
    """An empty history."""
    return Recorder()


@pytest_asyncio.fixture
async def client(
    recorder: Recorder, quorate_cluster: MemoryCluster
) -> AsyncIterator[RecordingClient]:
    """A client of a real node, and of an address without a server."""
    nowhere = f"http://127.0.0.1:{next_port()}"
    async with aiohttp.ClientSession(response_class=SentOnce) as session:
        yield RecordingClient(recorder, {"here": quorate_cluster.url, "nowhere": nowhere}, session)


def submission() -> dict[str, object]:
    return {"id": new_id(), "type": "noop", "data": None}


async def test_what_was_answered_is_ok_and_carries_its_index(client: RecordingClient) -> None:
    asked = submission()

    row = await client.ask(Process("a"), "submit", asked, node="here")

    assert (row.type, row.value["id"], row.value["duplicate"]) == (Type.OK, asked["id"], False)
    assert row.index > 0
    assert row.invoked <= row.returned


async def test_a_refusal_certainly_did_not_happen(client: RecordingClient) -> None:
    row = await client.ask(Process("a"), "cancel", {"id": new_id()}, node="here")

    assert (row.type, row.value) == (Type.FAIL, "task_unknown")


async def test_a_task_that_is_not_there_is_an_answer(client: RecordingClient) -> None:
    row = await client.ask(Process("a"), "task", {"id": new_id()}, node="here")

    assert (row.type, row.value) == (Type.OK, {"status": None})


async def test_a_node_that_is_not_there_certainly_heard_nothing(client: RecordingClient) -> None:
    process = Process("a")

    row = await client.ask(process, "submit", submission(), node="nowhere")

    assert (row.type, row.value, process.name) == (Type.FAIL, UNREACHED, "a")


async def test_a_write_that_is_not_answered_may_have_happened(recorder: Recorder) -> None:
    """If a client disconnects after sending a request, the request may have been executed."""

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(hang_up, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    process = Process("a", index=7)
    async with server, aiohttp.ClientSession(response_class=SentOnce) as session:
        client = RecordingClient(recorder, {"deaf": url}, session)
        write = await client.ask(process, "submit", submission(), node="deaf")
        read = await client.ask(process, "task", {"id": new_id()}, node="deaf")

    assert (write.type, read.type) == (Type.INFO, Type.FAIL)
    assert (process.name, process.index) == ("a#1", 0)


async def test_a_cancellation_that_a_node_took_before_it_died_may_have_happened(
    recorder: Recorder,
) -> None:
    """By default, aiohttp would retry, and the client would wrongly record a definite failure."""

    async def take_it_and_die(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        server.close()
        writer.close()

    server = await asyncio.start_server(take_it_and_die, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    async with server, aiohttp.ClientSession(response_class=SentOnce) as session:
        client = RecordingClient(recorder, {"dying": url}, session)
        row = await client.ask(Process("a"), "cancel", {"id": new_id()}, node="dying")

    assert row.type is Type.INFO


async def test_a_recorded_life_of_a_task_is_linearizable(
    client: RecordingClient, recorder: Recorder
) -> None:
    process, asked = Process("a"), submission()
    task_id = asked["id"]

    await client.ask(process, "submit", asked, node="here")
    await client.ask(process, "submit", asked, node="here")
    await client.ask(process, "task", {"id": task_id}, node="here")
    await client.ask(process, "cancel", {"id": task_id}, node="here")
    await client.ask(process, "task", {"id": task_id}, node="here")
    await client.ask(process, "retry", {"id": task_id}, node="here")
    last = await client.ask(process, "task", {"id": task_id}, node="here")

    evidence = Evidence(rows=recorder.history())
    assert last.value["status"] == "pending"
    assert linearizable(evidence).status is Status.HELD
    assert monotonic(evidence).status is Status.HELD
