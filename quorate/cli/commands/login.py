"""`quorate login`, `logout` and `whoami`: OpenID Connect's code flow with PKCE, for the terminal.

The browser brings the code to a port on the loopback address (RFC 8252), or the user pastes it.
"""

from __future__ import annotations

import asyncio
import base64
import os
import webbrowser
from collections.abc import Mapping, Sequence
from hashlib import sha256
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

import click
from aiohttp import web

from quorate.base.errors import QuorateError
from quorate.cli import logins
from quorate.cli.commands.calls import client_command
from quorate.cli.commands.options import url_option_without_login
from quorate.cli.commands.output import as_json
from quorate.client.client import Client
from quorate.client.credentials import TOKEN, TOKEN_FILE
from quorate.client.urls import parse_urls
from quorate.protocol.wire.ids import random_bits
from quorate.runtime.terminal import echo

PORT = 8400
WAIT_SECONDS = 600.0
_WRONG_STATE = "this answer has a wrong `state`, so it belongs to another login"


@click.command()
@click.option("--issuer", metavar="NAME", help="The provider, if the nodes offer several.")
@click.option(
    "--no-browser",
    "pastes",
    is_flag=True,
    help="Log in with a browser on another host, and paste the address at which it ends.",
)
@click.option(
    "--port",
    type=click.IntRange(1, 65_535),
    default=PORT,
    show_default=True,
    help="The provider sends the browser to http://localhost:PORT/, and must allow that address.",
)
@url_option_without_login
def login(*, issuer: str | None, pastes: bool, port: int, url: str) -> int:
    """Log in with your company's OpenID Connect provider.

    Later commands for the same --url use the login, and renew it.
    """
    urls = parse_urls(url)
    name = _choose_issuer(urls, issuer)
    path = f"/login/{quote(name)}"
    provider = asyncio.run(logins.ask(urls, path))
    verifier, state = _random_text(), _random_text()
    common = {"redirect_uri": f"http://localhost:{port}/", "nonce": _random_text()}
    challenge = _base64(sha256(verifier.encode()).digest())
    query = {**common, "state": state, "code_challenge": challenge, "code_challenge_method": "S256"}
    page = f"{provider['authorization_url']}&{urlencode(query)}"
    if pastes or not _has_browser():
        response: Mapping[str, str] = _ask_for_redirect(page)
    else:
        response = asyncio.run(_await_redirect(page, port, state))
    body = {**common, "code": _extract_code(response, state, provider), "code_verifier": verifier}
    logged_in = asyncio.run(logins.ask(urls, path, body))
    try:
        logins.save(urls, name, logged_in)
    except (OSError, RuntimeError) as error:
        raise QuorateError(f"cannot save the login: {error}") from None
    echo(f"logged in as {logged_in['name']}")
    if logged_in["refresh_token"] is None:
        echo(
            f"the login ends in {logged_in['expires_in']:,.0f} seconds, because the provider has"
            " sent no refresh token; it may want the scope offline_access in login_parameters",
            err=True,
        )
    if variable := next(filter(os.environ.get, (TOKEN, TOKEN_FILE)), None):
        echo(f"commands use {variable} instead of the login, until you unset it", err=True)
    return 0


@click.command()
@url_option_without_login
def logout(*, url: str) -> int:
    """Delete the login for these nodes from this host. You stay logged in at the provider."""
    echo("logged out" if logins.forget(parse_urls(url)) else "there is no login for these nodes")
    return 0


@click.command()
@click.option(
    "--claims", is_flag=True, help="Also show your token's claims, and the rules that they match."
)
@client_command
async def whoami(client: Client, *, claims: bool, wants_json: bool) -> int:
    """Show the name under which the nodes know you, and your roles with their queues."""
    access = await client.call("access")
    if wants_json:
        echo(as_json(access))
    elif access["name"] is None:
        echo("the node needs no token, so everybody may do everything")
    else:
        echo(access["name"])
        for grant in access.get("grants", [access]):
            queues = ", ".join(grant["queues"] or ["all queues"])
            echo(f"  {', '.join(grant['roles'])} in {queues}")
        if claims:
            _show_claims(access.get("signed"))
    return 0


def _show_claims(signed: Mapping[str, Any] | None) -> None:
    if signed is None:
        echo("There are no claims: this is a static token.")
        return
    rules = ", ".join(map(str, signed["rules"]))
    echo(f"The token matches these rules of the issuer {signed['issuer']}: {rules}")
    echo(*logins.claim_lines(signed["claims"]))


def _choose_issuer(urls: Sequence[str], requested: str | None) -> str:
    names: list[str] = asyncio.run(logins.ask(urls, "/login"))["issuers"]
    if not names:
        raise QuorateError(
            "the nodes offer no login: their tokens file needs an [[issuer]] with a client_id"
        )
    if requested in names or (requested is None and len(names) == 1):
        return requested or names[0]
    raise click.UsageError(f"--issuer must be one of: {', '.join(names)}")


def _has_browser() -> bool:
    """Whether a browser can be opened. Over SSH, it would open on a screen the user cannot see."""
    try:
        webbrowser.get()
    except webbrowser.Error:
        return False
    return "BROWSER" in os.environ or "SSH_CONNECTION" not in os.environ


def _ask_for_redirect(page: str) -> dict[str, str]:
    echo("Open this address in a browser on any host, and log in:", "", page, "", err=True)
    echo("The browser ends at a page of localhost, which it cannot load.", err=True)
    address = click.prompt("Paste the address of that page", err=True)
    try:
        return dict(parse_qsl(urlsplit(address.strip()).query))
    except ValueError:
        return {}


async def _await_redirect(page: str, port: int, state: str) -> Mapping[str, str]:
    """Open *page*, and wait for the browser to come back."""
    response: asyncio.Future[Mapping[str, str]] = asyncio.get_running_loop().create_future()

    async def handle_redirect(request: web.BaseRequest) -> web.Response:
        if request.query.get("state") != state or response.done():
            return web.Response(status=400, text=f"Quorate: {_WRONG_STATE}.")
        response.set_result(request.query)
        return web.Response(text="Quorate: close this tab, and go back to the terminal.")

    runner = web.ServerRunner(web.Server(handle_redirect, access_log=None), shutdown_timeout=1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        echo("Log in with your browser. If it does not open, go to:", "", page, "", err=True)
        Thread(target=webbrowser.open, args=[page], daemon=True).start()  # It may block.
        return await asyncio.wait_for(response, WAIT_SECONDS)
    except TimeoutError:
        raise QuorateError(f"the login timed out after {WAIT_SECONDS:g} seconds") from None
    except OSError as error:
        raise QuorateError(
            f"cannot listen on port {port}: {error.strerror}; use --no-browser or --port"
        ) from None
    finally:
        await runner.cleanup()


def _extract_code(response: Mapping[str, str], state: str, issuer: Mapping[str, Any]) -> str:
    if "code" not in response and "error" not in response:
        raise QuorateError("this address has no `code`: paste all of it")
    if response.get("state") != state:
        raise QuorateError(_WRONG_STATE)
    if response.get("iss", issuer["url"]) != issuer["url"]:  # RFC 9207, §2.4.
        raise QuorateError(
            f"this answer is from another issuer: {response['iss']!r:.200}, not {issuer['url']!r}"
        )
    if "error" in response:
        why = ": ".join(filter(None, map(response.get, ("error", "error_description"))))
        raise QuorateError(f"the provider has refused the login: {why:.300}")
    if "iss" not in response and issuer.get("sends_iss"):
        raise QuorateError("this answer has no `iss`, although the provider promises one")
    return response["code"]


def _random_text() -> str:
    return _base64(random_bits(256).to_bytes(32, "big"))


def _base64(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).decode().rstrip("=")
