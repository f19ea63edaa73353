"""`quorate apply` for workers and operators whose tokens are limited to queues."""

import asyncio
import json
import runpy

import pytest

from quorate import BlockingClient, InvalidRequest, Worker, WorkerSettings
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster

pytestmark = pytest.mark.slow

SHOP = """
from quorate import Limit, task

@task("buy", queue="ship.labels", limits=[Limit("carrier", concurrency=1)])
def buy() -> None: ...
"""
OPERATOR, LIMITED = new_token(), new_token()


@pytest.fixture
def client(tmp_path, command_line):
    """A client with the limited token. The command line has the operator's."""
    entries = (
        token_of("operator", digest_of(OPERATOR), ["operate"], []),
        token_of("ship", digest_of(LIMITED), ["operate", "submit", "work"], ["ship.*"]),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))
    (tmp_path / "shop.py").write_text(SHOP)
    with (
        MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster,
        BlockingClient(cluster.url, token=LIMITED) as made,
    ):
        command_line.environment |= {"QUORATE_URL": cluster.url, "QUORATE_TOKEN": OPERATOR}
        yield made


def changed_types(command_line, *options):
    done = command_line.run("apply", "shop", "--json", *options)
    assert done.returncode == 0, done.stderr
    rows = map(json.loads, done.stdout.splitlines())
    return [row["name"] for row in rows if row["kind"] == "type"]


async def register_worker(command_line):
    handler = runpy.run_path(command_line.directory / "shop.py")["buy"]
    url = command_line.environment["QUORATE_URL"]
    worker = Worker([handler], WorkerSettings(urls=url, token=LIMITED, queues=["ship.labels"]))
    async with asyncio.TaskGroup() as group:
        group.create_task(worker.run())
        await worker.joined()
        worker.stop()


def test_a_task_that_is_submitted_by_name_gets_the_applied_options(client, command_line):
    assert changed_types(command_line, "--dry-run") == ["buy"]
    assert changed_types(command_line) == ["buy"]
    assert changed_types(command_line) == []

    task = client.submit("buy").task()

    assert (task["queue"], task["limits"]) == ("ship.labels", {"carrier": 1})


def test_options_that_the_code_no_longer_has_are_removed(client, command_line, tmp_path):
    changed_types(command_line)
    (tmp_path / "shop.py").write_text("import quorate\nbuy = quorate.task('buy')(lambda: None)")

    assert changed_types(command_line) == ["buy"]
    assert client.submit("buy", queue="ship.labels").task()["limits"] == {}


@pytest.mark.usefixtures("client")
def test_a_limited_worker_warns_until_its_options_are_applied(command_line, caplog):
    asyncio.run(register_worker(command_line))
    assert "do not get the @task options of buy" in caplog.text
    caplog.clear()

    changed_types(command_line)
    asyncio.run(register_worker(command_line))

    assert "@task options" not in caplog.text


def test_a_registration_does_not_confirm_a_guess_at_a_hidden_queue(client, command_line):
    options = {"options": {"pay": {"queue": "payroll"}}}
    with BlockingClient(command_line.environment["QUORATE_URL"], token=OPERATOR) as operator:
        operator.call("set_type_options", options)

    session = client.call("register", {"queues": ["ship.labels"], **options})

    assert session["ignored_options"] == ["pay"]


@pytest.mark.usefixtures("client")
def test_a_dry_run_names_the_limit_that_the_token_may_not_change(command_line):
    done = command_line.run("apply", "shop", "--dry-run", QUORATE_TOKEN=LIMITED)

    assert done.returncode == 2
    assert "changing the limit carrier needs a token for all queues" in done.stderr


@pytest.mark.usefixtures("client")
def test_a_limited_token_cannot_set_options(command_line, tmp_path):
    changed_types(command_line)
    (tmp_path / "shop.py").write_text(SHOP.replace("ship.labels", "ship.a"))

    done = command_line.run("apply", "shop", QUORATE_TOKEN=LIMITED)

    assert "the options of @task were not applied" in done.stderr
    assert changed_types(command_line) == ["buy"]


def test_the_list_of_limits_names_those_that_are_missing(client, command_line):
    client.submit("buy", queue="ship.labels", limits={"carrier": 1})

    assert "wait for the limit carrier, which does not exist" in command_line.run("limits").stderr


def test_an_invalid_option_is_named(quorate_cluster):
    with (
        BlockingClient(quorate_cluster.url) as client,
        pytest.raises(InvalidRequest, match=r"options\.buy\.timeout"),
    ):
        client.call("set_type_options", {"options": {"buy": {"timeout": -1}}})
