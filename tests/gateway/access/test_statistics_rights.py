"""Statistics, for tokens that are valid for some queues only."""

import pytest

from quorate.client.client import Client
from quorate.client.errors import RequestRefused

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest.mark.slow
async def test_a_token_gets_only_its_queues_also_from_a_reused_answer(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("all", ["submit", "work", "read"])) as owner,
        Client(guarded.url, token=guarded.issue("team", ["read"], ["shop"])) as team,
    ):
        for name in ("shop", "secret"):
            await owner.submit(name, None, queue=name, tenant=name)
            session = await owner.register(queues=[name])
            (lease,) = await owner.lease(session["worker_id"], wait=10)
            await owner.complete(lease["id"], lease["lease_token"])

        for route in ("statistics", "type_statistics", "tenant_statistics", "queue_statistics"):
            whole = await owner.call(route, {"consistency": "stale"})
            own = await team.call(route, {"consistency": "stale"})

            assert "secret" in str(whole)
            assert "secret" not in str(own)
            assert (own.get("total") or own["totals"])["completed"] == 1
            with pytest.raises(RequestRefused, match="not for secret"):
                await getattr(team, route)(queue="secret", range="7d", limit=5)


async def test_problems_tell_nothing_of_other_queues_and_no_error_to_a_monitor(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("owner", ["submit", "work", "read"])) as owner,
        Client(guarded.url, token=guarded.issue("one", ["read"], ["own"])) as team,
        Client(guarded.url, token=guarded.issue("watch", ["monitor"])) as monitor,
    ):
        for name in ("own", "foreign"):
            options = {"queue": name, "tenant": f"{name} tenant", "backoff": {"initial": 300}}
            session = await owner.register(name=name, queues=[name], types=[name], slots=4)
            for attempts in (1, 2, 2, 2):
                await owner.submit(name, max_attempts=attempts, **options)
                (lease,) = await owner.lease(session["worker_id"], wait=10)
                await owner.fail(lease["id"], lease["lease_token"], "KeyError: 'card' of Ann")
            await owner.heartbeat(session["worker_id"], [], blocked_slots=1)
            await owner.submit(f"{name}.unserved", **options)

        own, watched = await team.problems(), await monitor.problems()

        assert "foreign" not in str([own, await team.waiting_tasks()])
        (incident,) = (each for each in own["problems"] if each["kind"] == "failing_tasks")
        assert (incident["retrying"], incident["failed"], own["omitted"]) == (3, 1, [])
        assert "foreign" in str(watched)
        assert not any(word in str(watched) for word in ("KeyError", "card", "Ann"))
        with pytest.raises(RequestRefused, match="not for foreign"):
            await team.waiting_tasks(queue="foreign")


async def test_the_role_work_learns_what_remains_only_for_workers_of_its_queues(guarded):
    async with (
        Client(guarded.url, token=guarded.issue("boss", ["submit", "work"])) as owner,
        Client(guarded.url, token=guarded.issue("cron", ["work"], ["night"])) as cron,
    ):
        for name in ("night", "day"):
            await owner.submit("report", queue=name, delay=3_600)
        own = await cron.register(queues=["night"])
        other = await owner.register(queues=["night", "day"])

        work = await cron.call("worker_work", {"id": own["worker_id"]})

        assert work["remaining"]["delayed"] == 1
        with pytest.raises(RequestRefused, match="worker_unknown"):
            await cron.call("worker_work", {"id": other["worker_id"]})
