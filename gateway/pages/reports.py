"""`GET /dashboard/reports`: the fault-injection reports in the directory of `--reports`.

A report is an HTML file from an untrusted source. The node therefore sends it with a
Content-Security-Policy that stops its scripts and isolates it from the dashboard.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from html import unescape
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.roles import READ
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.offload import run_on_thread

PATH = "/dashboard/reports"
META = "quorate-report"  # The name of the `meta` element that has the summary.
REPORTS_MAX = 100
# The summary is searched for only in this many bytes at the start of a report.
_HEAD_BYTES = 16 << 10
_SUMMARY = re.compile(rb'<meta name="quorate-report" content="([^"]*)">')
_TIME_MAX = 1 << 40  # Unix seconds.
_HEADERS = {
    "Content-Type": "text/html; charset=utf-8",
    "Content-Security-Policy": "sandbox; default-src 'none'; style-src 'unsafe-inline'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-cache",
}


class Summary(NamedTuple):
    """The summary embedded in a fault-injection report. It is shown in the list of reports."""

    name: str
    verdict: str  # `held`, `broken` or `inconclusive`.
    finding: str  # The most important finding: what was lost, if anything.
    ran_on: str
    began: float  # Unix time.
    gap_seconds: float | None  # The longest time without an acknowledged write.


def add_reports(app: web.Application, folder: Path | None, authenticator: Authenticator) -> None:
    """Serve the reports in *folder*. Without a folder, the list is empty."""

    async def list_reports(request: web.Request) -> web.Response:
        await authenticator.admit(request, READ)
        reports = [] if folder is None else await run_on_thread(lambda: list(_reports(folder)))
        if not authenticator.is_open:  # A link sends no token, so each one needs a key.
            reports = [
                {**report, "key": authenticator.peers.link_key(str(report["file"]))}
                for report in reports
            ]
        return web.json_response(
            {"folder": _path_of(folder), "reports": reports}, headers={"Cache-Control": "no-store"}
        )

    async def send(request: web.Request) -> web.StreamResponse:
        file = request.match_info["file"]
        if not authenticator.peers.is_link_key(request.query.get("key", ""), file):
            await authenticator.admit(request, READ)
        # Only listed reports are served, not other files in the folder or outside of it.
        listed = [] if folder is None else await run_on_thread(lambda: list(_reports(folder)))
        if folder is None or all(report["file"] != file for report in listed):
            raise web.HTTPNotFound
        return web.FileResponse(folder / file, headers=_HEADERS)

    app.router.add_get(PATH, list_reports)
    app.router.add_get(f"{PATH}/{{file}}", send)


def _path_of(folder: Path | None) -> str | None:
    try:
        return None if folder is None else str(folder.absolute())
    except OSError:  # The working directory was deleted.
        return None


def _reports(folder: Path) -> Iterator[dict[str, object]]:
    """The reports in *folder*, newest first. Files without a valid summary are left out."""
    pages = [path for path in folder.glob("*.html") if path.is_file() and not path.is_symlink()]
    newest = sorted(pages, key=_modified, reverse=True)
    for path in newest[:REPORTS_MAX]:
        summary = _summary(path)
        if summary is not None:
            began = timestamps.format_ms(round(summary.began * 1000))
            yield {"file": path.name, **summary._asdict(), "began": began}


def _modified(path: Path) -> float:
    try:
        return path.stat().st_mtime
    except OSError:  # The file was deleted after it was listed.
        return 0.0


def _summary(path: Path) -> Summary | None:
    """The summary in the page, or None if it has no valid one."""
    try:
        with path.open("rb") as file:
            match = _SUMMARY.search(file.read(_HEAD_BYTES))
        fields = json.loads(unescape(match[1].decode())) if match else None
        summary = Summary(**fields) if isinstance(fields, dict) else None
    except (OSError, ValueError, TypeError, RecursionError):
        return None
    return summary if summary is not None and _has_right_types(*summary) else None


def _has_right_types(*values: object) -> bool:
    """Whether the *values* of a `Summary`, which come from an untrusted file, are valid."""
    *texts, began, gap_seconds = values
    return all(isinstance(text, str) for text in texts) and all(
        isinstance(number, int | float) and 0 <= number < _TIME_MAX
        for number in (began, gap_seconds or 0)
    )
