"""Output, logs and changes of a task over HTTP: long polls and server-sent events."""

import asyncio
import json

import pytest

from quorate.base.values.constants import OUTPUT_BYTES_MAX
from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call
from tests.gateway.proxy.test_proxy import proxied
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")

EVENTS = {"Accept": "text/event-stream"}
HALF = "x" * (OUTPUT_BYTES_MAX // 2)


class Running:
    """A task that the test runs as a worker in any language would."""

    def __init__(self, http, queue):
        self.http, self.queue = http, queue

    async def start(self):
        await call(self.http, "POST", "/tasks", type="t", data=1, queue=self.queue)
        self.worker = (await call(self.http, "POST", "/workers", queues=[self.queue]))[1]
        await self.lease()
        return self

    async def lease(self):
        path = f"/workers/{self.worker['worker_id']}/lease"
        (lease,) = (await call(self.http, "POST", path, wait=10))[1]["tasks"]
        self.path, self.token = f"/tasks/{lease['id']}", lease["lease_token"]

    async def post(self, action, **body):
        return await call(
            self.http, "POST", f"{self.path}/{action}", lease_token=self.token, **body
        )

    async def emit(self, offset, *values):
        return await self.post("output", offset=offset, values=list(values))

    async def get(self, rest):
        return await call(self.http, "GET", f"{self.path}/{rest}")


async def next_event(answer):
    """The id, the kind and the data of the next server-sent event."""
    while True:
        lines = (await answer.content.readuntil(b"\n\n")).decode().splitlines()
        assert lines, "the stream has ended"
        fields = dict(line.split(": ", 1) for line in lines if line)
        if "data" in fields:
            return fields["id"], fields.get("event"), json.loads(fields["data"])


async def a_reader_waits(http):
    async def is_waiting():
        async with http.get("/metrics") as answer:
            return "\nquorate_output_readers 1.0" in await answer.text()

    await wait_until(is_waiting, what="the reader to wait")


async def test_values_of_any_kind_are_read_once(http, queue):
    task = await Running(http, queue).start()
    values = [None, "é\n", {"a": [1.5]}, {"$bytes": "aGk="}]

    added = [(await task.emit(0, *values))[1]["added"] for _ in range(2)]
    _, page = await task.get("output")
    await task.post("complete")
    _, last = await task.get(f"output?cursor={page['next']}&wait=30")

    assert added == [4, 0]
    assert page["items"] == [{"run": 1, "step": None, "value": value} for value in values]
    assert (page["status"], page["restarted"]) == ("processing", False)
    assert last == {
        "items": [],
        "next": page["next"],
        "status": "completed",
        "restarted": False,
        "rewound": 0,
    }


async def test_a_long_poll_waits_for_values_and_not_for_progress(http, queue):
    task = await Running(http, queue).start()
    polling = asyncio.create_task(task.get("output?wait=30"))
    await a_reader_waits(http)

    await task.post("progress", progress=1)
    await task.emit(0, "a")

    assert [item["value"] for item in (await polling)[1]["items"]] == ["a"]


async def test_a_reader_that_missed_values_is_told_where_to_go_on(http, queue):
    task = await Running(http, queue).start()
    await task.emit(0, HALF)
    await task.emit(1, HALF, "kept")

    status, problem = await task.get("output")
    _, page = await task.get(f"output?cursor={problem['oldest']}")

    assert (status, problem["code"], problem["missed"]) == (410, "output_gone", 1)
    assert [item["value"] for item in page["items"]] == [HALF, "kept"]


@pytest.mark.slow
async def test_bad_requests_are_refused(http, queue):
    task = await Running(http, queue).start()
    assert (await task.emit(0))[1]["errors"][0]["field"] == "values"
    assert (await task.emit(-1, "a"))[1]["errors"][0]["field"] == "offset"
    assert (await task.emit(0, [0.5] * 120_000))[1]["code"] == "too_large"  # In msgpack.
    assert (await task.get("output?cursor=5"))[1]["errors"][0]["field"] == "cursor"
    assert (await call(http, "GET", f"/tasks/{new_id()}/output"))[1]["code"] == "task_unknown"
    async with http.get(f"{task.path}/output", headers=EVENTS | {"Last-Event-ID": "5"}) as answer:
        assert (await answer.json())["errors"][0]["field"] == "Last-Event-ID"
    await task.post("release")
    assert (await task.emit(0, "a"))[1]["code"] == "lease_lost"


async def test_events_follow_a_task_through_a_restart_to_its_end(http, url, queue):
    task = await Running(http, queue).start()

    async with proxied(url) as proxy, proxy.get(f"{task.path}/output", headers=EVENTS) as answer:
        await task.emit(0, "old")
        events = [await next_event(answer)]
        await task.post("release")
        await task.lease()
        await task.emit(0, "new")
        await task.post("complete")
        events += [await next_event(answer) for _ in range(3)]
        rest = await answer.content.read()

    assert rest == b""
    assert [event[1:] for event in events] == [
        (None, {"run": 1, "step": None, "value": "old"}),
        ("restart", {}),
        (None, {"run": 2, "step": None, "value": "new"}),
        ("end", {"status": "completed"}),
    ]


async def test_events_resume_after_the_last_one_seen(http, queue):
    task = await Running(http, queue).start()
    await task.emit(0, "a", "b")
    async with http.get(f"{task.path}/output", headers=EVENTS) as answer:
        seen, _, _ = await next_event(answer)

    headers = EVENTS | {"Last-Event-ID": seen}
    async with http.get(f"{task.path}/output?cursor=o0-0", headers=headers) as answer:
        _, _, item = await next_event(answer)

    assert item["value"] == "b"


async def test_a_watcher_gets_the_task_when_its_progress_changes(http, queue):
    task = await Running(http, queue).start()
    _, first = await task.get("watch?wait=30")
    watching = asyncio.create_task(task.get(f"watch?cursor={first['next']}&wait=30"))

    await task.emit(0, "no change")
    _, same = await task.get(f"watch?cursor={first['next']}&wait=0.01")
    await task.post("progress", progress=0.5)

    assert same["next"] == first["next"]
    assert (await watching)[1]["task"]["progress"] == 0.5


async def test_logs_are_shown_with_their_fields(http, queue):
    task = await Running(http, queue).start()
    line = {"time": "2030-01-31T12:00:00.123Z", "attempt": 1, "message": "hello"}

    await task.post("logs", offset=0, lines=[line])

    shown = line | {"level": "info", "logger": "", "run": line["attempt"]}
    assert await task.get("logs") == (200, {"lines": [shown], "dropped": 0})
