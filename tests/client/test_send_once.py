"""aiohttp's client sends a request only once, even if the connection breaks."""

from __future__ import annotations

import asyncio

import aiohttp
import pytest

from quorate.client.send_once import AnswerNotReceived, SentOnce

ANSWER = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


async def heard_by_a_server_that_hangs_up(method: str, **options) -> list[str]:
    """Return the HTTP methods received by a server that disconnects after the second request."""
    heard: list[str] = []

    async def serve_one(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while request := await reader.readline():
            heard.append(request.split()[0].decode())
            await reader.readuntil(b"\r\n\r\n")
            if len(heard) > 1:
                break
            writer.write(ANSWER)
        writer.close()

    server = await asyncio.start_server(serve_one, "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    async with server, aiohttp.ClientSession(url, **options) as http:
        async with http.post("/"):
            pass  # The connection stays open for the next request.
        with pytest.raises(aiohttp.ClientConnectionError) as caught:
            await http.request(method, "/")

    assert isinstance(caught.value, AnswerNotReceived) == bool(options)
    return heard


@pytest.mark.parametrize("method", ["GET", "HEAD", "OPTIONS", "PUT", "DELETE", "POST"])
async def test_a_request_whose_connection_breaks_is_sent_once(method: str) -> None:
    heard = await heard_by_a_server_that_hangs_up(method, response_class=SentOnce)

    assert heard == ["POST", method]


async def test_aiohttp_by_itself_sends_it_twice() -> None:
    """If this test fails, aiohttp has changed, and `SentOnce` is no longer needed."""
    assert await heard_by_a_server_that_hangs_up("DELETE") == ["POST", "DELETE", "DELETE"]


async def test_a_refused_connection_is_told_apart_from_a_lost_answer(free_port: int) -> None:
    async with aiohttp.ClientSession(response_class=SentOnce) as http:
        with pytest.raises(aiohttp.ClientConnectorError):
            await http.delete(f"http://127.0.0.1:{free_port}/")
