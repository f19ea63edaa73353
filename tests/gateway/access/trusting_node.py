"""A node that trusts the tests' provider, and the fixtures for both."""

from contextlib import asynccontextmanager
from hashlib import sha256

import aiohttp
import pytest
import pytest_asyncio

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.gateway.access import providers
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.shared_settings import DEFAULT_SHARED
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from tests.gateway.access.conftest import Guarded, bearer
from tests.gateway.access.issuer import Issuer, encoded


class Node:
    def __init__(self, guarded, web):
        self.guarded, self.web = guarded, web

    def trust(self, text):
        self.guarded.path.write_text(text)
        self.guarded.authenticator.refresh()

    def trust_anew(self, text):
        """The node forgets what it has fetched."""
        self.trust("")
        self.trust(text)

    async def ask(self, token, path="/access", method="GET", **body):
        headers = bearer(token) if token else {}
        async with self.web.request(method, path, headers=headers, json=body or None) as answer:
            return answer.status, await answer.json()

    async def status(self, token):
        return (await self.ask(token))[0]

    async def log_in(self, issuer, **changes):
        sent = {"redirect_uri": "http://localhost/", "nonce": "n"}
        pkce = {
            "code_challenge": encoded(sha256(b"v" * 43).digest()),
            "code_challenge_method": "S256",
        }
        _, target = issuer.answer("/authorize", sent | pkce | {"state": "", "client_id": "quorate"})
        body = sent | {"code": target.split("code=")[1][:16], "code_verifier": "v" * 43} | changes
        return await self.ask(None, "/login/sso", "POST", **body)

    async def fetched(self):
        """Wait for the fetch that is due."""
        (provider,) = self.guarded.authenticator.signed.providers
        provider.fetch_if_old()
        await provider.fetching

    @asynccontextmanager
    async def connected(self, token):
        connection = await Connection.open(self.guarded.url, credentials=Credentials(token))
        try:
            yield connection
        finally:
            await connection.close()


@pytest.fixture
def issuer():
    with Issuer() as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def node(issuer, replica, tmp_path, request):
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    (path := tmp_path / "tokens.toml").write_text(issuer.entry())
    authenticator = Authenticator(path)
    app = create_app(defaults=SubmitDefaults(), authenticator=authenticator)
    runner = await serve(app, "127.0.0.1", 0)
    open_app(app, replica, shared=getattr(request.module, "SHARED", DEFAULT_SHARED))
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    async with aiohttp.ClientSession(url) as web:
        made = Node(Guarded(url, authenticator, path), web)
        await made.fetched()
        yield made
    await runner.cleanup()


@pytest.fixture
def no_pause(monkeypatch):
    monkeypatch.setattr(providers, "PAUSE_SECONDS", 0)
