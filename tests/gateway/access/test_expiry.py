"""A token with a date stops working then, also in requests and connections that are open."""

import asyncio
import re

import pytest

from quorate.base.errors import ConfigurationError
from quorate.client.client import Client
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.client.errors import Unauthorized
from quorate.gateway.access import authenticator, tokens
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server.listener import serve
from tests.gateway.access.conftest import bearer

with_node = pytest.mark.asyncio(loop_scope="module")

YEAR_2100_MS = 4_102_444_800_000
ENTRY = f'[[token]]\nname = "a"\nsha256 = "{"0" * 64}"\nroles = ["read"]\nexpires = '


@pytest.mark.parametrize("written", ["2100-01-01", '"2100-01-01"', "2100-01-01 01:00:00+01:00"])
def test_the_file_takes_a_day_or_a_time(written):
    assert tokens.read(ENTRY + written).tokens[0].expires_ms == YEAR_2100_MS


@pytest.mark.parametrize("written", ["2100-01-01T00:00:00", '"2100-02-30"', '""', "0", "false"])
def test_anything_else_is_refused_instead_of_lasting_forever(written):
    with pytest.raises(ConfigurationError, match="expires of a: must be a day"):
        tokens.read(ENTRY + written)


@pytest.mark.slow
def test_the_command_takes_only_a_date_in_the_future(command_line):
    future, past = (
        command_line.run("token", "new", "a", "--role", "read", "--expires", day)
        for day in ("2100-01-01", "1970-01-01")
    )

    assert tokens.read(future.stdout).tokens[0].expires_ms == YEAR_2100_MS
    assert (past.returncode, past.stdout, "is in the past" in past.stderr) == (2, "", True)


@with_node
@pytest.mark.slow
async def test_all_that_a_token_has_opened_ends_at_its_date(guarded, web, monkeypatch):
    token = guarded.issue("guest", ["read", "submit"], expires="2100-01-01")
    headers, task = bearer(token), {"type": "a", "data": 1}
    task_id = (await (await web.post("/tasks", json=task, headers=headers)).json())["id"]
    waiting = asyncio.ensure_future(web.get(f"/tasks/{task_id}?wait=60", headers=headers))
    events = await web.get("/events", headers=headers)
    connection = await Connection.open(guarded.url, credentials=Credentials(token))
    await (await web.post("/tasks", json=task, headers=headers)).read()  # Opens the shortcut.

    monkeypatch.setattr(authenticator, "wall_ms", lambda: YEAR_2100_MS)

    async with asyncio.timeout(30):
        await connection.closed.wait()
        await events.read()
        answers = [await waiting, await web.post("/tasks", json=task, headers=headers)]
    for answer in answers:
        assert answer.status == 401
        assert "the token guest expired at 2100-01-01T00:00" in await answer.text()
    async with Client(guarded.url, token=token, patience_seconds=0) as client:
        with pytest.raises(Unauthorized, match="expired"):
            await client.queues()


@pytest.mark.slow
@with_node
async def test_the_command_line_says_when_its_token_expired(guarded, command_line):
    token = guarded.issue("former", ["read"], expires="2020-01-01")
    proxy = await serve(create_proxy({"node1": guarded.url}), "127.0.0.1", 0)

    ended = [
        await asyncio.to_thread(command_line.run, command, QUORATE_URL=url, QUORATE_TOKEN=token)
        for url in (guarded.url, f"http://127.0.0.1:{proxy.addresses[0][1]}")
        for command in ("queues", "events")
    ]
    await proxy.cleanup()

    for each in ended:
        assert "expired at 2020-01-01T00:00" in each.stderr


@with_node
async def test_a_successor_does_not_hide_the_date_of_the_token_it_replaces(guarded, web):
    guarded.issue("shop", ["read"], expires="2020-01-01")
    successor = guarded.issue("shop", ["monitor"], expires="2100-01-01")

    text = await (await web.get("/metrics", headers=bearer(successor))).text()

    (left,) = re.findall(r'quorate_token_remaining_seconds{token="shop"} (.*)', text)
    assert float(left) < 0
