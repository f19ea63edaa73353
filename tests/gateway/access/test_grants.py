"""One token with several grants: no role is valid in the queues of another grant.

The judge is a token with one grant. For each route, the two must get the same answer.
"""

import json
import re
from functools import cache
from urllib.parse import urlencode

import pytest
import pytest_asyncio

from quorate.base.errors import ConfigurationError
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.gateway.access import tokens
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import CALLS
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer

with_node = pytest.mark.asyncio(loop_scope="module")

CONTENT = "secret-of-theirs"
# What each role allows, as the manual says.
ALLOWS = {role: {role} for role in ("monitor", "read", "submit", "work", "store", "topics")}
ALLOWS["operate"] = {"operate", "read", "store", "topics"}
TASK = {"type": "a", "data": CONTENT, "queue": "theirs"}
GROUPED = {"prefer": "return=minimal"}  # Such submissions are answered in groups.
LINE = {"time": "2030-01-01T00:00:00Z", "attempt": 1, "message": "a"}
ENTRY = f'[[token]]\nname = "a"\nsha256 = "{"0" * 64}"\n'


class World:
    """The queue `theirs`, with a running and a failed task, a worker, a schedule and a key."""

    def __init__(self, guarded, web):
        self.guarded, self.web = guarded, web
        self.root = guarded.issue("root", ["admin"])

    async def ask(self, token, method, path, body=None):
        async with self.web.request(method, path, headers=bearer(token), json=body) as answer:
            is_stream = answer.content_type == "text/event-stream"
            return answer.status, "" if is_stream else await answer.text(errors="replace")

    async def do(self, method, path, **body):
        status, text = await self.ask(self.root, method, path, body or None)
        assert status < 300, text
        return json.loads(text)

    async def running(self, queue):
        await self.do("POST", "/tasks", **TASK | {"queue": queue})
        worker = (await self.do("POST", "/workers", queues=[queue], name=CONTENT))["worker_id"]
        (task,) = (await self.do("POST", f"/workers/{worker}/lease"))["tasks"]
        return worker, task["id"], task["lease_token"]

    async def fill(self):
        _, self.failed, lease = await self.running("theirs")
        await self.do(
            "POST", f"/tasks/{self.failed}/fail", lease_token=lease, error=CONTENT, retry=False
        )
        self.worker, self.task, self.lease = await self.running("theirs")
        await self.do("PUT", "/schedules/theirs", every=86_400 * 300, task=TASK)
        await self.do("PUT", "/store/theirs/key", value=CONTENT)
        self.operation = (await self.do("POST", "/tasks/wake", queue="theirs"))["operation"]

    def aimed(self, path, name):
        """The parameters and fields of a valid request for something in `theirs`."""
        ids = {"workers": self.worker, "dlq": self.failed, "operations": self.operation}
        target = ids.get(path.split("/")[1], self.task)
        values = {"id": target, "task_id": target, "name": "theirs", "bucket": "theirs"}
        named = {each: values.get(each, "key") for each in re.findall(r"{(\w+)}", path)}
        leased, in_queue = {"lease_token": self.lease}, {"queue": "theirs"}
        fields = {
            "submit": TASK,
            "submit_batch": {"tasks": [TASK]},
            **dict.fromkeys(["complete", "release", "restart"], leased),
            "fail": leased | {"error": "no"},
            "progress": leased | {"progress": 1},
            "suspend": leased | {"until": [["s"]]},
            "emit": leased | {"offset": 0, "values": [1]},
            "keep_logs": leased | {"offset": 0, "lines": [LINE]},
            "complete_batch": {"results": [leased | {"id": self.task}]},
            "newest_step": {"name": "s"},
            "check_declarations": {"items": {"queue theirs": "1"}},
            "report_declarations": {"worker": self.worker},
            "declare": {"modules": {}},
            "hold_queue": {"queue": "theirs"},
            "later_signals": {"from": "s"},
            "preview": {"action": "cancel", "ids": self.task},
            "task_chunk": {"of": "data", "number": 0},
            "disown_queue": {"owners": ["a"]},
            "disown_schedule": {"owners": ["a"]},
            "add_steps": leased | {"steps": [{"name": "s", "result": 1}]},
            **dict.fromkeys(
                ["retry_tasks", "cancel_tasks", "delete_tasks", "wake_tasks"], in_queue
            ),
            **dict.fromkeys(["tasks", "dead_letters", "retry_dead_letters"], in_queue),
            **dict.fromkeys(["run_tasks_now", "resume_tasks", "error_groups"], in_queue),
            "put_schedule": {"every": 86_400, "task": TASK},
            "send": {"task": TASK},
            "put_key": {"value": 1},
            "read_keys": {"keys": {"key": None}},
            "read_results": {"ids": [self.task]},
            "publish": {"data": 1},
            "subscribe": {"prefix": "theirs"},
            "register": {"queues": ["theirs"]},
            "heartbeat": {"lease_tokens": []},
            "offer": {"id": self.worker, "epoch": 1, "slots": 1},
            "add_chunk": {"id": new_id(), "number": 0, "content": b"1", "result_of": self.task},
        }
        return named, fields.get(name, {})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(guarded, web, replica):
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    made = World(guarded, web)
    await made.fill()
    return made


@cache
def rivals(guarded, needed):
    """For each role that is *needed*, a token with it in `ours` and all others in `theirs`."""
    others = [([role], ["theirs"]) for role in ALLOWS if not ALLOWS[role] & needed]
    return [
        (role, guarded.issue("same", [role], ["ours"], grants=others))
        for role in ALLOWS
        if ALLOWS[role] & needed and others
    ]


def outcome(status, text):
    """A refusal is 403 if another grant lists the record, and 404 otherwise."""
    return 403 if status == 404 else status, "theirs" in text and status < 300, CONTENT in text


@with_node
@pytest.mark.slow
async def test_no_route_of_the_document_takes_a_role_from_another_grant(world, guarded, web):
    document = await (await web.get("/openapi.json")).json()
    judges = {role: guarded.issue("same", [role], ["ours"]) for role in ALLOWS}
    roles = {each.path: each.roles for each in STREAMS} | {n: r.roles for n, r in CALLS.items()}
    refused = set()

    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            name = operation["operationId"]
            named, fields = world.aimed(path, name)
            url, body = path.format(**named), fields
            if method in ("get", "delete"):
                url, body = f"{url}?{urlencode(fields)}", None
            for role, token in rivals(guarded, frozenset(roles.get(name, roles.get(path, ())))):
                got = outcome(*await world.ask(token, method, url, body))
                assert got == outcome(*await world.ask(judges[role], method, url, body)), url
                assert got[1:] == (False, False), (role, url)
                assert got[0] != 422, f"{name} needs a valid request in `aimed`"
                refused |= {name} if got[0] == 403 else set()

    assert len(refused) > 70
    assert (await world.do("GET", f"/tasks/{world.task}"))["status"] == "processing"


@with_node
@pytest.mark.slow
async def test_no_call_over_connect_takes_a_role_from_another_grant(world, guarded):
    connections = {}

    async def called(token, route):
        if token not in connections:
            connections[token] = await Connection.open(guarded.url, credentials=Credentials(token))
        named, fields = world.aimed(route.path, route.name)
        answer = await connections[token].call(
            route.name, named | fields, timeout_seconds=20, extras=GROUPED
        )
        return outcome(answer.status, repr(answer.value))

    judges = {role: guarded.issue("same", [role], ["ours"]) for role in ALLOWS}
    refused = set()

    for route in CALLS.values():
        needed = ["work"] if route.name == "add_chunk" else route.roles  # It is for a result.
        for role, token in rivals(guarded, frozenset(needed)):
            got = await called(token, route)
            assert got == await called(judges[role], route), (role, route.name)
            assert got[1:] == (False, False), (role, route.name)
            refused |= {route.name} if got[0] == 403 else set()

    for connection in connections.values():
        await connection.close()
    assert refused >= {"submit", "add_steps", "offer", "add_chunk", "complete", "put_key"}
    assert len(refused) > 70


@with_node
@pytest.mark.parametrize("working", [["docs"], []], ids=["some queues", "all queues"])
async def test_a_child_needs_submit_in_its_own_queue(world, guarded, working):
    token = guarded.issue("docs", ["work"], working, grants=[(["submit"], ["billing"])])
    _, task, lease = await world.running("docs")

    async def start(queue):
        step = {"name": queue, "task": TASK | {"queue": queue}}
        body = {"lease_token": lease, "steps": [step]}
        return await world.ask(token, "POST", f"/tasks/{task}/steps", body)

    (refused, why), (accepted, text) = await start("docs"), await start("billing")

    assert (refused, accepted) == (403, 200), text
    assert "with the role submit, the token docs is valid for these queues only: billing" in why


@with_node
async def test_monitor_beside_read_shows_the_content_of_own_queues_only(world, guarded):
    token = guarded.issue("ann", ["monitor"], grants=[(["read"], ["mine"])])
    own = (await world.do("POST", "/tasks", type="a", data="my text", queue="mine"))["id"]
    paths = [f"/tasks/{own}", "/tasks?queue=mine", f"/tasks/{world.task}", "/tasks?queue=theirs"]

    answers = [await world.ask(token, "GET", path) for path in (*paths, "/tasks")]

    assert [status for status, _ in answers] == [200] * 5
    assert ["my text" in text for _, text in answers] == [True, True, False, False, True]
    assert not any(CONTENT in text for _, text in answers)
    assert json.loads((await world.ask(token, "GET", "/tasks?text=secret"))[1])["tasks"] == []
    assert (await world.ask(token, "GET", "/tasks?text=secret&queue=theirs"))[0] == 403


@with_node
async def test_monitor_sees_the_queues_of_its_own_grants(world, guarded):
    token = guarded.issue("bob", ["monitor"], grants=[(["submit"], ["billing.*"])])

    shown = json.loads((await world.ask(token, "GET", "/access"))[1])

    assert {"roles": ["submit"], "queues": ["billing.*"]} in shown["grants"]


@with_node
async def test_access_lists_the_grants(world, guarded):
    token = guarded.issue("both", ["work"], ["docs.*"], grants=[(["submit"], [])])

    shown = json.loads((await world.ask(token, "GET", "/access"))[1])

    assert shown["grants"] == [
        {"roles": ["work"], "queues": ["docs.*"]},
        {"roles": ["submit"], "queues": None},
    ]


@pytest.mark.parametrize(
    ("rest", "message"),
    [
        ("grants = []", "token 1: roles is missing"),
        ('grants = [{queues = ["a"]}]', "token 1: grant 1: roles is missing"),
        ('grants = [{roles = ["read"], queue = ["a"]}]', "grant 1: unknown field 'queue'"),
        ('grants = [{roles = ["admin"], queues = ["a"]}]', "not allowed with the role admin"),
        ('queues = ["a"]\ngrants = [{roles = ["read"]}]', "token 1: roles is missing"),
    ],
)
def test_a_grant_that_could_allow_too_much_is_refused(rest, message):
    with pytest.raises(ConfigurationError, match=message):
        tokens.read(ENTRY + rest)


@pytest.mark.slow
def test_the_command_writes_several_grants(command_line):
    done = command_line.run("token", "new", "a", "--grant", "work=d.*", "--grant", "read,store=a,b")

    assert 'roles = ["work"], queues = ["d.*"] },\n' in done.stdout
    assert 'roles = ["read", "store"], queues = ["a", "b"] },\n]' in done.stdout
