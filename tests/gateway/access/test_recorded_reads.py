"""With `--audit-reads-by`, the audit trail says who has read the content of which task."""

import asyncio
import json

import pytest
import pytest_asyncio
from click.testing import CliRunner

from quorate.cli.commands import node
from quorate.client.client import Client
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.cluster.state_machine.audit.trail import Trail
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.shared_settings import SharedSettings
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.server import recorded_reads
from quorate.protocol.wire.ids import new_id, wall_ms
from tests.gateway.access.conftest import bearer
from tests.gateway.access.test_monitor import NAMES, arguments
from tests.marked_cluster import Marked, marker, places_in
from tests.served_nodes import ServedNodes
from tests.tokens import write_tokens
from tests.waiting import wait_until

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

SHARED = SharedSettings(audit_reads_by=("*", "staff.*"))
# The manual says that these are not recorded.
WITH_OTHER_CONTENT = {
    "task_events", "waits", "later_signals", "schedules", "schedule", "key", "keys",
    "error_groups", "work_problems",
    "buckets", "maintenance", "audit", "resume_preview",
}  # fmt: skip


class Person:
    """Somebody with a new token."""

    def __init__(self, guarded, web, replica, *, roles=("read",), queues=(), prefix="staff"):
        self.name = f"{prefix}.{new_id()}"
        self.token = guarded.issue(self.name, roles, queues)
        self._web, self._replica = web, replica

    async def get(self, path, method="GET", **headers):
        answer = await self._web.request(method, path, headers=bearer(self.token) | headers)
        return answer.status, await answer.text()

    @property
    def records(self):
        every = self._replica.machine.state.of(Trail).by_number.values()
        return [(each.action, each.target) for each in every if each.by == self.name]


@pytest.fixture
def person(guarded, web, replica):
    return lambda **rights: Person(guarded, web, replica, **rights)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def marked(guarded):
    token = guarded.issue(marker("token"), ["admin"])
    filled = await Marked().fill(guarded.url, token)
    async with Client(guarded.url, token=token) as client:
        await client.call("end_maintenance")
    return filled


async def test_no_call_shows_content_without_a_record(guarded, person, marked):
    unrecorded = set()
    for name, route in CALLS.items():
        if (route.method == "GET" and name != "subscribe") or name == "task_chunk":
            ann = person()
            connection = await Connection.open(guarded.url, credentials=Credentials(ann.token))
            for given in arguments(route.path, marked):
                asked = given | ({"of": "data", "number": 0} if name == "task_chunk" else {})
                before = len(ann.records)
                answer = await connection.call(name, asked, timeout_seconds=30)
                content = places_in(repr(answer)) & (marked.places - NAMES)
                if content and len(ann.records) == before:
                    unrecorded.add(name)
            await connection.close()
            assert ann.records or name != "task_chunk"

    assert unrecorded - WITH_OTHER_CONTENT == set()


@pytest.mark.parametrize("part", ["", "/data", "/result", "/steps", "/logs", "/watch", "/output"])
async def test_each_part_of_a_task_is_recorded_over_http(person, marked, part):
    ann, task_id = person(queues=[marker("queue")]), marked.tasks["completed"]
    accept = "text/event-stream" if part == "/output" else "application/json"

    status, _ = await ann.get(f"/tasks/{task_id}{part}", Accept=accept)

    assert (status, ann.records) == (200, [("read_task", task_id)])


async def test_an_open_page_writes_one_record_an_hour(person, marked, monkeypatch):
    ann, task_id = person(), marked.tasks["processing"]
    parts = ("", "/steps", "/logs", "/output")

    for _ in range(3):
        await asyncio.gather(*(ann.get(f"/tasks/{task_id}{part}") for part in parts))
    assert ann.records == [("read_task", task_id)]

    monkeypatch.setattr(recorded_reads, "wall_ms", lambda: wall_ms() + 3_700_000)
    await ann.get(f"/tasks/{task_id}")
    assert ann.records == [("read_task", task_id)] * 2


@pytest.mark.usefixtures("marked")
async def test_a_list_is_recorded_without_what_was_searched_for(person):
    ann, search = person(), f"tenant={marker('tenant')}&text={marker('data')}"

    for day in ("2001-01-01", "2001-01-02"):
        await ann.get(f"/tasks?{search}&status=failed&created_after={day}")
    await ann.get("/tasks?tenant=nobody")

    _, text = await ann.get(f"/audit?action=list_tasks&by={ann.name}")
    (record,) = json.loads(text)["records"]
    assert record["target"] == marker("tenant")
    assert record["details"] == {
        "status": "failed",
        "tenant": marker("tenant"),
        "text": "(not kept)",
    }


async def test_a_repeated_cancellation_is_no_way_around(guarded, person):
    async with Client(guarded.url, token=guarded.issue("shop", ["submit"])) as client:
        task_id = (await client.submit("idle", "private")).id
        await client.cancel(task_id)
    ann = person(roles=["operate"])

    _, text = await ann.get(f"/tasks/{task_id}", "DELETE")

    assert ("private" in text, ann.records) == (True, [("read_task", task_id)])


@pytest.mark.parametrize(
    ("rights", "status", "count"),
    [
        ({"roles": ["monitor"]}, 200, 0),
        ({"roles": ["submit"], "prefix": "shop"}, 200, 0),
        ({"roles": ["submit"]}, 200, 1),
        ({"roles": ["admin"], "prefix": "root"}, 200, 1),
        ({"queues": ["other"]}, 404, 0),
    ],
)
async def test_only_listed_callers_that_get_content_are_recorded(
    person, marked, rights, status, count
):
    caller = person(**rights)

    got, _ = await caller.get(f"/tasks/{marked.tasks['completed']}?wait=1")

    assert (got, len(caller.records)) == (status, count)


async def test_other_nodes_know_the_record_and_none_sends_content_without_one(tmp_path):
    tokens = write_tokens(tmp_path / "tokens")
    async with ServedNodes(tmp_path, 2) as nodes:
        await nodes.start_all(tokens=Authenticator(tmp_path / "tokens"), shared=SHARED)
        async with Client(nodes.urls["node1"], token=tokens["submit"]) as client:
            seen, unseen = [(await client.submit("t", "private")).id for _ in range(2)]

        async def read(node_id, task_id, role="read", consistency="stale"):
            url = f"{nodes.urls[node_id]}/tasks/{task_id}?consistency={consistency}"
            answer = await nodes.http.get(url, headers=bearer(tokens[role]))
            return answer.status, "private" in await answer.text()

        for node_id in ("node1", "node2"):
            assert await read(node_id, seen, consistency="linearizable") == (200, True)
        assert nodes.replicas["node2"].machine.state.of(Trail).newest_number == 1

        await nodes.stop("node1")
        await wait_until(lambda: not nodes.replicas["node2"].status().has_quorum)

        assert await read("node2", unseen) == (503, False)
        assert await read("node2", seen) == (200, True)
        assert await read("node2", unseen, "submit") == (200, True)
        assert await read("node2", unseen, "monitor") == (200, False)


@pytest.mark.parametrize(
    ("value", "message"), [("true", "list names of tokens"), ("*", "needs --tokens-file")]
)
async def test_a_setting_that_would_record_nothing_is_refused(tmp_path, value, message):
    words = ["--id", "a", "--cluster", "unused", "--data", str(tmp_path)]

    done = CliRunner().invoke(node.node, [*words, "--audit-reads-by", value])

    assert message in done.output


async def test_a_steps_result_is_recorded(person, marked):
    ann, task_id = person(queues=[marker("queue")]), marked.tasks["blocked"]

    status, _ = await ann.get(f"/tasks/{task_id}/steps/newest?name={marker('step')}")

    assert (status, ann.records) == (200, [("read_task", task_id)])
