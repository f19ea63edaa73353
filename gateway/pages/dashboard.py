"""`GET /`: the dashboard, a page that uses the API like any other client.

The dashboard's files contain no cluster data, so `quorate gateway` and a node that is still
starting can serve them too. The URL of each script, style sheet and image contains a hash of all
the files. Browsers can therefore cache the files until another version is installed. The JavaScript
modules are served as one script, and the style sheets as one sheet.
"""

from __future__ import annotations

import gzip
import hashlib
import re
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from quorate.gateway.pages.joined_script import joined

_FOLDER = Path(__file__).resolve().parent.parent / "dashboard"
_PAGE = "index.html"
_SCRIPT = "app.js"
_SHEET = "style.css"
_SHEET_IMPORT = re.compile(r'@import "(.+)";')
_TYPES = {
    ".html": "text/html",
    ".js": "text/javascript",
    ".css": "text/css",
    ".svg": "image/svg+xml",
}
_FOR_EVER = "public, max-age=31536000, immutable"
# Matches the URLs that can be listed in a content security policy. IPv6 addresses cannot be listed
# (CSP 3, §2.3.1).
_SOURCE = re.compile(r"https?://[A-Za-z0-9.-]+(:[0-9]{1,5})?")

# The page may run only our own scripts, and the browser does not let them insert strings as HTML.
# Data is therefore always shown as plain text.
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src {sources}; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'"
)
_HEADERS = {
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
}

Urls = Callable[[], Iterable[str]]


class _File(NamedTuple):
    """A dashboard file, with both its plain and its gzipped content."""

    type: str
    content: bytes
    gzipped: bytes


class _Files(NamedTuple):
    """The dashboard's files by path, and a digest of all of them."""

    by_path: dict[str, _File]
    digest: str


def add_dashboard(app: web.Application, nodes: Urls) -> None:
    """Serve the dashboard.

    The page is also allowed to connect to the URLs that *nodes* returns, so that it keeps working
    if the server that it was loaded from stops.
    """
    files = _files()

    async def page(request: web.Request) -> web.Response:
        sources = " ".join(["'self'", *filter(_SOURCE.fullmatch, nodes())])
        policy = _POLICY.format(sources=sources)
        headers = {"Content-Security-Policy": policy, "Cache-Control": "no-cache"}
        return _response(request, files.by_path[_PAGE], headers)

    app.router.add_get("/", page)
    app.router.add_get("/dashboard/{digest}/{path:.+}", _file)


async def _file(request: web.Request) -> web.Response:
    """`GET /dashboard/{digest}/{path}`: a script, a style sheet or a picture."""
    files = _files()
    path = request.match_info["path"]
    if path not in files.by_path or path == _PAGE:
        raise web.HTTPNotFound
    # During an upgrade, a load balancer may send this node a request for another version's file.
    # The browser must not cache that response, because it has this version's content.
    is_known = request.match_info["digest"] == files.digest
    caching = {"Cache-Control": _FOR_EVER if is_known else "no-store"}
    return _response(request, files.by_path[path], caching)


def _response(request: web.Request, file: _File, headers: dict[str, str]) -> web.Response:
    headers = {**_HEADERS, "Vary": "Accept-Encoding", **headers}
    body = file.content
    if "gzip" in request.headers.get("Accept-Encoding", ""):
        headers["Content-Encoding"] = "gzip"
        body = file.gzipped
    return web.Response(body=body, content_type=file.type, charset="utf-8", headers=headers)


@cache
def _files() -> _Files:
    texts = {
        path.relative_to(_FOLDER).as_posix(): path.read_text(encoding="utf-8")
        for path in sorted(_FOLDER.rglob("*"))
        if path.suffix in _TYPES
    }
    texts[_SCRIPT] = joined(texts, _SCRIPT)
    texts[_SHEET] = _SHEET_IMPORT.sub(lambda found: texts[found[1]], texts[_SHEET])
    digest = hashlib.sha256("\0".join(texts.values()).encode()).hexdigest()[:16]
    texts[_PAGE] = texts[_PAGE].replace("{files}", f"dashboard/{digest}")
    files = {
        path: _File(_TYPES[Path(path).suffix], text.encode(), gzip.compress(text.encode()))
        for path, text in texts.items()
    }
    return _Files(files, digest)
