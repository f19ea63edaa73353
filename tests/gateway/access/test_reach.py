"""No route shows a restricted token what is another team's, or changes it.

The routes come from the table, and the choices from their schemas. A route fails until `REQUESTS`
has valid requests for it, and a change of the other team's tasks fails unless the manual allows it.
"""

import json
import re
from collections import defaultdict

import msgpack
import pytest
import pytest_asyncio

from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.routing.resource import ALL_QUEUES, CALL
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer
from tests.gateway.access.two_teams import LINE, TwoTeams
from tests.intervals import DECADE
from tests.manual.pages import ROOT
from tests.marked_cluster import marker, places_in

with_node = pytest.mark.asyncio(loop_scope="module")

ROLES = ["operate", "submit", "work"]
CANCELS = {"cancel", "cancel_tasks"}
REMOVALS = {"delete_task", "delete_tasks", "delete_dead_letter", "purge_queue"}
REPORTS = {"complete", "complete_batch", "fail", "restart", "add_steps"}
# The sentences of the manual that let a token change a hidden task: its link, and the calls.
ALLOWED = {
    "A hidden parent or dependant learns that the token's task has ended or was deleted": (
        {"parent", "dependant"},
        CANCELS | REMOVALS | REPORTS,
    ),
    "A hidden child is cancelled if its workflow is cancelled, ends, or no longer needs it": (
        {"child"},
        CANCELS | REPORTS,
    ),
    "A cancel also reaches a hidden child or parent that has failed": (
        {"ended child", "ended parent"},
        CANCELS,
    ),
    "A callback that another token has given the task is submitted, also to a hidden queue": (
        {"new"},
        CANCELS | REPORTS,
    ),
}
# A restricted token gets no success from these. The node has no issuer, and no limit.
NEVER_SUCCEED = {"issuer", "log_in", "renew_login", "limit"}


def once(**fields):
    return lambda _teams: [fields]


def each_task(name="id", /, **fields):
    return lambda teams: [{name: task.id} | fields for task in teams.tasks]


def each_lease(*bodies):
    return lambda teams: [
        {"id": task.id, "lease_token": task.lease_token} | body
        for body in bodies or [{}]
        for task in teams.tasks
    ]


def each_queue(name="name", **fields):
    return lambda teams: [{name: queue} | fields for queue in (teams.theirs, teams.ours)]


def each_worker(**fields):
    return lambda teams: [{"id": worker} | fields for worker in teams.workers.values()]


def each_schedule(**fields):
    return lambda teams: [{"name": name} | fields for name in teams.schedules]


def each_operation(teams):
    return [{"id": operation} for operation in teams.operations]


def their_ids(teams):
    return [task.id for task in teams.tasks if task.link]


def new_tasks(teams):
    """Tasks that name their queue, their keys, and each of their tasks in each way."""
    task = {"type": teams.name, "data": 1, "queue": teams.fresh}
    yield from (task, task | {"queue": teams.theirs})
    yield task | {"notify": {"type": "a", "queue": teams.theirs}}
    yield from (keys | {"queue": teams.fresh} for keys in teams.same_keys())
    for task_id in their_ids(teams):
        yield from (task | {"id": task_id}, task | {"origin": task_id})
        yield task | {"depends_on": [task_id]}


def new_steps(teams):
    yield from each_lease({"steps": [{"name": "saved#1", "result": 1}], "replay": 3})(teams)
    yield from each_lease({"steps": [{"name": "child#1", "cancel": True}], "replay": 3})(teams)
    lease = {"id": teams.parent.id, "lease_token": teams.parent.lease_token, "replay": 3}
    for number, task in enumerate(new_tasks(teams)):
        yield lease | {"steps": [{"name": f"new#{number}", "task": task}]}


def messages(teams):
    chat = {"type": f"{teams.name}.chat", "data": 1, "tenant": "acme"}
    tasks = [chat | {"queue": queue} for queue in (teams.fresh, teams.theirs)]
    return [{"name": "said", "id": teams.name, "task": task} for task in tasks] + [
        {"name": "said", "task": task} for task in new_tasks(teams)
    ]


def saved_keys(teams):
    for queue in (teams.ours, teams.theirs):
        for task_id in their_ids(teams):
            for slot in ("", task_id.replace("-", "")):
                key = task_id, queue, bytes(16), slot
                yield {"keys": msgpack.packb([key]), "dry_run": False}


def missing_tasks(teams):
    return [{"tasks": msgpack.packb([(id_, 0, 0)]), "dates": False} for id_ in their_ids(teams)]


def filters(teams):
    """Filters that match their tasks: alone, and within each queue."""
    chosen = [{"tenant": marker("tenant")}, {"type": marker("type")}, {"key": teams.name}]
    chosen += [{"text": "zq-"}, {"error_group": "zq-"}, {"worker": teams.workers[teams.theirs]}]
    chosen += [{"schedule": name} for name in teams.schedules]
    linked = [task.id for task in teams.tasks if task.id in teams.named]
    chosen += [{name: task_id} for name in ("parent", "origin") for task_id in linked]
    for queue in ({}, {"queue": teams.theirs}, {"queue": teams.ours}):
        yield from (queue | each for each in [{}, *chosen])


def selections(teams):
    """The widest comes first, while the tasks are unchanged."""
    return [{"queue": teams.ours}, {"all": True}, *filter(None, filters(teams))]


def with_queue(teams):
    return [{}, *each_queue("queue")(teams), {"type": marker("type")}]


def new_schedules(teams):
    tasks = [teams.our_task(), teams.their_task()]
    tasks.append(teams.our_task(notify={"type": "a", "queue": teams.theirs}))
    names = [*teams.schedules, teams.fresh]
    return [{"name": name, "every": DECADE, "task": task} for name in names for task in tasks]


def runs_of_schedules(teams):
    named = [{"name": teams.ours, "id": task_id} for task_id in their_ids(teams)]
    return each_schedule()(teams) + named


def registrations(teams):
    taken = [{"queues": [teams.ours], "id": worker} for worker in teams.workers.values()]
    options = {"queues": [teams.ours], "options": {marker("type"): {"queue": teams.ours}}}
    return [{}, {"queues": [teams.theirs]}, {"queues": [teams.ours, teams.theirs]}, options, *taken]


def heartbeats(teams):
    return each_worker(lease_tokens=[task.lease_token for task in teams.tasks])(teams)


def same(requests, names):
    return dict.fromkeys(names.split(), requests)


REQUESTS = {
    "submit": new_tasks,
    "submit_batch": lambda teams: [{"tasks": [task]} for task in new_tasks(teams)],
    "send": messages,
    "copy_keys": saved_keys,
    "find_forgotten": missing_tasks,
    **same(each_task(), "task task_events task_path task_logs task_output watch_task steps"),
    **same(each_task(), "cancel delete_task retry resume resume_preview"),
    **same(each_task(), "run_now wake retry_dead_letter delete_dead_letter"),
    "newest_step": each_task(name="child"),
    "later_signals": each_task(**{"from": "child#1"}),
    "task_chunk": each_task(of="data", number=0),
    "signal": each_task("task_id", name="go"),
    "preview": each_task("ids", action="cancel"),
    "read_results": lambda teams: [{"ids": [task.id]} for task in teams.tasks],
    **same(each_lease(), "complete release restart"),
    "complete_batch": lambda teams: [
        {"results": [[task.id, task.lease_token, 1]]} for task in teams.tasks
    ],
    "fail": each_lease({"error": "no", "retry": False}),
    "progress": each_lease({"progress": 1}),
    "suspend": each_lease({"until": [["signal:go#1"]], "replay": 3}),
    "emit": each_lease({"offset": 0, "values": [1]}),
    "keep_logs": each_lease({"offset": 0, "lines": [LINE | {"message": "a"}]}),
    "add_steps": new_steps,
    "add_chunk": lambda teams: [
        {"id": new_id(), "number": 0, "content": b"1", "result_of": task.id} for task in teams.tasks
    ],
    "drop_upload": each_task(),
    **same(filters, "tasks error_groups"),
    **same(selections, "retry_tasks cancel_tasks delete_tasks wake_tasks run_tasks_now"),
    "resume_tasks": selections,
    **same(with_queue, "waits dead_letters retry_dead_letters type_statistics queue_statistics"),
    **same(lambda teams: with_queue(teams)[:3], "statistics tenant_statistics waiting_tasks"),
    **same(each_queue(), "queue pause_queue resume_queue purge_queue limit"),
    "set_queue": each_queue(weight=3),
    "disown_queue": each_queue(owners=["tasks"]),
    **same(each_operation, "operation cancel_operation"),
    **same(each_schedule(), "schedule delete_schedule pause_schedule resume_schedule"),
    "disown_schedule": each_schedule(owners=["tasks"]),
    "put_schedule": new_schedules,
    "run_schedule": runs_of_schedules,
    **same(each_queue("bucket", key="key"), "key delete_key"),
    **same(each_queue("bucket"), "keys clear_bucket"),
    "put_key": each_queue("bucket", key="key", value=2),
    "read_keys": each_queue("bucket", keys={"key": None}),
    "publish": each_queue(data=1),
    "subscribe": lambda teams: [
        prefix | {"cursor": teams.first_cursor} for prefix in [{}, *each_queue("prefix")(teams)]
    ],
    "register": registrations,
    **same(each_worker(), "worker worker_work drain announce_stop leave lease"),
    "heartbeat": heartbeats,
    "hold_queue": each_queue("queue"),
    "report_declarations": lambda teams: [{"worker": id_} for id_ in teams.workers.values()],
    "check_declarations": lambda teams: [{"items": {f"queue {teams.fresh}": "1"}}],
    "offer": each_worker(epoch=1 << 40, slots=1),
    **same(once(), "queues limits operations schedules buckets workers symptoms work_problems"),
    **same(once(), "health cluster nodes access time livez readyz issuers"),
    "issuer": once(name="none"),
    "log_in": once(name="none", code="a", code_verifier="a" * 43, redirect_uri="/", nonce="a"),
    "renew_login": once(name="none", refresh_token=new_id()),
    # These concern all queues.
    **same(once(), "encryption_rules cluster_history cluster_log change_leader upgrade_cluster"),
    **same(once(), "maintenance begin_maintenance end_maintenance audit"),
    **same(once(name="a"), "delete_limit resume_limit"),
    **same(once(type=marker("type")), "refuse_type accept_type"),
    **same(once(id="none"), "remove_member continue_without"),
    "add_member": lambda teams: [{"id": "node1", "raft": teams.own_address}],
    "set_limit": once(name="a", concurrency=1),
    "disown_limit": once(name="a", owners=["tasks"]),
    "set_type_options": once(options={marker("type"): {"ttl": 1}}),
    "declare": once(modules={}),
    "declare_types": once(types=[marker("type")]),
    "set_encryption_rule": once(type=marker("type"), clear=[]),
    "erase_tenant": once(tenant=marker("tenant")),
    "erasure": each_operation,
    "resubmit": each_task(part=b""),
    "set_audit_retention": once(days=1),
}
PAGES = {
    **same(each_task(), "/tasks/{id}/data /tasks/{id}/result"),
    **same(once(), "/cluster/backup /metrics"),
    "/events": None,  # It has its own test.
}


def choices(route):
    """Each value of each field that has a fixed set of them."""
    for parser in filter(None, (route.body, route.query)):
        for field in parser.shape.fields:
            schema = field.check.schema
            values = (True, False) if schema.get("type") == "boolean" else schema.get("enum", ())
            yield from ({field.name: value} for value in values)


class Intruder:
    """Sends requests with a token for our queues, and judges each."""

    def __init__(self, teams, token, web, connection, pushed):
        self.teams, self.is_used = teams, False
        self.statuses, self.faults = set(), []
        self._token, self._web, self._connection, self._pushed = token, web, connection, pushed
        self._refusals = defaultdict(set)

    async def over_http(self, method, path, fields):
        named = {name: fields[name] for name in re.findall(r"{(\w+)}", path)}
        rest = {name: value for name, value in fields.items() if name not in named}
        given = {"json": rest}
        if method in ("GET", "DELETE"):
            given = {"params": {name: json.dumps(v).strip('"') for name, v in rest.items()}}
        url, headers = path.format(**named), bearer(self._token)
        async with self._web.request(method, url, headers=headers, **given) as response:
            return response.status, await response.text(errors="replace")

    async def over_websocket(self, name, fields):
        reply = await self._connection.call(name, fields, timeout_seconds=60)
        return reply.status, json.dumps(reply.value, default=repr)

    async def send(self, route, choice, *, is_http_first):
        """Send the requests of a route, each over HTTP and over the WebSocket."""
        before = await self.teams.their_state()
        for request in REQUESTS[route.name](self.teams):
            fields, responses = request | choice, []
            for is_http in (is_http_first, not is_http_first):
                if not is_http:
                    responses.append(await self.over_websocket(route.name, fields))
                elif route.method != CALL:
                    responses.append(await self.over_http(route.method, route.path, fields))
            for status, text in responses:
                self.judge_response(route.name, fields, status, text)
            if route.method != "GET" and any(status < 300 for status, _ in responses):
                self.is_used = True
                before = await self._judge_changes(route.name, fields, before)
        await self._judge_changes(route.name, "a refused request", before)
        if self.is_used:
            await self._look_around(route.name)

    def judge_response(self, name, fields, status, text):
        self.statuses.add(status)
        asked, hidden = repr(fields), set(their_ids(self.teams))
        places = places_in(text) - places_in(asked)
        unnamed = hidden - self.teams.named | {self.teams.workers[self.teams.theirs]}
        ids = [each for each in unnamed if each in text and each not in asked]
        if places or ids or status >= 500:
            self.faults.append(f"{name} shows {places or ids}: {fields} -> {text[:600]}")
        if len(named := [each for each in hidden if each in asked]) == 1 and status >= 400:
            # A refusal tells nothing of a hidden task if it is the same for all of them.
            refusals = self._refusals[name, asked.replace(named[0], "ID")]
            refusals.add(json.loads(text.replace(named[0], "ID") or "{}").get("detail"))
            if len(refusals) > 1:
                self.faults.append(f"{name} tells their tasks apart: {refusals}")

    async def _judge_changes(self, name, fields, before):
        await self.teams.settle()
        after = await self.teams.their_state()
        links = {task.id: task.link for task in self.teams.tasks}
        for key in before | after:
            link = links.get(key, "new" if re.fullmatch(r"[0-9a-f-]{36}", key) else key)
            is_allowed = any(link in some and name in calls for some, calls in ALLOWED.values())
            if before.get(key) != after.get(key) and not is_allowed:
                old, new = (str(each.get(key)).split(", ") for each in (before, after))
                change = [each for each in new if each not in old]
                self.faults.append(f"{name} changes their {link}: {fields} -> {change}")
        return after

    async def _look_around(self, name):
        """What a write has copied shows only in later reads."""
        _, text = await self.over_websocket("register", {"queues": [self.teams.fresh], "slots": 99})
        lease = {"id": json.loads(text)["worker_id"], "max": 99}
        for call, fields in (("lease", lease), ("tasks", {"limit": 500}), ("schedules", {})):
            status, text = await self.over_websocket(call, fields)
            assert status == 200, text
            text = re.sub(r'"origin": "[^"]*"', "", text)  # The token has named those itself.
            self.judge_response(f"{call} after {name}", {}, 200, text)
        self.judge_response(f"a push after {name}", {}, 200, repr(self._pushed))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def intruder(guarded, web, replica):
    """Returns an intruder whose teams no request has changed yet."""
    admin = Credentials(guarded.issue("admin", ["admin"]))
    connections, last = [await Connection.open(guarded.url, credentials=admin)], None

    async def unused():
        nonlocal last
        if last is None or last.is_used:
            teams, pushed = await TwoTeams(connections[0], replica).fill(), []
            guarded.revoke("ours")
            token = guarded.issue("ours", ROLES, [f"{teams.name}.*"])
            connections.append(
                await Connection.open(
                    guarded.url, credentials=Credentials(token), on_pushed=pushed.append
                )
            )
            last = Intruder(teams, token, web, connections[-1], pushed)
        last.statuses, last.faults = set(), []
        return last

    yield unused
    for connection in connections:
        await connection.close()


def test_each_route_has_requests():
    assert REQUESTS.keys() == CALLS.keys()
    assert PAGES.keys() == {each.path for each in STREAMS}


def test_the_manual_has_each_exception():
    page = " ".join((ROOT / "docs/reference/tokens.md").read_text().split())

    assert [sentence for sentence in ALLOWED if sentence not in page] == []


@with_node
@pytest.mark.slow
@pytest.mark.parametrize("name", CALLS)
async def test_a_route_keeps_to_the_tokens_queues(intruder, name):
    route, own = CALLS[name], await intruder()

    await own.send(route, {}, is_http_first=True)

    assert not own.faults, "\n".join(own.faults)
    if route.scope is ALL_QUEUES:
        assert own.statuses == {403}
    elif name not in NEVER_SUCCEED:
        assert min(own.statuses) < 300, "the route needs a valid request"


@with_node
@pytest.mark.long
@pytest.mark.parametrize("name", CALLS)
async def test_each_choice_keeps_to_the_tokens_queues(intruder, name):
    for choice in ({}, *choices(CALLS[name])):
        own = await intruder()

        await own.send(CALLS[name], choice, is_http_first=False)

        assert not own.faults, "\n".join(own.faults)


@with_node
@pytest.mark.slow
@pytest.mark.parametrize("path", [path for path in PAGES if PAGES[path]])
async def test_a_download_keeps_to_the_tokens_queues(intruder, path):
    own = await intruder()

    for fields in PAGES[path](own.teams):
        own.judge_response(path, fields, *await own.over_http("GET", path, fields))

    assert not own.faults, "\n".join(own.faults)


@with_node
@pytest.mark.slow
async def test_the_events_keep_to_the_tokens_queues(intruder, web):
    own = await intruder()
    own.is_used = True
    last = (await own.teams.do("submit", **own.teams.our_task()))["task_id"]

    async with web.get("/events?from=start", headers=bearer(own._token)) as response:
        text = ""
        while last not in text:
            text += (await response.content.readany()).decode()

    own.judge_response("/events", {}, 200, text)
    assert not own.faults, "\n".join(own.faults)
    assert all(task.id in text for task in own.teams.tasks if task.link is None)
