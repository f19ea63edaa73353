"""How a node reaches its provider and proves who it is, and what it says if that fails."""

import asyncio
import ssl

import pytest
import pytest_asyncio
import trustme
from joserfc.jwk import ECKey

from quorate.base.errors import NoQuorum
from quorate.client.client import Client
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from tests.gateway.access import trusting_node
from tests.gateway.access.issuer import Issuer
from tests.ports import HOST, next_port

pytestmark = pytest.mark.asyncio(loop_scope="module")
issuer, node, no_pause = trusting_node.issuer, trusting_node.node, trusting_node.no_pause


@pytest.fixture
def hidden(tmp_path):
    """A provider with HTTPS, at whose public address nothing listens."""
    authority, tls = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert(HOST).configure_cert(tls)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    with Issuer(tls) as running:
        running.inner, running.url = running.url, f"https://{HOST}:{next_port()}"
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def proxy(hidden):
    """The address of a proxy that alone reaches the provider, for the user `node:sesame`."""

    async def copy(reader, writer):
        try:
            while piece := await reader.read(1 << 16):
                writer.write(piece)
        finally:
            writer.close()

    async def connect(reader, writer):
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        assert head.startswith(f"CONNECT {hidden.url.removeprefix('https://')} ")
        if "Proxy-Authorization: Basic bm9kZTpzZXNhbWU=" not in head:
            writer.write(b"HTTP/1.1 407 No\r\nContent-Length: 0\r\n\r\n")
            writer.close()
            return
        answers, onward = await asyncio.open_connection(HOST, hidden.inner.rpartition(":")[2])
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(copy(reader, onward), copy(answers, writer), return_exceptions=True)

    async with await asyncio.start_server(connect, HOST, 0) as server:
        yield f"{HOST}:{server.sockets[0].getsockname()[1]}"


@pytest.mark.slow
async def test_a_proxy_is_used_only_if_the_entry_names_it(node, hidden, proxy, monkeypatch, caplog):
    monkeypatch.setenv("HTTPS_PROXY", f"http://node:sesame@{proxy}")
    statuses = []

    for more in ("", *(f'proxy = "http://node:{each}@{proxy}"' for each in ("sesam", "sesame"))):
        node.trust(hidden.entry(more=f'ca_file = "ca.pem"\n{more}'))
        await node.fetched()
        statuses.append((await node.log_in(hidden))[0])

    assert statuses == [503, 503, 200]
    assert "set proxy or internal_url" in caplog.text
    assert "the proxy answered with HTTP 407" in caplog.text
    assert "sesam" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("named", ["url", "inner"])
async def test_nodes_use_the_internal_address_and_people_the_public_one(node, hidden, named):
    base = getattr(hidden, named)
    hidden.described = {"jwks_uri": f"{base}/keys", "token_endpoint": f"{base}/token"}
    node.trust(hidden.entry(more=f'ca_file = "ca.pem"\ninternal_url = "{hidden.inner}/"'))

    _, page = await node.ask(None, "/login/sso")

    assert page["authorization_url"].startswith(f"{hidden.url}/authorize?")
    assert (await node.log_in(hidden))[0] == 200


async def test_the_gateway_says_that_the_provider_is_down(node, hidden):
    node.trust(hidden.entry())
    gateway = await serve(create_proxy({"node1": node.guarded.url}), HOST, 0)
    url = f"http://{HOST}:{gateway.addresses[0][1]}"

    async with Client(url, token=hidden.token(), patience_seconds=0) as client:
        with pytest.raises(NoQuorum, match="the issuer sso gives the node no usable answer"):
            await client.queues()
    await gateway.cleanup()


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
async def test_a_secret_is_sent_as_the_provider_wants_it(node, issuer, tmp_path, encoding):
    issuer.described = {"token_endpoint_auth_methods_supported": ["client_secret_post"]}
    issuer.credential = "a+b&c=d"
    (tmp_path / "secret").write_text(f"{issuer.credential}\r\n", encoding)
    node.trust_anew(issuer.entry(more='client_secret_file = "secret"'))

    assert (await node.log_in(issuer))[0] == 200


async def test_a_wrong_secret_is_logged_but_cannot_flood_the_log(node, issuer, tmp_path, caplog):
    issuer.credential = "right"
    (tmp_path / "secret").write_text("mistyped")
    node.trust(issuer.entry(more='client_secret_file = "secret"'))

    problems = [(await node.log_in(issuer))[1] for _ in range(3)]

    assert all("the secret in client_secret_file" in each["detail"] for each in problems)
    assert caplog.text.count("the secret in client_secret_file") == 1
    assert "mistyped" not in f"{problems}{caplog.text}"


@pytest.mark.usefixtures("no_pause")
@pytest.mark.parametrize("named", [{}, {"kid": "same"}])
async def test_a_new_key_is_fetched_even_without_a_new_id(node, issuer, named):
    for _ in range(2):
        issuer.keys = [ECKey.generate_key("P-256", named)]

        assert await node.status(issuer.token()) == 200


async def test_a_token_that_is_too_large_is_refused_at_the_login(node, issuer, caplog):
    issuer.person = {"groups": ["staff", *(f"{number:036}" for number in range(700))]}
    size = len(issuer.token(**issuer.person, nonce="n"))

    status, problem = await node.log_in(issuer)

    said = (
        f'{size:,} bytes, and the limit is 32,000: let the provider send less in the claim "groups"'
    )
    assert (status, said in problem["detail"], said in caplog.text) == (401, True, True)
