"""Every route that writes is in the audit trail with its caller, or is known to be left out."""

import asyncio
import json
from contextlib import aclosing
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from quorate.client.client import Client
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.routing.resource import AUDITED_ACTIONS
from quorate.gateway.server.recorded_reads import READ_ACTIONS
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer
from tests.gateway.access.test_resubmissions import send

pytestmark = pytest.mark.asyncio(loop_scope="module")

PRIVATE = "mrs-private"
ORDINARY_TRAFFIC = {
    "submit", "submit_batch", "add_chunk", "drop_upload", "put_key", "delete_key", "publish",
    "copy_keys",
    "complete", "complete_batch", "fail", "release", "progress", "add_steps", "suspend", "restart",
    "emit", "keep_logs", "leave", "lease", "offer", "heartbeat", "announce_stop",
    "declare", "check_declarations", "report_declarations",
    "task_chunk", "read_keys", "read_results", "find_forgotten",  # These only read.
    "log_in", "renew_login",  # These change nothing in the cluster.
}  # fmt: skip
SEARCH = {"tenant": "acme", "text": PRIVATE, "error_variant": PRIVATE, "key": PRIVATE}
SEARCH |= {"meta": {PRIVATE: PRIVATE}}
TASK = {"type": "report", "data": PRIVATE, "meta": {PRIVATE: PRIVATE}, "key": PRIVATE}
SHOP = {"owners": ["shop"]}
# Requests that succeed in this order. The parameter in their paths is "x".
SETTINGS = (
    *[(f"{verb}_tasks", SEARCH) for verb in ("cancel", "resume", "retry", "delete", "wake")],
    ("run_tasks_now", {"arguments": {PRIVATE: PRIVATE}, "error_group": PRIVATE}),
    ("retry_dead_letters", {}),
    ("send", {"task": TASK, "data": PRIVATE, "id": PRIVATE}),
    ("set_queue", {"max_length": 5, **SHOP}),
    ("pause_queue", None),
    ("resume_queue", None),
    ("purge_queue", None),
    ("disown_queue", SHOP),
    ("set_limit", {"concurrency": 1, "owners": ["shop", "mail"]}),
    ("disown_limit", SHOP),
    ("delete_limit", None),
    ("put_schedule", {"cron": "@yearly", "task": TASK, "owners": ["shop", "mail"]}),
    ("pause_schedule", {"note": PRIVATE}),
    ("resume_schedule", None),
    ("run_schedule", {}),
    ("disown_schedule", SHOP),
    ("delete_schedule", None),
    ("set_type_options", {"options": {"x": {"meta": {PRIVATE: PRIVATE}}}}),
    ("register", {"queues": ["x"], "types": ["y"], "options": {"y": {"meta": {"a": PRIVATE}}}}),
    ("clear_bucket", None),
    ("erase_tenant", {"tenant": "acme"}),
    ("begin_maintenance", {"reason": "a bug"}),
    ("end_maintenance", None),
    ("declare_types", {"application": "shop", "types": ["x"]}),
    ("hold_queue", {"queue": "held"}),
    ("set_encryption_rule", {"type": "other", "clear": []}),
    ("refuse_type", {"type": "x"}),
    ("accept_type", {"type": "x"}),
    ("upgrade_cluster", None),
    ("set_audit_retention", {"days": 30}),
)


class User:
    """An administrator with a token of their own."""

    def __init__(self, web, guarded):
        self.name = f"user-{new_id()}"
        self.token = guarded.issue(self.name, ["admin"])
        self.web, self.headers = web, bearer(self.token)

    async def do(self, action, body=None, on="x", *, may_fail=False):
        route = CALLS[action]
        path = route.path.format_map(dict(zip(route.path_names, (on, PRIVATE), strict=False)))
        async with self.web.request(route.method, path, json=body, headers=self.headers) as answer:
            assert answer.ok or may_fail, (action, await answer.text())
            return await answer.json()

    async def records(self):
        """The oldest first."""
        query = {"by": self.name, "limit": 1_000}
        async with self.web.get("/audit", params=query, headers=self.headers) as answer:
            return (await answer.json())["records"][::-1]


@pytest.fixture
def user(web, guarded):
    return User(web, guarded)


async def act_on_single_tasks(user):
    worker = (await user.do("register", {"queues": ["own"], "steps": True}))["worker_id"]

    async def lease():
        (leased,) = (await user.do("lease", {"wait": 30}, worker))["tasks"]
        return {"lease_token": leased["lease_token"]}

    task = (await user.do("submit", {**TASK, "queue": "own"}))["id"]
    for action in ("cancel", "retry", "cancel", "resume"):
        await user.do(action, on=task)
    await user.do("signal", {"data": PRIVATE, "id": PRIVATE}, task)
    await user.do("suspend", {**await lease(), "until": [["signal:other#1"]]}, task)
    await user.do("wake", on=task)
    await user.do("fail", {**await lease(), "error": PRIVATE, "retry_after": 3_600}, task)
    await user.do("run_now", on=task)
    for action in ("retry_dead_letter", "delete_dead_letter"):
        await user.do("fail", {**await lease(), "error": PRIVATE, "retry": False}, task)
        await user.do(action, on=task)
    await user.do("set_limit", {"concurrency": 1}, "api")
    task = (await user.do("submit", {**TASK, "queue": "own", "limits": {"api": 1}}))["id"]
    pause = {"error": PRIVATE, "retry_after": 600, "pause": "api"}
    await user.do("fail", await lease() | pause, task)
    await user.do("resume_limit", on="api")
    await user.do("delete_task", on=task)
    await user.do("drain", on=worker)


async def test_only_ordinary_traffic_is_left_out():
    writing = [route for route in CALLS.values() if route.method != "GET"]

    assert {route.name for route in writing if not route.is_audited} == ORDINARY_TRAFFIC
    assert [each.path for each in STREAMS if each.is_audited] == ["/cluster/backup"]


async def test_the_manual_lists_every_action():
    manual = (Path(__file__).parents[3] / "docs/operating/audit.md").read_text()

    assert [name for name in (*AUDITED_ACTIONS, *READ_ACTIONS) if f"`{name}`" not in manual] == []


@pytest.mark.slow
async def test_every_audited_route_leaves_a_record_without_content(user, web, replica, guarded):
    await send(guarded.url, user.token)
    await act_on_single_tasks(user)
    for action, body in SETTINGS:
        await user.do(action, body)
    own = {"id": "node1", "raft": replica.settings.members["node1"]}
    for action, body in (("add_member", own), ("continue_without", {"id": "x"})):
        await user.do(action, body, may_fail=True)
    for action in ("remove_member", "change_leader"):
        await user.do(action, may_fail=True)
    async with web.get("/cluster/backup", headers=user.headers) as answer:
        await answer.read()
    await user.do("cancel_operation", on=await held_operation(replica))
    await user.do("end_maintenance")

    records = await user.records()

    assert {each["action"] for each in records} == AUDITED_ACTIONS - {"restore"}
    assert PRIVATE not in json.dumps(records)
    for action in ("add_member", "download_backup"):
        assert next(each for each in records if each["action"] == action)["outcome"] == "requested"


async def held_operation(replica):
    """Commands that are proposed together share an entry, so the purge has no time to finish."""
    commands = (PurgeQueue(new_id(), "default"), BeginMaintenance())
    await asyncio.gather(*map(replica.propose_nowait, commands))
    return commands[0].operation_id


async def test_a_record_has_the_settings_but_only_the_names_of_searched_fields(user):
    await user.do("set_type_options", {"options": {"invoice": {"retention": 0}}})
    await user.do("delete_tasks", {"tenant": "acme", "text": PRIVATE})
    await user.do("set_queue", {"tenant_weights": {f"tenant{n}": 2 for n in range(100)}}, "wide")

    assert [(each["target"], each["details"]) for each in await user.records()] == [
        ("invoice", {"retention": 0}),
        ("acme", {"tenant": "acme", "text": "(not kept)"}),
        ("wide", {"tenant_weights": "(not kept)"}),
    ]


async def test_repeated_deployments_and_dry_runs_add_nothing(user):
    for _ in range(3):
        await user.do("register", {"types": ["mail", "sms"], "options": {"mail": {"ttl": 5}}})
        await user.do("set_queue", {"weight": 2, **SHOP}, "mail")
        await user.do("put_schedule", {"cron": "@yearly", "task": TASK, **SHOP}, "mail")
        await user.do("delete_tasks", {"all": True, "dry_run": True})

    actions = [each["action"] for each in await user.records()]

    assert actions == ["register", "set_queue", "put_schedule"]


async def test_a_refused_change_of_members_is_not_recorded_as_done(user):
    await user.do("remove_member", on="node1", may_fail=True)

    (record,) = await user.records()

    assert (record["target"], record["outcome"]) == ("node1", "requested")


async def test_calls_at_the_same_time_on_one_connection_get_their_own_records(user, guarded):
    since = datetime.now(UTC) - timedelta(minutes=1)
    async with Client(guarded.url, token=user.token) as client:
        await asyncio.gather(
            client.pause_queue("a"), client.submit("plain"), client.purge_queue("b")
        )
        first = await client.audit_page(by=user.name, after=since, limit=1)
        second = await client.audit_page(by=f"{user.name[:-1]}*", cursor=first["next"])

    found = sorted(
        (each["action"], each["target"]) for each in first["records"] + second["records"]
    )
    assert found == [("pause_queue", "a"), ("purge_queue", "b")]


@pytest.mark.parametrize("query", ["action=purge", "without=cancel,purge"])
async def test_a_misspelled_action_is_refused(user, web, query):
    async with web.get(f"/audit?{query}", headers=user.headers) as answer:
        assert answer.status == 422
        assert "purge_queue" in await answer.text()


async def test_a_token_for_some_queues_is_recorded_but_cannot_read_the_trail(user, web, guarded):
    limited = bearer(guarded.issue(user.name, ["operate"], ["team.*"]))

    async with (
        web.post("/queues/team.a/pause", headers=limited),
        web.get("/audit", headers=limited) as answer,
    ):
        assert answer.status == 403
    assert [each["target"] for each in await user.records()] == ["team.a"]


async def test_all_views_of_an_event_say_when_it_happened_and_who_caused_it(user, guarded):
    task = await user.do("cancel", on=(await user.do("submit", TASK))["id"])
    async with Client(guarded.url, token=user.token) as client:
        submitted, own = await client.task_events(task["id"])
        page = await client.call("cluster_log", {"from": own["index"], "events": True})
        events = client.events(from_oldest=True, task=task["id"], kind="cancelled")
        async with aclosing(aiter(events)) as stream:
            streamed = await anext(stream)

    assert {each["by"] for each in (submitted, own, page["entries"][0]["events"][0])} == {user.name}
    assert own.items() <= streamed.items()
    difference = datetime.fromisoformat(own["date"]) - datetime.fromisoformat(task["finished_at"])
    assert abs(difference) <= timedelta(milliseconds=20)
