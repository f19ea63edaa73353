"""Data and results over 1 MiB, over HTTP and with the client."""

import asyncio
import io
import json

import aiohttp
import pytest

from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.client.submissions import Submission
from quorate.cluster.state_machine.uploads.records import Uploads
from quorate.gateway.proxy.proxy import create_proxy
from quorate.gateway.server import transfers, uploads
from quorate.gateway.server.listener import serve
from quorate.protocol.wire.encoding import Format, decode, encode
from quorate.protocol.wire.ids import new_id
from tests.gateway.conftest import serve_replica
from tests.gateway.server.test_bodies import begun
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")

LARGE = {"photo": bytes(range(256)) * 4_200, "rows": [{"n": n, "é": 0.5} for n in range(2_000)]}


async def post(http, path, body, written_in=Format.JSON):
    content = io.BytesIO(body if isinstance(body, bytes) else encode(body, written_in))
    async with http.post(path, data=content, headers={"Content-Type": written_in.value}) as answer:
        return answer.status, await answer.json()


async def get(http, path, accept="*/*"):
    async with http.get(path, headers={"Accept": accept}) as answer:
        assert answer.ok, await answer.text()
        return decode(await answer.read(), Format(answer.content_type))


async def nothing_is_left(replica):
    async def is_empty():
        return not replica.machine.state.of(Uploads).by_name

    await wait_until(is_empty, what="the uploads to be dropped", timeout_seconds=10)


@pytest.mark.slow
@pytest.mark.parametrize("written_in", Format)
async def test_plain_requests_carry_large_data_and_results(http, url, queue, written_in):
    _, task = await post(http, "/tasks", {"data": LARGE, "type": "t", "queue": queue}, written_in)
    path = f"/tasks/{task['id']}"
    async with Client(url) as client:
        worker = await client.register(queues=[queue], large=True)
        (lease,) = await client.lease(worker["worker_id"])
        outcome = {"result": [LARGE], "lease_token": lease["lease_token"]}
        answers = [await post(http, f"{path}/complete", outcome, written_in) for _ in range(2)]
        assert lease["data"] == await get(http, f"{path}/data", Format.MSGPACK.value) == LARGE
        assert await client.handle(task["id"]) == await get(http, f"{path}/result") == [LARGE]

    (listed,) = (await get(http, f"/tasks?queue={queue}"))["tasks"]
    assert not {"data", "result"} & {*listed, *answers[1][1]}
    assert listed["data_bytes"] == len(encode(LARGE, written_in))
    assert listed["result_bytes"] == answers[1][1]["result_bytes"]


@pytest.mark.slow
@pytest.mark.parametrize("written_in", Format)
async def test_a_response_for_one_task_has_its_large_result(http, url, queue, written_in):
    _, task = await post(http, "/tasks", {"type": "t", "queue": queue})
    path = f"/tasks/{task['id']}"
    async with Client(url) as client:
        (lease,) = await client.lease((await client.register(queues=[queue]))["worker_id"])
        outcome = {"result": [LARGE], "lease_token": lease["lease_token"]}
        await post(http, f"{path}/complete", outcome, written_in)
        handle = client.handle(task["id"])
        tasks = [await client.task(handle.id), await handle.ended(), await anext(handle.watch())]

    tasks += [await get(http, f"{path}?wait=1", each.value) for each in Format]
    async with http.get(path, headers={"Prefer": "return=minimal"}) as answer:
        brief = await answer.json()

    assert brief.pop("result_bytes") > 2**20
    assert all(each == brief | {"result": [LARGE]} for each in tasks)
    assert "result" not in brief


@pytest.mark.slow
@pytest.mark.parametrize("name", ["id", "idempotency_key"])
async def test_a_submission_can_be_repeated_with_the_same_data_only(http, replica, name):
    body = {"type": "t", name: new_id(), "data": LARGE}
    spaced = json.dumps(json.loads(encode(body, Format.JSON)), indent=1).encode()
    bodies = (body, spaced, body | {"data": [LARGE]}, body | {"data": None})

    assert [(await post(http, "/tasks", each))[0] for each in bodies] == [201, 200, 409, 409]
    await nothing_is_left(replica)


@pytest.mark.parametrize(
    ("end", "status", "said"),
    [
        (b'"]}', 422, "type"),
        (b'",NaN]}', 400, "after byte 1,100,0"),
        (b'"],"data":1}', 400, "duplicate"),
        (b"x" * 200_000 + b'"]}', 413, "data has more than 1,200,000 bytes"),
    ],
    ids=["field", "syntax", "twice", "size"],
)
async def test_a_refused_request_leaves_no_upload(http, replica, monkeypatch, end, status, said):
    monkeypatch.setattr(uploads, "LARGE_BYTES_MAX", 1_200_000)

    answer = await post(http, "/tasks", b'{"data":["' + b"x" * 1_100_000 + end)

    assert (answer[0], said in answer[1]["detail"]) == (status, True), answer
    await nothing_is_left(replica)


@pytest.mark.slow
async def test_the_client_uploads_the_large_tasks_of_a_batch(url, replica):
    batch = [Submission("t", each, id=new_id()) for each in (1, LARGE)]
    async with Client(url) as client:
        await client.submit_many(batch)
        handles = await client.submit_many(batch)

        assert [await client.data(each.id) for each in handles] == [1, LARGE]
    await nothing_is_left(replica)


@pytest.mark.slow
async def test_the_client_refuses_what_no_worker_could_read(url):
    async with Client(url) as client:
        with pytest.raises(ValueError, match="data has 67,108,869 bytes, the limit is 67,108,864"):
            await client.submit("t", bytes(LARGE_BYTES_MAX))
        with pytest.raises(RequestRefused, match="not finite"):
            await client.submit("t", [LARGE, float("nan")])


async def test_an_unfinished_task_has_no_result(url, queue):
    async with Client(url) as client:
        handle = await client.submit("t", queue=queue)

        with pytest.raises(RequestRefused, match="has no result"):
            await client.result(handle.id)


@pytest.mark.slow
async def test_the_proxy_passes_large_values_on(url):
    proxy = await serve(create_proxy({"node1": url}), "127.0.0.1", 0)
    try:
        async with aiohttp.ClientSession(f"http://127.0.0.1:{proxy.addresses[0][1]}") as http:
            _, task = await post(http, "/tasks", {"type": "t", "data": [LARGE] * 2})

            assert await get(http, f"/tasks/{task['id']}/data") == [LARGE] * 2
    finally:
        await proxy.cleanup()


@pytest.mark.slow
async def test_a_request_that_breaks_off_frees_its_place_and_its_upload(replica, monkeypatch):
    monkeypatch.setattr(transfers, "STREAMS_MAX", 1)
    runner = await serve_replica(replica)
    url, body = f"http://127.0.0.1:{runner.addresses[0][1]}", {"type": "t", "data": LARGE}

    async def has_begun():
        return bool(replica.machine.state.of(Uploads).by_name)

    async with aiohttp.ClientSession(url) as http:
        async with begun(url, length=9 << 20, sent=b'{"data":"' + b"x" * 1_200_000):
            await wait_until(has_begun, what="the first chunk")
            meanwhile, _ = await post(http, "/tasks", body)
        await nothing_is_left(replica)
        afterwards, _ = await post(http, "/tasks", body)
    await runner.cleanup()

    assert (meanwhile, afterwards) == (429, 201)


@pytest.mark.slow
@pytest.mark.parametrize("data", [42, "x" * 300_000], ids=["tiny", "the size of two chunks"])
async def test_values_that_are_not_large_take_no_place(http, data):
    _, task = await post(http, "/tasks", {"type": "t", "data": data})
    path = f"/tasks/{task['id']}/data"

    values = await asyncio.gather(*[get(http, path) for _ in range(2 * transfers.STREAMS_MAX)])

    assert values.count(data) == len(values)


@pytest.mark.slow
async def test_only_the_content_of_a_large_value_needs_a_place(replica, http, monkeypatch):
    _, small = await post(http, "/tasks", {"type": "t", "data": 42})
    _, large = await post(http, "/tasks", {"type": "t", "data": LARGE})
    monkeypatch.setattr(transfers, "STREAMS_MAX", 0)
    monkeypatch.setattr(transfers, "WAITING_MAX", 0)
    runner = await serve_replica(replica)
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"

    async with aiohttp.ClientSession(url) as full, Client(url) as client:
        chunk = await client.call("task_chunk", {"id": small["id"], "of": "data", "number": 0})
        statuses = [
            (await full.request(method, f"/tasks/{task_id}/{value}")).status
            for method, task_id, value in (
                ("GET", large["id"], "data"),
                ("HEAD", large["id"], "data"),
                ("GET", large["id"], "result"),
                ("GET", new_id(), "data"),
            )
        ]
    await runner.cleanup()

    assert (chunk["content"], statuses) == (b"42", [429, 200, 404, 404])
