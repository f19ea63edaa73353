"""`quorate doctor` says `ok` only about what it has seen."""

import asyncio
import re

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from quorate import BlockingClient, Client, Context, task
from quorate.cli.doctor.checks import examine
from quorate.cli.doctor.survey import survey
from quorate.cluster.state_machine.tasks.queries import GetCounts
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster
from tests.served_nodes import ServedNodes
from tests.waiting import until

pytestmark = pytest.mark.slow


async def findings(url, *checks):
    found = examine(await survey([url], timeout_seconds=30, with_log=False))
    return [(each.level, each.detail) for each in found if each.check in checks]


async def expire(client, name):
    handle = await client.submit(name, queue=name, ttl=0.001)
    assert (await client.task(handle.id, wait=30))["status"] == "expired"


@pytest.fixture
async def monitored(tmp_path, monkeypatch):
    """A task has expired in each of two queues. The doctor's token may monitor one of them."""
    token, admin = new_token(), new_token()
    entries = (
        token_of("m", digest_of(token), ["monitor"], ["shop"]),
        token_of("a", digest_of(admin), ["admin"], []),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        async with Client(cluster.url, token=admin) as client:
            await asyncio.gather(expire(client, "shop"), expire(client, "secret"))
        monkeypatch.setenv("QUORATE_TOKEN", token)
        yield cluster.url


async def test_a_monitor_learns_of_its_own_queues_only(monitored):
    assert await findings(monitored, "tasks") == [("notice", "shop in the queue shop")]


async def test_checks_that_need_metrics_are_unknown_without_them(monitored):
    assert await findings(monitored, "maintenance", "disks", "tokens") == [("unknown", None)] * 3


async def test_a_list_of_problems_that_cannot_be_read_is_unknown(quorate_cluster, monkeypatch):
    monkeypatch.setattr("quorate.cli.doctor.survey.PROBLEMS_PATH", "/statistics/problems?limit=0")

    assert await findings(quorate_cluster.url, "workers", "tasks") == [("unknown", None)] * 2


async def test_a_node_that_is_too_old_is_named_instead_of_checked():
    async def view(_request):
        return web.json_response({"node_id": "node1", "members": [], "version": "0.8.0"})

    app = web.Application()
    app.router.add_get("/cluster", view)
    async with TestServer(app) as old:
        found = await findings(f"http://127.0.0.1:{old.port}", "nodes")

    reason = "it runs Quorate 0.8.0, which is too old for this command: upgrade it"
    assert found == [("error", reason)]


async def test_dead_letters_are_listed_until_they_are_gone(quorate_cluster):
    async with Client() as client:
        await client.submit("mail", max_attempts=1)
        (lease,) = await client.lease((await client.register())["worker_id"], wait=30)
        await client.fail(lease["id"], lease["lease_token"], "no address")
        before = await findings(quorate_cluster.url, "tasks")

        await client.delete_task(lease["id"])

    ((level, detail),) = before
    assert level == "warning"
    assert detail.startswith("mail in the queue default: no address; since ")
    assert detail.endswith(f"; for example the task {lease['id']}")
    assert await findings(quorate_cluster.url, "tasks") == [("ok", None)]


@pytest.mark.parametrize(
    ("attempts", "level", "exit_level"), [(1, "warning", "notice"), (2, "error", "warning")]
)
async def test_work_has_the_level_of_its_problem_but_counts_less_for_the_exit_status(
    quorate_cluster, attempts, level, exit_level
):
    async with Client() as client:
        worker_id = (await client.register())["worker_id"]
        for _ in range(3):
            await client.submit("mail", max_attempts=attempts, backoff={"initial": 600, "max": 600})
            (lease,) = await client.lease(worker_id, wait=30)
            await client.fail(lease["id"], lease["lease_token"], "no address")

    found = examine(await survey([quorate_cluster.url], timeout_seconds=30, with_log=False))

    assert [(e.level, e.exit_level) for e in found if e.check == "tasks"] == [(level, exit_level)]


@pytest.mark.parametrize(
    ("name", "attempts", "printed"),
    [("mail", 2, "3 tasks"), ("mail", 1, "no address"), ("order", 1, "no address")],
)
def test_the_advised_commands_find_the_failing_tasks(
    quorate_cluster, command_line, name, attempts, printed
):
    @task("mail", max_attempts=attempts, backoff={"initial": 600, "max": 600})
    def mail() -> None:
        raise ValueError("no address")

    @task("order")
    async def order(context: Context) -> None:
        try:
            await context.step("mail", mail)
        finally:
            await context.signal("confirmed")

    quorate_cluster.serve(mail, order)
    for _ in range(3):
        {"mail": mail, "order": order}[name].submit()
    with BlockingClient() as client:
        status = "retrying" if attempts > 1 else "failed"
        until(lambda: len(list(client.tasks(status=status, type="mail"))) == 3)
    found = examine(asyncio.run(survey([quorate_cluster.url], timeout_seconds=30, with_log=False)))

    (advice,) = [each.advice for each in found if each.check == "tasks"]
    (command,) = re.findall("`quorate (.*?)`", advice)
    done = command_line.run(*command.split(), "--url", quorate_cluster.url)
    assert (done.returncode, printed in done.stdout + done.stderr) == (0, True)


async def test_a_notice_outlasts_a_restart_and_its_leader(tmp_path):
    async with ServedNodes(tmp_path, 3) as nodes:
        await nodes.start_all()
        leader = nodes.leader
        async with Client(nodes.urls[leader]) as client:
            await expire(client, "shop")

        restarted = await nodes.restart(leader)
        await nodes.settled()
        await restarted.read(GetCounts())

        for url in nodes.urls.values():
            assert await findings(url, "tasks") == [("notice", "shop in the queue shop")]
