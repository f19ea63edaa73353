"""A node and a stand-in, both set up as the manual's table "Settings for providers" says."""

import ssl
from contextlib import ExitStack
from secrets import token_urlsafe

import httpx
import pytest

from quorate.testing.cluster import MemoryCluster
from tests.gateway.access.providers.manual import REDIRECT_URIS, ROWS, tokens_file
from tests.gateway.access.providers.stand_in import SECRET, challenge_of

NO_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # Loading the authorities takes long.


class Company:
    """It sends the requests of a login as docs/reference/tokens.md describes them."""

    def __init__(self, provider, http):
        self.provider, self.http = provider, http

    def log_in(self):
        """The node's last response."""
        issuer = self.http.get("/login/sso")
        if issuer.is_error:
            return issuer
        verifier = token_urlsafe()
        sent = {"redirect_uri": REDIRECT_URIS[0], "nonce": token_urlsafe()}
        proof = {"code_challenge": challenge_of(verifier), "code_challenge_method": "S256"}
        page = httpx.URL(issuer.json()["authorization_url"])
        back = self.visit(page.copy_merge_params(sent | proof | {"state": "a"}))
        code = httpx.URL(back).params.get("code")
        assert code, back
        return self.http.post("/login/sso", json=sent | {"code": code, "code_verifier": verifier})

    def visit(self, page):
        """The address to which the provider's login page sends the browser."""
        response = self.http.get(page)
        assert response.is_redirect, response.text
        return response.headers["Location"]

    def renew(self, login):
        body = {name: login[name] for name in login.keys() & {"refresh_token", "subject"}}
        return self.http.post("/login/sso/renew", json=body)

    def access(self, token):
        return self.http.get("/access", headers={"Authorization": f"Bearer {token}"})


@pytest.fixture
def set_up(tmp_path):
    """*changes* replace texts in the provider's row, and *more* has lines for the issuer."""

    def start(kind, changes=None, more="", second_issuer=""):
        row = ROWS[kind.name]
        for old, new in (changes or {}).items():
            assert old in row
            row = row.replace(old, new)
        setup, settings = row.split(" | ")
        provider = stack.enter_context(kind(setup, REDIRECT_URIS))
        (tmp_path / "secret").write_text(f"{SECRET}\n")
        text = f"{tokens_file(settings, more)}\n{second_issuer}"
        (tmp_path / "tokens.toml").write_text(provider.local(text))
        cluster = stack.enter_context(MemoryCluster(tokens_file=tmp_path / "tokens.toml"))
        http = httpx.Client(base_url=cluster.url, trust_env=False, verify=NO_TLS, timeout=60)
        return Company(provider, stack.enter_context(http))

    with ExitStack() as stack:
        yield start
