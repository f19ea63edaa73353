"""A connection needs aiohttp's private names only to be faster, and to close earlier."""

import aiohttp
import pytest

from quorate.client.connection import Connection

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.usefixtures("http")]


class WriterWithoutTransport:
    def __init__(self, writer):
        self.send_frame, self.close = writer.send_frame, writer.close


async def test_the_installed_aiohttp_shows_its_transport(url):
    connection = await Connection.open(url)

    assert connection._socket.transport is not None
    await connection.close()


async def test_a_connection_works_without_the_transport(url, monkeypatch):
    create = aiohttp.ClientWebSocketResponse.__init__

    def create_without_transport(self, reader, writer, *rest, **named):
        create(self, reader, WriterWithoutTransport(writer), *rest, **named)

    monkeypatch.setattr(aiohttp.ClientWebSocketResponse, "__init__", create_without_transport)
    connection = await Connection.open(url)

    answer = await connection.call("livez", timeout_seconds=30)
    connection.abandon()

    assert answer.value == {"status": "alive"}
    assert connection.closed.is_set()
    await connection.close()
