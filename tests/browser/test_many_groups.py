"""A person in 200 groups uses every client: at the gateway, and at a node behind nginx."""

import asyncio
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import httpx
import pytest
from playwright.sync_api import expect

from quorate import BlockingClient, Client
from quorate.base.errors import ConfigurationError
from quorate.testing.cluster import MemoryCluster
from tests.cli.commands.test_login import log_in
from tests.gateway.access.issuer import Issuer
from tests.node.test_behind_nginx import NGINX
from tests.ports import HOST, next_port
from tests.served_nodes import certificate
from tests.typescript import conftest as typescript
from tests.typescript.project import ROOT, Runtime

project = typescript.project

GROUPS = ["staff", *(f"{number:0115}" for number in range(199))]  # Just within the limit.
BUFFERS = "large_client_header_buffers"


@contextmanager
def nginx(folder, node, port, without):
    """The manual's file, with the changes that the manual asks for."""
    files = certificate(folder, HOST, days=1)
    site = re.sub(rf"(?m)^ *({without}).*", "", (ROOT / "deploy/nginx.conf").read_text())
    for old, new in {
        "10.0.0.1:443": f"{HOST}:{port}",
        "/etc/quorate/http.pem": files.certificate,
        "/etc/quorate/http.key": files.key,
        "http://127.0.0.1:5000;": f"{node}; proxy_set_header Host $http_host;",
    }.items():
        assert old in site
        site = site.replace(old, str(new))
    own = "access_log off; client_body_temp_path body; proxy_temp_path proxy;"
    main = f"daemon off; pid nginx.pid; error_log stderr; events {{}} http {{ {own}\n{site} }}"
    (folder / "nginx.conf").write_text(main)
    with subprocess.Popen([NGINX, "-p", folder, "-c", folder / "nginx.conf"]) as process:
        try:
            yield str(files.authority)
        finally:
            process.terminate()


@pytest.fixture
def issuer():
    with Issuer() as running:
        running.person = {"groups": GROUPS}
        yield running


@pytest.fixture
def url(request, issuer, command_line, tmp_path, monkeypatch):
    (tmp_path / "tokens.toml").write_text(issuer.entry())
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster, ExitStack() as stack:
        url, port = cluster.url, next_port()
        if request.param == "gateway":
            options = ("--cluster", f"node1={url}", "--http", f"{HOST}:{port}")
            stack.enter_context(command_line.running("gateway", *options))
            url = f"http://{HOST}:{port}"
        elif request.param != "node":
            without = "auth_basic" if request.param == "nginx" else f"auth_basic|{BUFFERS}"
            authority = stack.enter_context(nginx(tmp_path, url, port, without))
            monkeypatch.setenv("QUORATE_CA_FILE", authority)
            command_line.environment["QUORATE_CA_FILE"] = authority
            url = f"https://{HOST}:{port}"
        transport = httpx.HTTPTransport(retries=8, verify=False)
        with httpx.Client(transport=transport, trust_env=False) as http:
            http.get(f"{url}/livez")
        command_line.environment |= {"QUORATE_URL": url, "XDG_STATE_HOME": str(tmp_path)}
        yield url


def submit_in_typescript(project, terminal, token):
    runtime = Runtime(project, "node", [terminal.environment["QUORATE_URL"]])
    authority = terminal.environment.get("QUORATE_CA_FILE", "")
    runtime.variables |= {"QUORATE_TOKEN": token, "NODE_EXTRA_CA_CERTS": authority}
    return runtime.evaluate('(await untyped.submit("a", 1)).id')[0]


def log_in_to_dashboard(visit, url):
    tab = visit(url, ignore_https_errors=True).open("queues")
    tab.get_by_role("button", name="Log in with sso").click()
    return tab


@pytest.mark.parametrize("url", ["gateway", "nginx"], indirect=True)
def test_every_client_works(url, command_line, visit, project, tmp_path):
    async def submit():
        async with Client(url, token=token) as client:
            await client.submit("a", 1)

    assert log_in(command_line)[0] == 0
    (saved,) = tmp_path.glob("quorate/logins/*/token")
    token = saved.read_text()
    assert len(token) > 31_000

    assert command_line.run("submit", "a", "1").returncode == 0
    submit_in_typescript(project, command_line, token)
    with ThreadPoolExecutor() as thread:  # Playwright has this thread's event loop.
        thread.submit(asyncio.run, submit()).result()
    tab = log_in_to_dashboard(visit, url)
    tab.get_by_role("button", name="Pause default").click()
    tab.get_by_role("button", name="Pause", exact=True).click()

    expect(tab.get_by_role("button", name="Resume default")).to_be_visible()
    with BlockingClient(url, token_file=saved) as client:
        for _ in range(3):
            client.submit("a", 1)
        assert [each["submitted_by"] for each in client.tasks()] == ["sso/ann"] * 6


@pytest.mark.parametrize("url", ["nginx with its default"], indirect=True)
def test_every_client_names_a_proxys_limit(url, issuer, command_line, visit, project):
    token = issuer.token(groups=GROUPS)

    assert BUFFERS in command_line.run("whoami", "--patience=0", QUORATE_TOKEN=token).stderr
    assert BUFFERS in submit_in_typescript(project, command_line, token)
    expect(log_in_to_dashboard(visit, url).get_by_text(BUFFERS)).to_be_visible()


@pytest.mark.parametrize("url", ["node"], indirect=True)
def test_a_larger_token_is_refused_with_its_size_and_the_limit(url, issuer, command_line, visit):
    issuer.person = {"groups": GROUPS * 2}
    said = re.compile(r"has 6\d,\d+ bytes.* the limit is 32,000")

    assert said.search(log_in(command_line)[1])
    expect(log_in_to_dashboard(visit, url).get_by_text(said)).to_be_visible()
    with pytest.raises(ConfigurationError, match=said):
        BlockingClient(url, token=issuer.token(**issuer.person))
