"""The logins that `quorate login` has saved for this user, and their renewal.

A command uses a login only if all its node addresses belong to that login. The token reaches the
command's clients through `QUORATE_TOKEN_FILE`, so that they pick up each renewal.
"""

from __future__ import annotations

import asyncio
import base64
import json
import os
import shutil
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

from quorate.base.errors import NoQuorum, QuorateError
from quorate.base.system import files
from quorate.client.credentials import TOKEN, TOKEN_FILE, Credentials
from quorate.client.errors import RequestRefused, refusal
from quorate.client.urls import parse_urls, without_password
from quorate.protocol.wire.ids import wall_ms
from quorate.runtime.terminal import echo

RENEWAL_SHARE = 0.75  # A token is renewed after this part of its life.
POLL_SECONDS = 1.0
RETRY_MS = 5_000  # After a renewal has failed.
TIMEOUT_SECONDS = 10.0
_FINAL_STATUSES = frozenset({401, 403, 404})  # After these, a renewal is not tried again.

_in_use: list[Path] = []  # The folder of this process's login, if it has one.


class _Saved(NamedTuple):
    urls: list[str]
    issuer: str
    refresh_token: str | None
    renew_at_ms: int


def use(url: str) -> None:
    """Give this process's clients the login for the nodes in *url*, unless they have a token."""
    if _in_use:  # A subcommand may name another cluster than its group.
        _in_use.clear()
        os.environ.pop(TOKEN_FILE, None)
    if os.environ.get(TOKEN) or os.environ.get(TOKEN_FILE):
        return
    for folder, saved in _read_all().items():
        if set(parse_urls(url)) <= set(saved.urls):
            _renew_if_due(folder)
            os.environ[TOKEN_FILE] = str(folder / "token")
            _in_use.append(folder)
            _start_renewing()
            return


def is_refused(error: QuorateError) -> bool:
    """Whether *error* says that the token of this process's login is no longer valid."""
    return bool(_in_use) and isinstance(error, RequestRefused) and error.status == 401


def save(urls: Sequence[str], issuer: str, logged_in: Mapping[str, Any]) -> None:
    """Keep the response of a login, in place of earlier logins for these nodes."""
    forget(urls)
    folder = _home() / sha256(",".join(urls).encode()).hexdigest()[:16]
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    _store(folder, _Saved(list(urls), issuer, refresh_token=None, renew_at_ms=0), logged_in)


def forget(urls: Sequence[str]) -> bool:
    """Delete the logins for any of these nodes. Returns whether there was one."""
    folders = [folder for folder, saved in _read_all().items() if set(urls) & set(saved.urls)]
    for folder in folders:
        shutil.rmtree(folder)
    return bool(folders)


async def ask(urls: Sequence[str], path: str, body: Mapping[str, str] | None = None) -> Any:
    """Send a request without a token to the first node that serves it.

    Raises:
        RequestRefused, NoQuorum: a node has refused it, or none has served it.
    """
    import aiohttp  # noqa: PLC0415 - Most commands find no login to renew.

    from quorate.client.send_once import SentOnce, why_not  # noqa: PLC0415 - Likewise.

    method = "GET" if body is None else "POST"
    tls = Credentials.given().tls
    reasons = []
    async with aiohttp.ClientSession(response_class=SentOnce) as session:
        for url in urls:
            try:
                async with (
                    asyncio.timeout(TIMEOUT_SECONDS),
                    session.request(
                        method, url + path, json=body, ssl=tls, allow_redirects=False
                    ) as response,
                ):
                    value = await response.json()
            except (aiohttp.ClientError, OSError, ValueError) as error:
                reason = why_not(error, seconds=TIMEOUT_SECONDS)
                reasons.append(f"{without_password(url)}: {reason}")
                continue
            if response.ok:
                return value
            if response.status < 500:
                if claims := value.get("claims"):
                    echo(*claim_lines(claims), err=True)
                raise refusal(response.status, value)
            reasons.append(f"{without_password(url)}: {value.get('detail')}")
    raise NoQuorum("; ".join(reasons))


def claim_lines(claims: Mapping[str, str]) -> list[str]:
    """The claims of the user's token, as a node has described them."""
    return ["The token has these claims:", *(f"  {name} = {text}" for name, text in claims.items())]


@cache  # So that only one thread starts.
def _start_renewing() -> None:
    threading.Thread(target=_keep_renewed, name="login", daemon=True).start()


def _keep_renewed() -> None:
    never = threading.Event()
    while not never.wait(POLL_SECONDS):
        for folder in _in_use[:]:
            _renew_if_due(folder)


def _renew_if_due(folder: Path) -> None:
    """Renew under a lock, and check again there: a refresh token may be valid only once."""
    if not _is_due(_read(folder)):
        return
    with suppress(OSError), _locked(folder):  # The user may have logged out meanwhile.
        saved = _read(folder)
        if saved is None or not _is_due(saved):
            return
        body = {"refresh_token": str(saved.refresh_token)}
        try:
            renewed = asyncio.run(ask(saved.urls, f"/login/{saved.issuer}/renew", body))
            _check_same_person((folder / "token").read_text(encoding="utf-8"), renewed["token"])
            _store(folder, saved, renewed)
        except QuorateError as error:
            if isinstance(error, RequestRefused) and error.status in _FINAL_STATUSES:
                _write(folder / "login", json.dumps(saved._replace(refresh_token=None)))
                echo(f"cannot renew the login: {error}; run `quorate login`", err=True)
            else:
                later = saved._replace(renew_at_ms=wall_ms() + RETRY_MS)
                _write(folder / "login", json.dumps(later))
                echo(f"cannot renew the login now: {error}", err=True)


def _check_same_person(*tokens: str) -> None:
    """Refuse a renewed token with another subject (OpenID Connect Core 1.0, §12.2).

    The node cannot compare the tokens, as it keeps none.
    """
    payloads = (token.split(".")[1] for token in tokens)
    before, now = (json.loads(base64.urlsafe_b64decode(f"{payload}==")) for payload in payloads)
    if before.get("sub") != now.get("sub"):
        detail = "the provider has sent the token of another person: its claim sub has changed"
        raise refusal(401, {"code": "unauthorized", "detail": detail})


def _is_due(saved: _Saved | None) -> bool:
    return saved is not None and saved.refresh_token is not None and saved.renew_at_ms <= wall_ms()


def _store(folder: Path, before: _Saved, logged_in: Mapping[str, Any]) -> None:
    saved = before._replace(
        refresh_token=logged_in["refresh_token"] or before.refresh_token,
        renew_at_ms=wall_ms() + int(logged_in["expires_in"] * 1000 * RENEWAL_SHARE),
    )
    _write(folder / "token", logged_in["token"])
    _write(folder / "login", json.dumps(saved))


def _write(path: Path, text: str) -> None:
    new = path.with_suffix(".new")
    new.touch(mode=0o600)
    new.write_text(text, encoding="utf-8")
    new.replace(path)


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    with (folder / "lock").open("ab") as file:
        files.lock(file.fileno(), waits=True)
        yield


def _read_all() -> dict[Path, _Saved]:
    try:
        folders = sorted(_home().iterdir())
    except (OSError, RuntimeError):  # Nobody has logged in, or the user has no home.
        return {}
    return {folder: saved for folder in folders if (saved := _read(folder)) is not None}


def _read(folder: Path) -> _Saved | None:
    try:
        return _Saved(*json.loads((folder / "login").read_bytes()))
    except (OSError, ValueError, TypeError):
        return None


def _home() -> Path:
    return files.state_home() / "logins"
