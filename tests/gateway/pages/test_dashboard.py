"""The dashboard's files: how a node and a gateway serve them. tests/browser has the pages."""

from __future__ import annotations

import re
from pathlib import Path

import aiohttp
import pytest

from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve

pytestmark = pytest.mark.asyncio(loop_scope="module")

FOLDER = Path(__file__).resolve().parents[3] / "gateway" / "dashboard"
BYTES_MAX = 150_000  # For all files that a browser loads, as they are sent: compressed.


async def read(http: aiohttp.ClientSession, path: str) -> tuple[aiohttp.ClientResponse, str]:
    async with http.get(path) as response:
        return response, await response.text()


async def test_the_page_may_run_only_its_own_scripts(http: aiohttp.ClientSession) -> None:
    response, page = await read(http, "/")

    policy = response.headers["Content-Security-Policy"]
    assert response.status == 200
    assert response.content_type == "text/html"
    assert "default-src 'none'; script-src 'self'; style-src 'self'" in policy
    assert "unsafe" not in policy
    assert response.headers["Cache-Control"] == "no-cache"
    assert response.headers["X-Content-Type-Options"] == "nosniff"
    assert not re.search(r"<script>|<style|style=| on\w+=|//", page.replace("<!doctype", ""))


async def test_files_are_kept_until_another_version_is_installed(
    http: aiohttp.ClientSession,
) -> None:
    _, page = await read(http, "/")
    (script,) = re.findall(r'src="(dashboard/\w+/app\.js)"', page)

    response, _ = await read(http, f"/{script}")
    other, _ = await read(http, "/dashboard/0123456789abcdef/app.js")

    assert (response.status, response.content_type) == (200, "text/javascript")
    assert "immutable" in response.headers["Cache-Control"]
    assert (other.status, other.headers["Cache-Control"]) == (200, "no-store")


@pytest.mark.parametrize("path", ["index.html", "none.js", "../app.py", "%2e%2e/app.py"])
async def test_there_is_nothing_else(http: aiohttp.ClientSession, path: str) -> None:
    response, _ = await read(http, f"/dashboard/0/{path}")

    assert response.status == 404


async def test_a_gateway_serves_it_while_no_node_answers(free_port: int) -> None:
    node = f"http://127.0.0.1:{free_port}"
    runner = await serve(create_proxy({"node1": node}), "127.0.0.1", 0)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as http:
        response, _ = await read(http, "/")
    await runner.cleanup()

    assert response.status == 200
    assert f"connect-src 'self' {node};" in response.headers["Content-Security-Policy"]


async def test_it_is_small(http: aiohttp.ClientSession) -> None:
    files = ("app.js", "theme.js", "style.css", "icon.svg")
    sent = [(await read(http, path))[0] for path in ("/", *(f"/dashboard/0/{f}" for f in files))]

    assert sum(response.content_length for response in sent) < BYTES_MAX


async def test_it_imports_only_its_own_files() -> None:
    for script in FOLDER.rglob("*.js"):
        for name in re.findall(r'^import .*from "(.*)";$', script.read_text(), re.MULTILINE):
            assert (script.parent / name).is_file(), (script, name)


async def test_one_script_has_all_modules(http: aiohttp.ClientSession) -> None:
    _, script = await read(http, "/dashboard/0/app.js")

    modules = {path.relative_to(FOLDER).as_posix() for path in FOLDER.rglob("*.js")}
    assert set(re.findall(r'^modules\["(.+)"\] =', script, re.MULTILINE)) == modules - {"theme.js"}
    assert not re.search(r"^(import|export)\b", script, re.MULTILINE)


async def test_one_sheet_has_all_styles(http: aiohttp.ClientSession) -> None:
    _, sheet = await read(http, "/dashboard/0/style.css")

    styles = [path.read_text() for path in (FOLDER / "styles").iterdir()]
    assert all(each in sheet for each in styles)


@pytest.mark.parametrize("path", ["/", "/dashboard/0/style.css"])
async def test_files_are_compressed_for_those_who_accept_it(
    http: aiohttp.ClientSession, path: str
) -> None:
    async with http.get(path, headers={"Accept-Encoding": "identity"}) as plain:
        content = await plain.read()
    async with http.get(path, headers={"Accept-Encoding": "br, gzip"}) as compressed:
        same = await compressed.read()

    assert "Content-Encoding" not in plain.headers
    assert compressed.headers["Content-Encoding"] == "gzip"
    assert compressed.headers["Vary"] == "Accept-Encoding"
    assert same == content
