"""What a token allows a caller to see and do. Revoking the token ends this access."""

from __future__ import annotations

import asyncio
import json
import logging
from typing import Any

import aiohttp
import pytest

from quorate.client.client import Client
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.client.errors import Forbidden, TaskUnknown, Unauthorized
from quorate.client.submissions import Submission
from quorate.gateway.access.peers import Peers
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import SECRET, Guarded, bearer
from tests.intervals import DECADE

pytestmark = pytest.mark.asyncio(loop_scope="module")

END_SECONDS = 10.0


async def test_a_client_needs_a_token(guarded: Guarded) -> None:
    async with Client(guarded.url) as client:
        with pytest.raises(Unauthorized, match="set QUORATE_TOKEN"):
            await client.submit("a", 1)


async def test_a_wrong_token_is_not_reported_as_a_missing_one(guarded: Guarded) -> None:
    async with Client(guarded.url, token=guarded.issue("typed", ["submit"]) + "x") as client:
        with pytest.raises(Unauthorized, match="refused the token, which is mistyped"):
            await client.submit("a", 1)


async def test_a_worker_with_too_many_queues_is_told_how_to_choose(guarded: Guarded) -> None:
    async with Client(guarded.url, token=guarded.issue("few", ["work"], ["billing.*"])) as client:
        with pytest.raises(Forbidden, match=r"not for default\. .* --queues"):
            await client.call("register", {"queues": ["billing.eu", "default"]})


async def test_the_environment_has_the_token_of_a_client(
    guarded: Guarded, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUORATE_TOKEN", guarded.issue("from-environment", ["submit"]))

    async with Client(guarded.url) as client:
        handle = await client.submit("a", 1)

        assert await handle.status() == "pending"


async def test_a_task_names_its_submitter(guarded: Guarded) -> None:
    async with Client(guarded.url, token=guarded.issue("shop", ["submit"])) as client:
        handle = await client.submit("a", 1, meta={"a": "b"})

        assert (await handle.task())["submitted_by"] == "shop"


@pytest.mark.parametrize(
    ("role", "queues"), [("read", ()), ("work", ("other",)), ("submit", ("other",))]
)
async def test_concurrent_submissions_are_each_checked(guarded: Guarded, role, queues) -> None:
    token = guarded.issue(f"concurrent-{role}", [role], queues)

    async with Client(guarded.url, token=token) as client:
        calls = [client.submit("a", number) for number in range(3)]
        errors = await asyncio.gather(*calls, return_exceptions=True)

    assert [getattr(error, "status", None) for error in errors] == [403] * 3


async def test_events_say_who_did_something(guarded: Guarded, web: aiohttp.ClientSession) -> None:
    token, queue = guarded.issue("ann", ["admin"]), f"audited-{new_id()}"
    seen: dict[str, str | None] = {}
    async with (
        Client(guarded.url, token=token) as client,
        web.get("/events", headers=bearer(token)) as events,
        asyncio.timeout(END_SECONDS),
    ):
        handle = await client.submit("a", 1, queue=queue)
        await handle.cancel()
        await handle.retry()
        await client.pause_queue(queue)
        await client.purge_queue(queue)
        await client.call("upgrade_cluster")
        while "cluster_changed" not in seen:
            line = (await events.content.readline()).decode()
            if line.startswith("data: "):
                event = json.loads(line.removeprefix("data: "))
                seen[event["kind"]] = event["by"]

    assert seen == {
        "submitted": None,  # The submitter is recorded in the task, not in this event.
        "cancelled": "ann",
        "ready": "ann",
        "queue_paused": "ann",
        "removed": "ann",
        "cluster_changed": "ann",
    }


async def test_a_connection_ends_when_its_token_is_revoked(guarded: Guarded) -> None:
    token, other = guarded.issue("leaver", ["work"]), guarded.issue("stayer", ["work"])
    leaving = await Connection.open(guarded.url, credentials=Credentials(token))
    staying = await Connection.open(guarded.url, credentials=Credentials(other))

    guarded.revoke("leaver")

    async with asyncio.timeout(END_SECONDS):
        await leaving.closed.wait()
    assert "the token was revoked" in leaving.close_reason
    assert (await staying.call("livez", timeout_seconds=END_SECONDS)).status == 200
    await staying.close()


async def test_a_stream_of_events_ends_when_its_token_is_revoked(
    guarded: Guarded, web: aiohttp.ClientSession
) -> None:
    reader, submitter = guarded.issue("reader", ["read"]), guarded.issue("submitter", ["submit"])
    async with web.get("/events", headers=bearer(reader)) as events:
        guarded.revoke("reader")
        async with Client(guarded.url, token=submitter) as client:
            handle = await client.submit("a", 1)

        async with asyncio.timeout(END_SECONDS):
            told = await events.read()

    assert handle.id.encode() not in told


class Team:
    """An HTTP client whose token is restricted to some queues."""

    def __init__(self, web: aiohttp.ClientSession, token: str) -> None:
        self._web = web
        self._headers = bearer(token)

    async def ask(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """The status and the body of a response."""
        async with self._web.request(method, path, headers=self._headers, json=body) as answer:
            return answer.status, await answer.json()


async def test_a_token_for_some_queues_sees_only_those(
    guarded: Guarded, web: aiohttp.ClientSession
) -> None:
    everybody = Client(guarded.url, token=guarded.issue("root", ["admin"]))
    ours = await everybody.submit("a", 1, queue="billing.eu")
    theirs = await everybody.submit("a", 1, queue="mail")
    await everybody.put_schedule("theirs", Submission("a", 1), every=DECADE)
    worker = await everybody.register(queues=["billing.eu", "mail"], name="both")
    team = Team(web, guarded.issue("team", ["operate", "submit", "work"], ["billing.*"]))

    assert {task["queue"] for task in (await team.ask("GET", "/tasks"))[1]["tasks"]} == {
        "billing.eu"
    }
    assert [queue["name"] for queue in (await team.ask("GET", "/queues"))[1]["queues"]] == [
        "billing.eu"
    ]
    assert (await team.ask("GET", "/schedules"))[1]["schedules"] == []
    assert (await team.ask("GET", "/workers"))[1]["workers"] == []
    assert (await team.ask("GET", f"/tasks/{ours.id}"))[0] == 200
    hidden = [
        ("GET", f"/tasks/{theirs.id}"),
        ("GET", f"/tasks/{theirs.id}/events"),
        ("GET", f"/tasks/{theirs.id}/path"),
        ("DELETE", f"/tasks/{theirs.id}"),
        ("POST", f"/tasks/{theirs.id}/retry"),
        ("DELETE", f"/dlq/failed-tasks/{theirs.id}"),
        ("POST", f"/workers/{worker['worker_id']}/drain"),
        ("POST", f"/workers/{worker['worker_id']}/lease"),
        ("POST", f"/workers/{worker['worker_id']}/heartbeat"),
        ("POST", "/schedules/theirs/run"),
        ("DELETE", "/schedules/theirs"),
    ]
    for method, path in hidden:
        status, problem = await team.ask(method, path)
        assert (status, problem["code"].partition("_")[2]) == (404, "unknown"), path
    await everybody.close()


@pytest.mark.parametrize(
    ("method", "path", "body"),
    [
        ("POST", "/tasks", {"type": "a", "data": 1, "queue": "mail"}),
        ("POST", "/tasks", {"type": "a", "data": 1}),
        ("POST", "/tasks/batch", {"tasks": [{"type": "a", "data": 1, "queue": "mail"}]}),
        ("POST", "/tasks/cancel", {"all": True}),
        ("POST", "/tasks/cancel", {"queue": "mail"}),
        ("POST", "/tasks/delete", {"all": True, "dry_run": True}),
        ("POST", "/dlq/retry", {}),
        ("GET", "/dlq/failed-tasks", None),
        ("GET", "/tasks/errors?queue=mail", None),
        ("GET", "/tasks?queue=mail", None),
        ("GET", "/queues/mail", None),
        ("POST", "/queues/mail/pause", None),
        ("PUT", "/queues/mail", {}),
        ("DELETE", "/queues/mail/tasks", None),
        ("PUT", "/schedules/a", {"every": DECADE, "task": {"type": "a", "data": 1}}),
        ("PUT", "/limits/a", {"concurrency": 1}),
        ("DELETE", "/limits/a", None),
        ("POST", "/workers", {"queues": ["billing.eu", "mail"]}),
        ("GET", "/events?queue=mail", None),
        ("GET", "/metrics", None),
        ("GET", "/cluster/log", None),
        ("GET", "/cluster/history", None),
    ],
)
async def test_a_token_for_some_queues_changes_no_others(
    method: str, path: str, body: object, guarded: Guarded, web: aiohttp.ClientSession
) -> None:
    roles = ["operate", "submit", "work"]
    team = Team(web, guarded.issue(f"team-{new_id()}", roles, ["billing.*"]))

    status, problem = await team.ask(method, path, body)

    assert (status, problem["code"]) == (403, "forbidden")
    assert "is valid for" in problem["detail"]


async def test_a_token_for_some_queues_works_there(
    guarded: Guarded, web: aiohttp.ClientSession
) -> None:
    token = guarded.issue("billing", ["operate", "submit", "work"], ["billing.*"])
    team = Team(web, token)
    async with Client(guarded.url, token=token) as client:
        worker = await client.register(queues=["billing.de"], name="ours")
        handle = await client.submit("a", 1, queue="billing.de")
        (leased,) = await client.lease(worker["worker_id"], wait=5)
        await client.complete(leased["id"], leased["lease_token"], 7)

        assert await handle.result(timeout=END_SECONDS) == 7
        assert (await team.ask("POST", "/queues/billing.de/pause"))[0] == 200
        assert (await team.ask("POST", "/tasks/cancel", {"queue": "billing.de"}))[0] == 202
        with pytest.raises(Forbidden, match=r"only: billing\.\*"):
            await client.submit("a", 1, queue="mail")
        with pytest.raises(TaskUnknown):
            await client.task(new_id())


async def test_events_are_those_of_the_tokens_queues(
    guarded: Guarded, web: aiohttp.ClientSession
) -> None:
    token = guarded.issue("listener", ["read"], ["billing.it"])
    async with (
        Client(guarded.url, token=guarded.issue("any", ["submit"])) as client,
        web.get("/events", headers=bearer(token)) as events,
        asyncio.timeout(END_SECONDS),
    ):
        await client.submit("a", 1, queue="mail")
        await client.submit("a", 1, queue="billing.it")
        told = b""
        while b"billing.it" not in told:
            told += await events.content.readany()

    assert b'"queue":"mail"' not in told


async def test_nodes_prove_to_each_other_who_they_are(web: aiohttp.ClientSession) -> None:
    path = "/cluster/log?limit=1"

    async def status(peers: Peers, node_id: str, signed: str, method: str = "GET") -> int:
        headers = peers.headers(node_id, signed)
        async with web.request(method, path, headers=headers) as answer:
            return answer.status

    other = Peers("node2", SECRET)
    assert await status(other, "node1", path) == 200
    assert await status(other, "node3", path) == 401
    assert await status(other, "node1", "/cluster") == 401
    assert await status(Peers("node2", b"another secret"), "node1", path) == 401
    assert await status(Peers("node2"), "node1", path) == 401


async def test_the_caller_can_ask_what_it_may_do(
    guarded: Guarded, web: aiohttp.ClientSession
) -> None:
    token = guarded.issue("me", ["operate"], ["a"])

    async with web.get("/access", headers=bearer(token)) as answer:
        assert await answer.json() == {
            "needs_token": True,
            "name": "me",
            "roles": ["read", "store", "topics", "operate"],
            "queues": ["a"],
            "warning": None,
            "cluster_name": None,
            "monitor_meta": [],
        }


@pytest.mark.slow
async def test_tokens_appear_nowhere(
    guarded: Guarded,
    web: aiohttp.ClientSession,
    tmp_path_factory: pytest.TempPathFactory,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.DEBUG)
    token = guarded.issue("secretive", ["admin"])
    seen = ""
    async with Client(guarded.url, token=token) as client:
        seen += repr(client._caller.credentials)
        await client.submit("a", 1)
        for path in ("/cluster/log", "/cluster/log?events=true", "/cluster", "/metrics", "/tasks"):
            async with web.get(path, headers=bearer(token)) as answer:
                seen += await answer.text()
        guarded.revoke("secretive")
        with pytest.raises(Unauthorized) as raised:
            await client.submit("a", 1)
    for method, path in (("GET", "/nowhere"), ("PATCH", "/tasks"), ("GET", "/tasks?limit=x")):
        async with web.request(method, path, headers=bearer(token)) as answer:
            seen += await answer.text() + json.dumps(dict(answer.headers))
    seen += str(raised.value) + repr(raised.value) + caplog.text
    files = tmp_path_factory.getbasetemp().glob("node1*/data/**/*")
    stored = b"".join(path.read_bytes() for path in files if path.is_file())

    assert "secretive" in seen  # The token's name is visible, but the token itself is not.
    assert token not in seen
    assert token.encode() not in stored
    assert b"secretive" in stored
