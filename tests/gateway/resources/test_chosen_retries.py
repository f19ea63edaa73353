"""`retry_after`, `counts` and `pause` in `/fail`; what leases and tasks tell of a run."""

from datetime import datetime, timedelta

import pytest
import pytest_asyncio

from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.protocol.wire.timestamps import format_ms
from tests.gateway.calls import call

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(url):
    async with Client(url) as client:
        yield client


async def leased(client, queue, **options):
    await client.submit("a", None, queue=queue, **options)
    session = await client.register(queues=[queue])
    (lease,) = await client.lease(session["worker_id"], wait=10)
    return lease


async def report(http, lease, path, **body):
    token = lease["lease_token"]
    return await call(http, "POST", f"/tasks/{lease['id']}/{path}", lease_token=token, **body)


async def test_a_lease_tells_the_tenant_the_key_and_the_counts(client, queue):
    lease = await leased(client, queue, tenant="acme", key="k", max_attempts=7)

    told = {"tenant": "acme", "key": "k", "max_attempts": 7, "deliveries": 1}
    assert lease.items() >= told.items()


async def test_a_snooze_pauses_the_limit_of_its_tenant_until_it_is_resumed(client, queue):
    await client.set_limit(queue, concurrency=5, per="tenant")
    lease = await leased(client, queue, tenant="acme", limits={queue: 1})
    hour = timedelta(hours=1)

    await client.fail(
        lease["id"], lease["lease_token"], "429", retry_after=hour, counts=False, pause=queue
    )

    task, limit = await client.task(lease["id"]), await client.limit(queue)
    other = await client.submit("a", None, queue=queue, tenant="acme", limits={queue: 1})
    assert (task["status"], task["attempts"], task["error"]) == ("retrying", 0, None)
    due, started = (datetime.fromisoformat(task[name]) for name in ("retry_at", "started_at"))
    assert hour <= due - started < 2 * hour
    assert (limit["paused_tenants"], limit["pauses"]) == ({"acme": task["retry_at"]}, 1)
    assert "has paused the limit" in (await client.task(other.id))["waiting_detail"]
    assert (await client.resume_limit(queue, tenant="acme"))["pauses"] == 0


@pytest.mark.slow
async def test_a_backup_and_the_metrics_have_the_pause(client, http, queue, tmp_path):
    await client.set_limit(queue, concurrency=5)
    lease = await leased(client, queue, limits={queue: 1})
    await report(http, lease, "fail", error="429", retry_after=600, pause=queue)

    async with http.get("/cluster/backup") as backup, http.get("/metrics") as metrics:
        (tmp_path / "backup").write_bytes(await backup.read())
        measured = await metrics.text()

    restored = read_backup(tmp_path / "backup").machine.answer(GetLimit(queue))
    assert format_ms(restored.paused_until_ms) == (await client.task(lease["id"]))["retry_at"]
    assert f'quorate_limit_pauses{{limit="{queue}"}} 1' in measured


async def test_a_limit_of_other_tasks_is_refused_and_the_lease_goes_on(client, queue):
    await client.set_limit(queue, concurrency=5)
    lease = await leased(client, queue)

    with pytest.raises(RequestRefused, match="its own limits are none") as caught:
        await client.fail(lease["id"], lease["lease_token"], "429", pause=queue)

    assert caught.value.code == "limit_unused"
    assert (await client.task(lease["id"]))["status"] == "processing"


@pytest.mark.parametrize(
    ("body", "field"),
    [
        ({"retry_after": -1}, "retry_after"),
        ({"retry_after": "30"}, "retry_after"),
        ({"pause": "no name"}, "pause"),
        ({"counts": False, "retry": False}, "counts"),
        ({"counts": False, "started": False}, "counts"),
    ],
)
async def test_a_wrong_choice_names_its_field(client, http, queue, body, field):
    status, problem = await report(http, await leased(client, queue), "fail", error="", **body)

    assert (status, [error["field"] for error in problem["errors"]]) == (422, [field])


@pytest.mark.parametrize("is_json", [True, False])
@pytest.mark.parametrize(
    ("progress", "last_progress", "checkpoint"),
    [
        (0.5, 0.5, None),
        ({"progress": 1}, {"progress": 1}, None),
        ({"checkpoint": 1, "more": 2}, {"checkpoint": 1, "more": 2}, None),
        ({"checkpoint": [7]}, None, [7]),
        ({"progress": {"done": 1}, "checkpoint": "é"}, {"done": 1}, "é"),
    ],
)
async def test_progress_and_checkpoint_are_also_shown_apart(
    client, http, queue, is_json, progress, last_progress, checkpoint
):
    lease = await leased(client, queue)
    if is_json:
        await report(http, lease, "progress", progress=progress)
    else:
        await client.progress(lease["id"], lease["lease_token"], progress)

    shown = {"progress": progress, "last_progress": last_progress, "checkpoint": checkpoint}
    assert (await client.task(lease["id"])).items() >= shown.items()
    assert (await call(http, "GET", f"/tasks/{lease['id']}"))[1].items() >= shown.items()
