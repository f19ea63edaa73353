"""A worker names the declarations that nobody has applied."""

from __future__ import annotations

import logging
from datetime import timedelta

import pytest

from quorate import Client, Encrypted, Limit, Queue, schedule, task
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.node.applying import ApplyOptions, apply_declarations
from quorate.testing.cluster import MemoryCluster
from quorate.worker.loading.unapplied import Declarations
from tests.worker.loading.programs import write_program


def handlers(number=2):
    @schedule(every=timedelta(days=number))
    @task("report", queue=Queue("mail", weight=number), limits=[Limit("crm", concurrency=1)])
    def report():
        pass

    @task("pay", require_encryption=True)
    def pay(card: Encrypted[str]):
        pass

    return [report, pay]


async def apply(url, token=None):
    async with Client(url, token=token) as client:
        return [
            each async for each in apply_declarations(client, {"shop": handlers()}, ApplyOptions())
        ]


@pytest.fixture
def logged(caplog):
    async def logged(url, token=None, number=2):
        caplog.clear()
        caplog.set_level(logging.INFO)
        async with Client(url, token=token) as client:
            await Declarations(handlers(number), [], "apply").log_unapplied(client)
        return {e.levelname: e.message for e in caplog.records if e.module == "unapplied"}

    return logged


async def test_each_kind_is_named_until_it_is_applied(quorate_cluster, logged):
    before = await logged(quorate_cluster.url)
    await apply(quorate_cluster.url)

    assert before == {
        "WARNING": "declared, but not applied: require_encryption of pay, the limit crm, the"
        " schedule report, the settings of the queue mail. Run `apply`"
    }
    assert await logged(quorate_cluster.url) == {}


async def test_other_settings_are_no_warning(quorate_cluster, logged):
    await apply(quorate_cluster.url)

    assert await logged(quorate_cluster.url, number=3) == {
        "INFO": "the cluster differs from the code in the schedule report, the settings of the"
        " queue mail; `apply` updates it"
    }


@pytest.mark.parametrize(
    ("role", "queues", "can_check"),
    [("work", [], False), ("read", ["mail"], True), ("read", ["other"], False)],
)
async def test_a_schedule_that_the_token_cannot_see_gets_a_warning_of_its_own(
    tmp_path, logged, role, queues, can_check
):
    token, admin = new_token(), new_token()
    entries = (
        token_of("w", digest_of(token), [role], queues),
        token_of("a", digest_of(admin), ["admin"], []),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        before = await logged(cluster.url, token)
        await apply(cluster.url, admin)
        after = await logged(cluster.url, token)

    unchecked = "token may not check whether the cluster has the schedule report."
    assert ("not applied" if can_check else unchecked) in before["WARNING"]
    assert "WARNING" not in after if can_check else unchecked in after["WARNING"]


@pytest.mark.slow
def test_a_worker_warns_when_it_has_joined(quorate_cluster, command_line, tmp_path):
    write_program(tmp_path, {"shop/a.py": "@schedule('@daily')\n@task\ndef report(): pass"})

    with command_line.running(
        "worker", "shop.*", "--reload", "--url", quorate_cluster.url
    ) as worker:
        warning = next(line for line in worker.stdout if "not applied" in line)

    assert "the schedule shop.a.report. Run `quorate apply 'shop.*'`" in warning
