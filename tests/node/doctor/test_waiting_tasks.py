"""With nodes that list no problems, `quorate doctor` finds unserved types and blocked workers."""

import pytest

from quorate import Client, Submission
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.node.doctor import survey
from quorate.node.doctor.checks import examine
from quorate.testing.cluster import MemoryCluster


@pytest.fixture(autouse=True)
def older_nodes(monkeypatch):
    monkeypatch.setattr(survey, "PROBLEMS_PATH", "/statistics/unknown")


async def findings(url):
    found = await survey.survey([url], timeout_seconds=30, with_log=False)
    return [(each.level, each.detail) for each in examine(found) if each.check == "workers"]


@pytest.mark.parametrize("queues", [[], ["default"]])
async def test_only_a_long_wait_for_a_worker_is_reported(tmp_path, monkeypatch, queues):
    token, admin = new_token(), new_token()
    entries = (
        token_of("m", digest_of(token), ["monitor"], queues),
        token_of("a", digest_of(admin), ["admin"], []),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        async with Client(cluster.url, token=admin) as client:
            await client.register(name="busy", types=["served"])
            await client.pause_queue("paused")
            await client.submit("held", queue="paused")
            await client.submit_many(map(Submission, ("served", "mail", "mail")))
        monkeypatch.setenv("QUORATE_TOKEN", token)

        early = await findings(cluster.url)
        monkeypatch.setattr(survey, "LONG_WAIT_SECONDS", -1)
        late = await findings(cluster.url)

    assert early == [("ok", None)]
    assert late == [("warning", "no worker serves the type mail in the queue default")]


async def test_a_list_that_cannot_be_read_is_not_taken_for_an_older_node(
    quorate_cluster, monkeypatch
):
    monkeypatch.setattr(survey, "PROBLEMS_PATH", "/statistics/problems?limit=0")

    assert await findings(quorate_cluster.url) == [("unknown", None)]


async def test_a_sample_is_not_taken_for_all_tasks(quorate_cluster, monkeypatch):
    monkeypatch.setattr(survey, "LONG_WAIT_SECONDS", -1)
    monkeypatch.setattr(survey, "SAMPLE_TASKS", 1)
    async with Client() as client:
        await client.register(name="busy", types=["served"])
        await client.submit_many([Submission("served")] * 9)

    assert await findings(quorate_cluster.url) == [("unknown", None)]


async def test_workers_with_blocked_slots_are_named(quorate_cluster, monkeypatch):
    monkeypatch.setattr(survey, "PAGE_LIMIT", 1)
    async with Client() as client:
        for name, blocked in (("well", 0), ("frozen", 4), ("slow", 1)):
            worker = await client.register(name=name, types=["served"], slots=4)
            await client.heartbeat(worker["worker_id"], [], blocked_slots=blocked)

    assert await findings(quorate_cluster.url) == [("warning", "frozen: 4 of 4; slow: 1 of 4")]
