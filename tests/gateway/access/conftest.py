"""A node with tokens: one for each role, and one that the tests revoke."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import NamedTuple

import aiohttp
import pytest
import pytest_asyncio

from quorate.cluster.replica import Replica
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.peers import Peers
from quorate.gateway.access.roles import Role
from quorate.gateway.access.shared_settings import DEFAULT_SHARED
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.gateway.app import create_app, open_app
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults

SECRET = b"a secret that all nodes share"


class Guarded(NamedTuple):
    """A node with tokens, and its file of tokens."""

    url: str
    authenticator: Authenticator
    path: Path

    def issue(
        self, name: str, roles: Sequence[str], queues: Sequence[str] = (), expires=None, grants=()
    ) -> str:
        """Add a token to the file, and return it."""
        token = new_token()
        lines = format_token(
            token_of(name, digest_of(token), roles, queues, expires, grants=grants)
        )
        self.path.write_text(f"{self.path.read_text()}{lines}\n\n")
        self.authenticator.refresh()
        return token

    def revoke(self, name: str) -> None:
        """Remove the tokens of this name from the file."""
        kept = [each for each in self.path.read_text().split("\n\n") if f'"{name}"' not in each]
        self.path.write_text("\n\n".join(kept))
        self.authenticator.refresh()

    def change(self, token: str, roles: Sequence[str], queues: Sequence[str] = ()) -> None:
        """Give a token other rights."""
        digest = digest_of(token)
        entries = self.path.read_text().split("\n\n")
        place = next(place for place, each in enumerate(entries) if digest.hex() in each)
        entries[place] = format_token(token_of(f"changed-{place}", digest, roles, queues))
        self.path.write_text("\n\n".join(entries))
        self.authenticator.refresh()


def bearer(token: str) -> dict[str, str]:
    """The headers that carry a token."""
    return {"Authorization": f"Bearer {token}"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def guarded(
    replica: Replica, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> AsyncIterator[Guarded]:
    """The node has the settings in the module's `SHARED`, if there is one."""
    path = tmp_path_factory.mktemp("tokens") / "tokens.toml"
    path.write_text("")
    authenticator = Authenticator(path, Peers("node1", SECRET))
    app = create_app(defaults=SubmitDefaults(), authenticator=authenticator)
    runner = await serve(app, "127.0.0.1", 0)
    open_app(app, replica, shared=getattr(request.module, "SHARED", DEFAULT_SHARED))
    yield Guarded(f"http://127.0.0.1:{runner.addresses[0][1]}", authenticator, path)
    await runner.cleanup()


@pytest.fixture(scope="module")
def tokens(guarded: Guarded) -> dict[Role, str]:
    """A token for each role."""
    return {role: guarded.issue(f"only-{role}", [role]) for role in Role}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def web(guarded: Guarded) -> AsyncIterator[aiohttp.ClientSession]:
    """A plain HTTP client of the node."""
    async with aiohttp.ClientSession(guarded.url) as session:
        yield session
