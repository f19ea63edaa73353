"""A whole login with Django OAuth Toolkit.

It checks PKCE, the redirect URI and the secret, and ends a login whose refresh token is used twice.
"""

import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from quorate.testing.cluster import MemoryCluster
from tests.gateway.access.providers.terminal import log_in
from tests.waiting import until

pytestmark = pytest.mark.long


@pytest.fixture
def provider():
    command = [sys.executable, "-P", Path(__file__).with_name("toolkit_site.py")]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            url = process.stdout.readline().strip()
            assert url, "the provider did not start"
            yield url
        finally:
            process.kill()


def enter_password(page):
    with httpx.Client(trust_env=False, timeout=60) as browser:
        form = browser.get(page, follow_redirects=True)
        typed = {"username": "ann", "password": "her password"}
        hidden = {"csrfmiddlewaretoken": browser.cookies["csrftoken"]}
        response = browser.post(form.url, data=typed | hidden)
        return browser.send(response.next_request).headers["Location"]


def test_the_terminal_logs_in_and_renews_its_token_twice(provider, command_line, tmp_path):
    (tmp_path / "secret").write_text("a secret: 100% + more\n")
    (tmp_path / "tokens.toml").write_text(
        f'[[issuer]]\nname = "sso"\nurl = "{provider}"\nclient_id = "quorate"\n'
        'client_secret_file = "secret"\n[[issuer.rule]]\nwhen = { sub = "7" }\nroles = ["read"]\n'
    )

    def a_command_renews():
        (path,) = tmp_path.glob("quorate/logins/*/token")
        before = path.read_text()
        assert "cannot renew" not in command_line.run("whoami").stderr
        return path.read_text() != before

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        command_line.environment |= {"QUORATE_URL": cluster.url, "XDG_STATE_HOME": str(tmp_path)}

        assert "logged in as sso/7" in log_in(command_line, enter_password)
        for _ in range(2):
            until(a_command_renews)
            assert command_line.run("whoami").stdout.startswith("sso/7\n  read in all queues\n")
