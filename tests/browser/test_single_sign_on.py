"""Logging in with OpenID Connect, in the dashboard and from the terminal.

The provider is oidc-provider-mock. It neither checks PKCE nor renews ID tokens, so the test of
renewals uses the tests' own.
"""

import subprocess
import sys
from contextlib import contextmanager
from urllib.parse import urlsplit

import httpx
import pytest
from playwright.sync_api import expect

from quorate import BlockingClient
from quorate.testing.cluster import MemoryCluster
from tests.browser.visits import HOSTILE, Visit, take_picture
from tests.gateway.access.issuer import RULES, Issuer
from tests.ports import HOST, next_port

PEOPLE = {
    "ann": {"email": "ann@example.com", "groups": ["staff"]},
    "eve": {"email": HOSTILE, "groups": ["staff"]},
    "guest": {"email": "guest@example.com"},
}


@pytest.fixture(scope="module")
def provider():
    command = [sys.executable, "-m", "oidc_provider_mock", "-H", HOST, "-p", str(next_port())]
    url = f"http://{HOST}:{command[-1]}"
    with subprocess.Popen([*command, "--require-nonce", "true"]) as process:
        try:
            with httpx.Client(transport=httpx.HTTPTransport(retries=8), trust_env=False) as http:
                for name, claims in PEOPLE.items():
                    http.put(f"{url}/users/{name}", json=claims).raise_for_status()
            yield url
        finally:
            process.kill()


@pytest.fixture(scope="module")
def url(provider, tmp_path_factory):
    folder = tmp_path_factory.mktemp("tokens")
    (folder / "secret").write_text("the secret of the client\n")
    (folder / "tokens.toml").write_text(
        f'[[issuer]]\nname = "sso"\nurl = "{provider}"\nclient_id = "quorate"\n'
        f'client_secret_file = "secret"\nname_claim = "email"\n{RULES}'
    )
    with MemoryCluster(tokens_file=folder / "tokens.toml") as cluster:
        yield cluster.url


@pytest.fixture
def tab(visit, url):
    page = visit(url).tab
    # The provider's page names a style sheet on the internet.
    page.route(lambda to: urlsplit(to).hostname not in (HOST, "localhost"), lambda r: r.abort())
    return page


def authorize(tab, person):
    tab.get_by_placeholder("sub").fill(person)
    tab.get_by_role("button", name="Authorize").click()


def log_in(tab, address, person):
    tab.goto(address)
    tab.get_by_role("button", name="Log in with sso").click()
    authorize(tab, person)


def test_a_person_logs_in_acts_under_their_name_and_logs_out(tab, url):
    tab.goto(f"{url}/#/tasks?status=pending")
    expect(tab.get_by_role("button", name="Log in with sso")).to_be_visible()
    take_picture(tab, "login-with-issuer")

    log_in(tab, tab.url, "ann")

    expect(tab.get_by_text("sso/ann@example.com")).to_be_visible()
    assert tab.url == f"{url}/#/tasks?status=pending"
    with BlockingClient(url, token=tab.evaluate("sessionStorage.token")) as client:
        client.submit("a", 1, queue="mail")
    tab.goto(f"{url}/#/queues")
    tab.get_by_role("button", name="Pause mail").click()
    tab.get_by_role("button", name="Pause", exact=True).click()
    expect(tab.get_by_role("button", name="Resume mail")).to_be_visible()
    tab.goto(f"{url}/#/audit")
    expect(tab.get_by_role("row", name="pause_queue")).to_contain_text("sso/ann@example.com")
    take_picture(tab, "logged-in")
    tab.get_by_role("button", name="Log out").click()
    expect(tab.get_by_role("button", name="Log in with sso")).to_be_visible()
    assert tab.evaluate("sessionStorage.length") == 0


def test_a_person_without_a_rule_is_told_so(tab, url):
    log_in(tab, url, "guest")

    expect(tab.get_by_text("gives sso/guest@example.com a role")).to_be_visible()
    expect(tab.get_by_role("dialog")).to_contain_text("the token has no claim groups")
    take_picture(tab, "login-refused")
    tab.get_by_role("button", name="Close").click()
    expect(tab.get_by_role("button", name="Log in with sso")).to_be_visible()


def test_a_login_with_a_wrong_state_is_refused(tab, url):
    tab.goto(url)
    tab.get_by_role("button", name="Log in with sso").click()
    expect(tab.get_by_placeholder("sub")).to_be_visible()

    tab.goto(tab.url.replace("state=", "state=x"))
    authorize(tab, "ann")

    expect(tab.get_by_text("the answer has a wrong state")).to_be_visible()
    assert (tab.evaluate("sessionStorage.token"), urlsplit(tab.url).query) == (None, "")


def test_the_terminal_logs_in_with_the_browser(tab, url, command_line, tmp_path):
    port = next_port()
    # This program opens nothing, so the test follows the printed address.
    variables = {"QUORATE_URL": url, "XDG_STATE_HOME": str(tmp_path), "BROWSER": "true"}
    with command_line.running("login", "--port", str(port), **variables) as login:
        page = next(line for line in login.stdout if line.startswith("http")).strip()
        assert tab.goto(f"http://localhost:{port}/?code=a&state=wrong").status == 400

        tab.goto(page)
        authorize(tab, "ann")

        expect(tab.get_by_text("go back to the terminal")).to_be_visible()
        assert "logged in as sso/ann@example.com" in login.stdout.read()
    assert command_line.run("whoami", **variables).stdout.startswith("sso/ann@example.com\n")


def test_neither_a_renewal_nor_a_new_login_loses_the_page(visit, tmp_path):
    with Issuer() as issuer:
        issuer.life_seconds = 10
        (tmp_path / "tokens.toml").write_text(issuer.entry())
        with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
            seen = visit(cluster.url)
            tab = seen.open("queues")
            tab.get_by_role("button", name="Log in with sso").click()
            expect(tab.get_by_text("sso/ann")).to_be_visible()
            tab.get_by_role("searchbox").first.fill("half typed")
            seen.errors.clear()

            for _ in range(2):
                tab.wait_for_event("response", lambda answer: answer.url.endswith("/renew"))

            expect(tab.get_by_role("searchbox").first).to_have_value("half typed")
            assert seen.errors == []  # Chromium would log each 401.
            tab.wait_for_event("response", lambda answer: "/queues" in answer.url)
            issuer.refresh_tokens.clear()
            expect(tab.get_by_text("Your login has ended")).to_be_visible()
            tab.get_by_role("button", name="Log in with sso").click()
            expect(tab.get_by_text("sso/ann")).to_be_visible()
            expect(tab.get_by_text("Your login has ended")).to_have_count(0)
            assert tab.url == f"{cluster.url}/#/queues"


@contextmanager
def own_login(browser, folder, **settings):
    """Press the button of a login with the tests' own provider."""
    with Issuer() as issuer:
        vars(issuer).update(settings)
        (folder / "tokens.toml").write_text(issuer.entry())
        with (
            MemoryCluster(tokens_file=folder / "tokens.toml") as cluster,
            browser.new_context() as window,
        ):
            tab = Visit(window.new_page(), cluster.url).open("queues")
            tab.get_by_role("button", name="Log in with sso").click()
            yield issuer, tab


def token_after(tab, seconds):
    """Move the tab's clock, and return the token with which it then sends a request."""
    return tab.evaluate(
        """async (ms) => {
            const source = document.querySelector("script[type=module]").src;
            const { authorization } = await import(new URL("access.js", source));
            const now = Date.now;
            Date.now = () => now() + ms;
            return (await authorization()).Authorization;
        }""",
        seconds * 1000,
    )


def test_duplicated_tabs_share_a_refresh_token_that_is_valid_once(browser, tmp_path):
    with own_login(browser, tmp_path) as (issuer, tab):
        expect(tab.get_by_text("sso/ann")).to_be_visible()
        with tab.expect_popup() as opened:  # It gets a copy of the storage, as a duplicate does.
            tab.evaluate("void open(location.href)")
        twin = opened.value
        expect(twin.get_by_text("sso/ann")).to_be_visible()

        seen = [token_after(each, 600) for each in (tab, twin, tab, tab)]
        tab.close()
        seen.append(token_after(twin, 1_800))  # It has missed two renewals.

        assert (seen[0], len(set(seen)), len(issuer.refresh_tokens)) == (seen[1], 4, 1)
        left = twin.evaluate(
            "caches.open('quorate-logins').then(c => c.matchAll()).then(([r]) => r.text())"
        )
        assert not any(each in left for each in (*issuer.refresh_tokens, seen[-1][-20:]))


def test_a_renewal_never_changes_the_person(browser, tmp_path):
    with own_login(browser, tmp_path) as (issuer, tab):
        expect(tab.get_by_text("sso/ann")).to_be_visible()
        issuer.person = {"sub": "bob"}

        assert token_after(tab, 0) == token_after(tab, 600)
        assert issuer.paths.count("/token") == 2


def test_a_promised_iss_must_come_with_the_code(browser, tmp_path):
    promise = {"authorization_response_iss_parameter_supported": True}
    with own_login(browser, tmp_path, described=promise) as (issuer, tab):
        expect(tab.get_by_text("the answer has no iss")).to_be_visible()
        assert "/token" not in issuer.paths


def test_a_person_sees_their_claims_as_text(tab, url):
    log_in(tab, url, "eve")

    expect(tab.locator(".person")).to_contain_text("sso/%3Cimg%20src=x")
    tab.get_by_title("Show the claims of your token").click()

    expect(tab.get_by_role("dialog")).to_contain_text("rules of the issuer sso: 1.")
    expect(tab.get_by_role("dialog")).to_contain_text('email = "<img src=x')
    take_picture(tab, "claims")
