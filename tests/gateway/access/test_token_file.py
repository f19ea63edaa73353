"""Clients and workers whose token is in a file that changes."""

import asyncio
import time

import pytest

from quorate import Client, Context, Worker, WorkerSettings, configure, task
from quorate.base.errors import ConfigurationError
from quorate.client.credentials import Credentials
from quorate.gateway import websocket
from quorate.testing.cluster import MemoryCluster
from tests.gateway.access.issuer import Issuer


def write(path, token):
    path.with_suffix(".new").write_text(f"{token}\n")
    path.with_suffix(".new").replace(path)


def test_each_use_takes_the_present_token_or_else_the_last(tmp_path, monkeypatch):
    write(path := tmp_path / "token", "first")
    monkeypatch.setenv("QUORATE_TOKEN_FILE", str(path))
    credentials, sent = Credentials.given(), []

    for change in (lambda: write(path, "second"), lambda: write(path, ""), path.unlink):
        change()
        sent.append(credentials.headers("http://node")["Authorization"])

    assert sent == ["Bearer second"] * 3
    assert Credentials.given("own").current_token() == "own"


@pytest.mark.parametrize(
    ("content", "variables", "message"),
    [
        (None, {}, "cannot be used: No such file"),
        ('[[token]]\nname = "a"', {}, "must contain one token and nothing else"),
        ("a" * 32_001, {}, "at most 32,000 bytes"),
        ("a", {"QUORATE_TOKEN": "b"}, "cannot be combined with token_file"),
    ],
    ids=["absent", "tokens file", "long", "both"],
)
def test_a_useless_file_is_refused_at_once(tmp_path, monkeypatch, content, variables, message):
    if content is not None:
        write(tmp_path / "token", content)
    for name, value in (variables | {"QUORATE_TOKEN_FILE": str(tmp_path / "token")}).items():
        monkeypatch.setenv(name, value)

    with pytest.raises(ConfigurationError, match=message):
        configure(patience_seconds=1)


@pytest.mark.parametrize(
    "life_seconds",
    [
        pytest.param(6, id="cut off", marks=pytest.mark.long),
        pytest.param(14, id="asked to leave", marks=pytest.mark.long),
    ],
)
async def test_a_token_that_is_renewed_in_time_interrupts_nothing(
    start_cluster, tmp_path, monkeypatch, life_seconds
):
    """The task outlasts its first token by more than a lease, and saves steps all the while."""
    runs, path = [], tmp_path / "token"

    @task("long")
    async def long(context: Context, until: float) -> int:
        runs.append(context.attempt)
        number = 0
        while number < 3 or await context.step(f"clock {number}", time.time) < until:
            number += 1
            await asyncio.sleep(0.05)
        return number

    async def renew():
        while True:
            await asyncio.sleep(0.5)
            write(path, issuer.token())

    with Issuer() as issuer:
        (tmp_path / "tokens.toml").write_text(issuer.entry())
        monkeypatch.setenv("QUORATE_TOKENS_FILE", str(tmp_path / "tokens.toml"))
        monkeypatch.setenv("QUORATE_LEASE_SECONDS", "3")
        monkeypatch.setenv("QUORATE_TOKEN", issuer.token())  # For the test's own requests.
        cluster = await start_cluster(nodes=1, workers=0)
        url, issuer.life_seconds = cluster.places["node1"].url, life_seconds
        write(path, issuer.token())
        worker = Worker([long], WorkerSettings(urls=url, token_file=path))
        async with Client(url, token_file=path) as client, asyncio.TaskGroup() as group:
            beside = [group.create_task(each) for each in (renew(), worker.run())]
            handle = await client.submit("long", time.time() + life_seconds + 5)
            await handle.result(timeout=60)
            ended = await client.task(handle.id)
            for each in beside:
                each.cancel()

    assert (runs, ended["deliveries"], ended["submitted_by"]) == ([1], 1, "sso/ann")


@pytest.mark.long
async def test_a_call_that_cannot_be_repeated_is_not_cut_off(tmp_path, monkeypatch):
    expires = int(time.time()) + 600
    monkeypatch.setattr(
        websocket, "wall_ms", lambda: expires * 1000 - 10_300
    )  # 0.3 s to the notice.
    path = tmp_path / "token"
    with Issuer() as issuer:
        (tmp_path / "tokens.toml").write_text(issuer.entry())
        with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
            write(path, issuer.token(sub="old", exp=expires))
            async with Client(cluster.url, token_file=path) as client:
                names = [(await client.call("access"))["name"]]
                write(path, issuer.token(sub="new", exp=expires + 600))

                while names[-1] == "sso/old":
                    await client.publish("news", 1)  # It would raise `OutcomeUnknown`.
                    names.append((await client.call("access"))["name"])

    assert (names[0], names[-1]) == ("sso/old", "sso/new")
