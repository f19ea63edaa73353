"""HTTPS works with every kind of client, and new certificates are used without a restart."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import NamedTuple

import aiohttp
import pytest
import pytest_asyncio
import trustme
from aiohttp import web

from quorate.base.errors import ConfigurationError, NoQuorum
from quorate.client.client import Client
from quorate.client.credentials import Credentials
from quorate.cluster.replica import Replica
from quorate.gateway.access.tls import ServerTls, TlsFiles
from quorate.gateway.app import create_app, open_app
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server import listener
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.worker.session import heartbeat_process

pytestmark = pytest.mark.asyncio(loop_scope="module")

END_SECONDS = 10.0


class Files(NamedTuple):
    """A certificate for 127.0.0.1, its key, and the authority that signed it."""

    cert: Path
    key: Path
    ca: Path


def write(authority: trustme.CA, folder: Path, name: str) -> Files:
    """Write the files of a new certificate."""
    files = Files(*(folder / f"{name}.{kind}" for kind in ("pem", "key", "ca")))
    issued = authority.issue_cert("127.0.0.1", common_name=name)
    files.cert.write_bytes(b"".join(blob.bytes() for blob in issued.cert_chain_pems))
    files.key.write_bytes(issued.private_key_pem.bytes())
    authority.cert_pem.write_to_path(str(files.ca))
    return files


async def served(app: web.Application, tls: ServerTls) -> tuple[str, web.AppRunner]:
    """The URL of an application that speaks HTTPS."""
    runner = await serve(app, "127.0.0.1", 0, tls=tls)
    return f"https://127.0.0.1:{runner.addresses[0][1]}", runner


class Secured(NamedTuple):
    """A node that speaks HTTPS."""

    url: str
    tls: ServerTls
    files: Files


@pytest_asyncio.fixture(loop_scope="module")
async def secured(replica: Replica, tmp_path: Path) -> AsyncIterator[Secured]:
    files = write(trustme.CA(), tmp_path, "server")
    tls = ServerTls(TlsFiles(files.cert, files.key))
    app = create_app(defaults=SubmitDefaults())
    url, runner = await served(app, tls)
    open_app(app, replica)
    yield Secured(url, tls, files)
    await runner.cleanup()


@pytest.mark.slow
async def test_a_client_trusts_the_authority_that_it_is_given(secured: Secured) -> None:
    async with Client(secured.url, ca_file=secured.files.ca) as client:
        handle = await client.submit("a", 1)
        async with asyncio.timeout(END_SECONDS):
            async for event in client.events(from_oldest=True, task=handle.id):
                assert event["kind"] == "submitted"
                break

    async with Client(secured.url, patience_seconds=0) as client:
        with pytest.raises(NoQuorum, match=r"is not trusted: .*; set QUORATE_CA_FILE"):
            await client.submit("a", 1)


async def test_a_client_that_speaks_plain_http_is_told_to_use_https(secured: Secured) -> None:
    async with Client(secured.url.replace("https:", "http:"), patience_seconds=0) as client:
        with pytest.raises(NoQuorum, match="should the URL begin with https://"):
            await client.submit("a", 1)


async def test_a_client_that_begins_no_handshake_is_disconnected(
    replica: Replica, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(listener, "HEADERS_SECONDS", 0.05)
    files = write(trustme.CA(), tmp_path, "server")
    app = create_app(defaults=SubmitDefaults())
    url, runner = await served(app, ServerTls(TlsFiles(files.cert, files.key)))
    open_app(app, replica)

    reader, writer = await asyncio.open_connection("127.0.0.1", int(url.rpartition(":")[2]))
    async with asyncio.timeout(END_SECONDS):
        assert await reader.read() == b""
    writer.close()
    await runner.cleanup()


async def test_heartbeats_speak_https(secured: Secured) -> None:
    credentials = {"ca_file": str(secured.files.ca)}

    def ask() -> int:
        connection = heartbeat_process.connect(secured.url, credentials)
        with contextlib.closing(connection):
            connection.request("GET", "/livez")
            return connection.getresponse().status

    assert await asyncio.to_thread(ask) == http.client.OK


async def test_a_proxy_speaks_https_on_both_sides(secured: Secured, tmp_path: Path) -> None:
    files = write(trustme.CA(), tmp_path, "proxy")
    trust = Credentials(ca_file=str(secured.files.ca))
    proxy = create_proxy({"node1": secured.url}, trust=trust)
    url, runner = await served(proxy, ServerTls(TlsFiles(files.cert, files.key)))

    async with Client(url, ca_file=files.ca) as client:
        assert await (await client.submit("a", 1)).status() == "pending"
    tls = Credentials(ca_file=str(files.ca)).tls
    async with aiohttp.ClientSession(url) as session, session.get("/tasks", ssl=tls) as answer:
        assert answer.status == 200
    await runner.cleanup()


async def test_new_connections_get_the_new_certificate(secured: Secured, tmp_path: Path) -> None:
    renewed = write(trustme.CA(), tmp_path, "renewed")

    renewed.cert.replace(secured.files.cert)
    # The old key does not fit the new certificate, so the old pair stays in use.
    secured.tls.files.refresh()
    async with Client(secured.url, ca_file=secured.files.ca) as client:
        assert (await client.health())["status"] == "healthy"
    renewed.key.replace(secured.files.key)
    secured.tls.files.refresh()

    async with Client(secured.url, ca_file=renewed.ca) as client:
        assert (await client.health())["status"] == "healthy"


async def test_clients_need_a_certificate_if_the_node_asks_for_one(
    replica: Replica, tmp_path: Path
) -> None:
    server, client = (write(trustme.CA(), tmp_path, name) for name in ("server", "client"))
    app = create_app(defaults=SubmitDefaults())
    url, runner = await served(app, ServerTls(TlsFiles(server.cert, server.key, client.ca)))
    open_app(app, replica)
    given = {"ca_file": server.ca, "client_cert": client.cert, "client_key": client.key}

    async with Client(url, **given) as known:
        assert (await known.health())["status"] == "healthy"
    async with Client(url, ca_file=server.ca, patience_seconds=0) as unknown:
        with pytest.raises(NoQuorum):
            await unknown.submit("a", 1)
    await runner.cleanup()


async def test_a_half_renewed_client_certificate_leaves_the_last_good_pair_in_use(
    replica: Replica, tmp_path: Path
) -> None:
    server, client, renewed = (write(trustme.CA(), tmp_path, name) for name in "abc")
    app = create_app(defaults=SubmitDefaults())
    url, runner = await served(app, ServerTls(TlsFiles(server.cert, server.key, client.ca)))
    open_app(app, replica)
    given = {"ca_file": server.ca, "client_cert": client.cert, "client_key": client.key}

    def status_for_heartbeats() -> int:
        files = {name: str(path) for name, path in given.items()}
        with contextlib.closing(heartbeat_process.connect(url, files)) as connection:
            connection.request("GET", "/health")
            return connection.getresponse().status

    async with Client(url, **given) as known:
        statuses = [await asyncio.to_thread(status_for_heartbeats)]
        renewed.cert.replace(client.cert)

        statuses.append(await asyncio.to_thread(status_for_heartbeats))
        assert ((await known.health())["status"], statuses) == ("healthy", [200, 200])
    await runner.cleanup()


async def test_unusable_files_are_named(tmp_path: Path) -> None:
    one, other = (write(trustme.CA(), tmp_path, name) for name in ("one", "other"))

    with pytest.raises(ConfigurationError, match=re.escape(str(other.key))):
        ServerTls(TlsFiles(one.cert, other.key))
    with pytest.raises(ConfigurationError, match=r"--http-tls-client-ca .* cannot be used"):
        ServerTls(TlsFiles(one.cert, one.key, one.key))
    with pytest.raises(ConfigurationError, match="QUORATE_CA_FILE"):
        Credentials.given(ca_file=tmp_path / "missing")
    with pytest.raises(ConfigurationError, match="QUORATE_CLIENT_CERT"):
        Credentials.given(client_cert=one.ca, client_key=other.key)
    with pytest.raises(ConfigurationError, match="an invalid character") as raised:
        Credentials.given("top secret")
    assert "top secret" not in str(raised.value)
