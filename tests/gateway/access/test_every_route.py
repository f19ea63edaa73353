"""Every route with every role, and with right, wrong, missing and revoked tokens."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

import aiohttp
import pytest

from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.gateway.access.roles import Role, Roles, with_included
from quorate.gateway.access.tokens import new_token
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import ROUTES
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import Guarded, bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")

ANSWER_SECONDS = 20.0


class Way(NamedTuple):
    """A method and path, and the roles that may use it."""

    method: str
    path: str
    roles: Roles


def ways() -> Iterator[Way]:
    """All routes of the application that need a role."""
    for route in ROUTES:
        for method in (route.method, "HEAD") if route.method == "GET" else (route.method,):
            yield Way(method, route.path, route.roles)
    for stream in STREAMS:
        yield Way("GET", stream.path, stream.roles)
    yield Way("GET", "/dashboard/reports", (Role.READ,))
    yield Way("GET", "/dashboard/reports/a.html", (Role.READ,))


WAYS = tuple(ways())


async def asked(
    web: aiohttp.ClientSession, way: Way, headers: dict[str, str]
) -> tuple[int, str, str]:
    """Status, `WWW-Authenticate` header and text of the response to an empty request."""
    path = re.sub(r"{\w+}", new_id(), way.path)
    async with web.request(way.method, path, headers=headers) as answer:
        text = (
            ""
            if answer.content_type == "text/event-stream"
            else await answer.text(errors="replace")
        )
        return answer.status, answer.headers.get("WWW-Authenticate", ""), text


async def test_only_logins_and_checks_of_the_process_are_open_to_everybody() -> None:
    assert {way.path for way in WAYS if not way.roles} == {
        "/livez",
        "/readyz",
        "/login",
        "/login/{name}",
        "/login/{name}/renew",
    }


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS, ids=lambda way: f"{way.method} {way.path}")
async def test_a_route_takes_the_roles_that_it_names_and_no_others(
    way: Way, web: aiohttp.ClientSession, tokens: dict[Role, str]
) -> None:
    for role, token in tokens.items():
        status, challenge, text = await asked(web, way, bearer(token))

        if not way.roles or with_included([role]) & set(way.roles):
            assert status not in (401, 403), (role, text)
        else:
            assert (status, 'error="insufficient_scope"' in challenge) == (403, True), role
            assert way.method == "HEAD" or f"does not have the role {way.roles[0]}" in text


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS, ids=lambda way: f"{way.method} {way.path}")
async def test_a_route_with_a_role_needs_a_token_that_is_valid_now(
    way: Way, web: aiohttp.ClientSession, guarded: Guarded
) -> None:
    revoked = guarded.issue("former", [role for role in Role if role is not Role.MONITOR])
    guarded.revoke("former")
    wrong = new_token()

    for headers in (
        {},
        bearer(wrong),
        bearer(revoked),
        bearer(""),
        {"Authorization": "Basic Og=="},
        {"Authorization": "Quorate-Node 00"},
    ):
        status, challenge, text = await asked(web, way, headers)

        assert (status == 401) is bool(way.roles)
        assert challenge.startswith("Bearer") is bool(way.roles)
        assert wrong not in text
        assert revoked not in text


@pytest.mark.slow
async def test_calls_over_connect_need_the_same_roles(
    guarded: Guarded, tokens: dict[Role, str]
) -> None:
    calls = {route.name: route.roles for route in ROUTES} | {"offer": (Role.WORK,)}

    for role, token in tokens.items():
        connection = await Connection.open(guarded.url, credentials=Credentials(token))
        for name, roles in calls.items():
            body = {"id": new_id(), "task_id": new_id(), "name": "a", "bucket": "a", "key": "a"}
            answer = await connection.call(name, body, timeout_seconds=ANSWER_SECONDS)
            is_allowed = not roles or bool(with_included([role]) & set(roles))
            is_refused = answer.status == 403 and "have the role" in answer.value["detail"]
            assert is_refused is not is_allowed, (role, name, answer)
        await connection.close()


@pytest.mark.parametrize("path", ["/", "/docs", "/openapi.json"])
async def test_pages_without_data_are_open(path: str, web: aiohttp.ClientSession) -> None:
    async with web.get(path) as answer:
        assert answer.status == 200
