"""A caller that sends `Expect: 100-continue` is asked for its body only if that will be read."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from quorate.testing.cluster import MemoryCluster
from tests.ports import next_port
from tests.tokens import write_tokens

BODY = b'{"type": "greet", "data": 1}'


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Its URL and its tokens."""
    file = tmp_path_factory.mktemp("tokens") / "tokens.toml"
    tokens = write_tokens(file)
    with MemoryCluster(tokens_file=file) as cluster:
        yield cluster.url, tokens


def head(tokens, *, role="submit", path="/tasks", size=None, media="application/json"):
    return (
        f"POST {path} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-Continue\r\nUser-Agent: \xff\r\n"
        f"Authorization: Bearer {tokens.get(role, role)}\r\n"
        f"Content-Type: {media}\r\nContent-Length: {size or len(BODY)}\r\n\r\n"
    ).encode("latin-1")


@asynccontextmanager
async def asking(url):
    """Yields a function that sends bytes. It returns the next status, and if that is the last."""
    reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rpartition(":")[2]))

    async def ask(content):
        writer.write(content)
        status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().splitlines()
        headers = dict(line.lower().split(": ", 1) for line in lines)
        await reader.readexactly(int(headers.get("content-length", 0)))
        return int(status.split()[1]), headers.get("connection") == "close"

    try:
        async with asyncio.timeout(60):
            yield ask
    finally:
        writer.close()
        await writer.wait_closed()


@pytest.mark.parametrize(
    ("mistake", "status"),
    [
        ({"role": "revoked"}, 401),
        ({"role": "read"}, 403),
        ({"path": "/nowhere"}, 404),
        ({"size": 1 << 40}, 413),
        ({"media": "image/png"}, 415),
    ],
)
async def test_a_refusal_comes_before_the_body_and_ends_the_connection(node, mistake, status):
    url, tokens = node

    async with asking(url) as ask:
        assert await ask(head(tokens, **mistake)) == (status, True)


async def test_each_request_of_a_connection_is_asked_for_its_body(node):
    url, tokens = node

    async with asking(url) as ask:
        answers = [await ask(each) for each in (head(tokens), BODY) * 4]

    assert answers == [(100, False), (201, False)] * 4


@pytest.mark.parametrize(
    ("mistake", "status"), [({"role": "revoked"}, 401), ({"size": 1 << 40}, 413)]
)
async def test_a_proxy_asks_for_a_body_unless_its_size_or_token_is_refused(node, mistake, status):
    url, tokens = node
    nodes = {"down": f"http://127.0.0.1:{next_port()}", "node1": url}
    runner = await serve(create_proxy(nodes), "127.0.0.1", 0)
    sent = (head(tokens), BODY, head(tokens, **mistake))

    async with asking(f"http://127.0.0.1:{runner.addresses[0][1]}") as ask:
        answers = [await ask(each.replace(b"\xff", b"curl")) for each in sent]
    await runner.cleanup()

    assert answers == [(100, False), (201, False), (status, True)]
