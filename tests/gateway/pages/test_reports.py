"""The list of fault-injection reports, and a report that is isolated from the dashboard."""

from __future__ import annotations

import json
import os
from collections.abc import AsyncIterator
from html import escape
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from quorate.chaos.report import page
from quorate.gateway.app import create_app
from quorate.gateway.pages import reports
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from quorate.gateway.server.submit_defaults import SubmitDefaults
from tests.chaos.sample_records import broken_record, held_record

PATH = "/dashboard/reports"


@pytest_asyncio.fixture
async def http(tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """A node without a replica, whose reports are in *tmp_path*."""
    runner = await serve(create_app(defaults=SubmitDefaults(), reports=tmp_path), "127.0.0.1", 0)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as session:
        yield session
    await runner.cleanup()


async def listed(http: aiohttp.ClientSession) -> list[str]:
    async with http.get(PATH) as response:
        return [report["file"] for report in (await response.json())["reports"]]


async def test_reports_are_listed_newest_first_with_their_summaries(
    http: aiohttp.ClientSession, tmp_path: Path
) -> None:
    (tmp_path / "held.html").write_text(page(held_record()))
    (tmp_path / "broken.html").write_text(page(broken_record()))
    os.utime(tmp_path / "held.html", (1, 1))

    async with http.get(PATH) as response:
        answer = await response.json()

    assert answer["folder"] == str(tmp_path)
    assert [report["file"] for report in answer["reports"]] == ["broken.html", "held.html"]
    assert answer["reports"][1] == {
        "file": "held.html",
        "name": held_record().name,
        "verdict": "held",
        "finding": held_record().findings[0],
        "ran_on": held_record().ran_on,
        "began": "2026-01-31T12:00:00.000Z",
        "gap_seconds": 2.0,
    }


async def test_a_report_gets_no_script_and_no_origin(
    http: aiohttp.ClientSession, tmp_path: Path
) -> None:
    (tmp_path / "held.html").write_text(page(held_record()))

    async with http.get(f"{PATH}/held.html") as response:
        policy = response.headers["Content-Security-Policy"]
        assert (response.status, response.content_type) == (200, "text/html")
        assert await response.text() == page(held_record())

    assert policy.split("; ")[:2] == ["sandbox", "default-src 'none'"]


NUMBERS = json.dumps(dict.fromkeys(reports.Summary._fields, 1))


@pytest.mark.parametrize("summary", ["", "{", "[]", "[" * 9_000, '{"name": "a"}', NUMBERS])
async def test_other_pages_are_neither_listed_nor_served(
    http: aiohttp.ClientSession, tmp_path: Path, summary: str
) -> None:
    meta = f'<meta name="{reports.META}" content="{escape(summary)}">'
    (tmp_path / "other.html").write_text(meta if summary else "<p>private")

    assert await listed(http) == []
    async with http.get(f"{PATH}/other.html") as response:
        assert response.status == 404


async def test_files_outside_the_folder_are_not_served(
    http: aiohttp.ClientSession, tmp_path: Path
) -> None:
    inner = tmp_path / "inner"
    inner.mkdir()
    (inner / "report.html").write_text(page(held_record()))
    (tmp_path / "link.html").symlink_to(inner / "report.html")

    assert await listed(http) == []
    for path in ("link.html", "inner%2Freport.html", "..%2Freport.html"):
        async with http.get(f"{PATH}/{path}") as response:
            assert response.status == 404


async def test_a_gateway_passes_the_policy_on(http: aiohttp.ClientSession, tmp_path: Path) -> None:
    (tmp_path / "held.html").write_text(page(held_record()))
    url = str(http._base_url).rstrip("/")
    runner = await serve(create_proxy({"node1": url}), "127.0.0.1", 0)
    through = f"http://127.0.0.1:{runner.addresses[0][1]}{PATH}"

    async with http.get(through) as found, http.get(f"{through}/held.html") as report:
        names = [each["file"] for each in (await found.json())["reports"]]
        policy = report.headers["Content-Security-Policy"]
    await runner.cleanup()

    assert names == ["held.html"]
    assert policy.startswith("sandbox;")


async def test_a_node_without_a_folder_has_no_reports() -> None:
    runner = await serve(create_app(defaults=SubmitDefaults()), "127.0.0.1", 0)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as http:
        async with http.get(PATH) as response:
            assert await response.json() == {"folder": None, "reports": []}
        async with http.get(f"{PATH}/held.html") as response:
            assert response.status == 404
    await runner.cleanup()
