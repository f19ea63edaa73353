"""`quorate login`, `logout` and `whoami`. tests/browser has the login with a real browser."""

import json
import stat
import subprocess
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from quorate.testing.cluster import MemoryCluster
from tests.gateway.access.issuer import Issuer

pytestmark = pytest.mark.long


@pytest.fixture
def issuer():
    with Issuer() as running:
        yield running


@pytest.fixture
def terminal(issuer, command_line, tmp_path):
    (tmp_path / "tokens.toml").write_text(issuer.entry())
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        command_line.environment |= {"QUORATE_URL": cluster.url, "XDG_STATE_HOME": str(tmp_path)}
        yield command_line


def log_in(terminal, change=lambda address: address):
    """Do what a user does who has a browser on another host. Returns the status and the output."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    command = terminal.command("login", "--no-browser")
    with subprocess.Popen(command, env=terminal.environment, text=True, **pipes) as process:
        page = urlsplit(next(line for line in process.stdout if line.startswith("http")).strip())
        browser = HTTPConnection(page.netloc)
        browser.request("GET", f"{page.path}?{page.query}")
        with browser.getresponse() as response:
            said, _ = process.communicate(change(response.getheader("Location")) + "\n", 60)
    return process.returncode, said


def test_commands_use_a_login_until_the_logout(terminal, tmp_path):
    before = terminal.run("whoami")

    status, said = log_in(terminal)

    assert (status, "logged in as sso/ann" in said) == (0, True), said
    assert "run `quorate login`" in before.stderr
    assert terminal.run("whoami").stdout == (
        "sso/ann\n  read, submit, work, store, topics, operate in all queues\n"
    )
    (folder,) = (tmp_path / "quorate/logins").iterdir()
    modes = [stat.S_IMODE((folder / name).stat().st_mode) for name in (".", "token", "login")]
    assert modes == [0o700, 0o600, 0o600]
    assert terminal.run("logout").stdout == "logged out\n"
    assert (terminal.run("whoami").returncode, folder.exists()) == (1, False)


def test_an_answer_with_a_wrong_state_is_refused(terminal, issuer):
    status, said = log_in(terminal, lambda address: address.replace("state=", "state=x"))

    assert (status, "has a wrong `state`" in said) == (1, True)
    assert "/token" not in issuer.paths


def test_the_token_goes_to_no_other_cluster(terminal, tmp_path):
    log_in(terminal)

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as other:  # It would take the token.
        commands = [["whoami"], ["queues", "pause", "mail"]]
        said = [terminal.run(*each, "--url", other.url).stderr for each in commands]

    assert all("it needs a valid token" in each for each in said), said


def test_a_login_is_renewed_until_the_provider_refuses(terminal, issuer):
    issuer.life_seconds = 12
    log_in(terminal)

    with terminal.running("subscribe", "news") as following:  # It lives longer than a token.
        while issuer.paths.count("/token") < 3:
            assert terminal.run("publish", "news", "1").returncode == 0
        assert following.poll() is None
        issuer.refresh_tokens.clear()
        said = following.communicate(timeout=60)[0]

    assert "refused the token, which expired at" in said


def test_a_person_sees_their_claims_whether_a_rule_matches_or_not(terminal, issuer):
    issuer.person = {"groups": ["/staff", "\x1b[2J"]}
    status, refused = log_in(terminal)
    issuer.person = {"groups": ["staff", "docs"]}
    log_in(terminal)

    said = terminal.run("whoami", "--claims").stdout

    assert (status, '  groups = ["/staff", "\\u001b[2J"]\n' in refused) == (1, True), refused
    assert "these rules of the issuer sso: 1, 2\n" in said
    assert '  groups = ["staff", "docs"]\n' in said


def test_a_promised_iss_must_come_with_the_code(terminal, issuer, tmp_path):
    issuer.described = {"authorization_response_iss_parameter_supported": True}
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        terminal.environment["QUORATE_URL"] = cluster.url

        status, said = log_in(terminal)

        assert (status, "has no `iss`" in said, "/token" in issuer.paths) == (1, True, False)
        assert log_in(terminal, lambda address: f"{address}&iss={issuer.url}")[0] == 0


def test_a_command_says_what_to_do_about_an_ended_login(terminal, issuer, tmp_path):
    log_in(terminal)
    (saved,) = tmp_path.glob("quorate/logins/*/token")
    saved.write_text(issuer.token(exp=1_000_000_000))

    assert "run `quorate login` again" in terminal.run("whoami").stderr


def test_a_renewal_never_changes_the_person(terminal, issuer, tmp_path):
    log_in(terminal)
    (saved,) = tmp_path.glob("quorate/logins/*/login")
    saved.write_text(json.dumps([*json.loads(saved.read_text())[:-1], 0]))  # Now it is due.
    issuer.person = {"sub": "bob"}

    done = terminal.run("whoami")

    assert done.stdout.startswith("sso/ann\n")
    assert "the token of another person" in done.stderr
