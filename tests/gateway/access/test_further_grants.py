"""A further grant takes nothing away, and two grants show no more than each of them does."""

import asyncio
import itertools
import json
import re
from urllib.parse import urlencode

import pytest
import pytest_asyncio

from quorate.gateway.access.shared_settings import SharedSettings
from quorate.gateway.pages.catalogue import STREAMS
from quorate.gateway.resources.catalogue import ROUTES
from tests.gateway.access.conftest import bearer
from tests.gateway.access.test_grants import ALLOWS, CONTENT, TASK, World
from tests.gateway.access.test_monitor import arguments
from tests.marked_cluster import Marked, marker, places_in

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.long]

SHARED = SharedSettings(audit_reads_by=("recorded",))
OWN = marker("queue")
MONITOR = (["monitor"], [])
GRANTS = [
    MONITOR,
    (["operate", "submit"], [OWN]),
    (["read"], ["idle", marker("bucket")]),
    (["monitor"], [OWN]),
    (["read"], []),
    (["submit"], []),
    (["work", "store", "topics"], ["zq-*"]),
]
FILTERS = {"queue": OWN, "text": "zq", "key": marker("key"), "error": marker("error")}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def world(guarded, web):
    made = World(guarded, web)
    made.marked = await Marked().fill(guarded.url, made.root)
    await made.do("POST", "/maintenance/end")
    return made


def issue(world, first, *others, name="same"):
    return world.guarded.issue(name, *first, grants=others)


def reads(marked):
    shapes = {each.path: each.query.shape for each in ROUTES if each.method == "GET"}
    for path, shape in (shapes | {each.path: each.query for each in STREAMS}).items():
        names = {field.name for field in shape.fields}
        needed = {"wait": 0, "action": "cancel", "ids": marked.tasks["blocked"]}
        needed = {name: needed[name] for name in names & needed.keys()}
        needed |= {"from": marker("step")} if path.endswith("signals") else {}
        needed |= {"from": 1} if path == "/cluster/log" else {}  # The newest entries change.
        filters = [{}, *({name: FILTERS[name]} for name in names & FILTERS.keys())]
        for given, query in itertools.product(arguments(path, marked), filters):
            yield f"{path.format(**given)}?{urlencode(needed | query)}"


async def seen(world, *grants):
    """Each request that is allowed, and each marker and task in its response."""
    token, found = issue(world, *grants), set()
    held = [(await world.do("GET", f"/tasks/{world.marked.tasks['processing']}"))["lease_token"]]
    await world.do("POST", f"/workers/{world.marked.worker}/heartbeat", lease_tokens=held)
    wanted = re.compile("|".join(["zq-[a-z_]+-qz", *world.marked.tasks.values()]))
    for url in reads(world.marked):
        status, text = await world.ask(token, "GET", url)
        found |= {(url, each) for each in ("", *wanted.findall(text)) if status < 300}
    return found


PAIRS = list(itertools.combinations(GRANTS, 2))


@pytest.mark.parametrize(
    "pair",
    [*PAIRS[:2], *(pytest.param(each, marks=pytest.mark.long) for each in PAIRS[2:])],
    ids=str,
)
async def test_two_grants_read_what_each_of_them_reads(world, pair):
    apart = await seen(world, pair[0]) | await seen(world, pair[1])

    together = await seen(world, *pair)

    assert len(apart) > 20
    assert apart - together == set()
    # Groups name their queues, and a restricted token alone must name one to list dead letters.
    added = {(url, each) for url, each in together - apart if each != OWN}
    assert {(url, each) for url, each in added if not url.endswith("/failed-tasks?")} == set()
    assert {each for _, each in together} == {each for _, each in apart}


@pytest.mark.parametrize(("queue", "has_content"), [(OWN, True), ("idle", False)])
async def test_events_have_the_content_of_readable_queues(world, web, queue, has_content):
    token, text = issue(world, MONITOR, (["read"], [queue])), b""

    async with web.get("/events?from=start", headers=bearer(token)) as answer:
        while b'"kind":"maintenance_began"' not in text:
            text += await answer.content.readline()

    assert ("error" in places_in(text.decode())) == has_content
    assert not places_in(text.decode()) & {"store_key", "maintenance"}


async def test_a_list_is_recorded_if_it_has_content(world):
    token = issue(world, MONITOR, (["read"], ["idle"]), name="recorded")

    for query in ("type=child", "status=failed"):
        await world.ask(token, "GET", f"/tasks?{query}")

    (record,) = (await world.do("GET", "/audit?by=recorded"))["records"]
    assert "child" in str(record)


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("GET", "/tasks/{failed}/logs"),
        ("GET", "/tasks/{failed}/data"),
        ("POST", "/tasks/{failed}/retry"),
        ("POST", f"/schedules/{marker('schedule')}/run"),
    ],
)
@pytest.mark.parametrize(("monitored", "status"), [([], 403), (["other"], 404)])
async def test_only_what_no_grant_lists_is_unknown(world, method, path, monitored, status):
    token = issue(world, (["monitor"], monitored), (["operate"], ["mine"]))

    assert (await world.ask(token, method, path.format(**world.marked.tasks)))[0] == status


@pytest.mark.parametrize(("action", "count"), [("delete", 1), ("cancel", 2)])
async def test_a_preview_counts_only_what_the_token_may_change(world, action, count):
    token = issue(world, (["read"], []), (["operate"], ["a"]), (["submit"], ["b"]))
    ids = [(await world.do("POST", "/tasks", **TASK | {"queue": each}))["id"] for each in "abc"]

    _, text = await world.ask(token, "GET", f"/tasks/preview?action={action}&ids={','.join(ids)}")

    assert json.loads(text)["matching"] == count


@pytest.mark.long
@pytest.mark.parametrize(
    "command", ["check quorate.worker.builtin_tasks", "delete {failed} {large} --dry-run"]
)
async def test_a_command_counts_the_same_with_a_further_grant(world, command_line, command):
    async def run(*grants):
        words = (*command.format(**world.marked.tasks).split(), "--url", world.guarded.url)
        token = issue(world, (["operate"], ["idle"]), *grants)
        done = await asyncio.to_thread(command_line.run, *words, QUORATE_TOKEN=token)
        return done.returncode, re.findall(r"\d+ (?:task|workflow|schedule)", done.stdout)

    alone = await run()

    assert alone[1]
    assert await run(MONITOR if command.startswith("check") else (["read"], [])) == alone


async def test_equal_errors_are_grouped_apart_if_only_some_may_be_read(world):
    for queue in ("own.a", "own.b", "foreign"):
        _, task, lease = await world.running(queue)
        await world.do("POST", f"/tasks/{task}/fail", lease_token=lease, error=CONTENT, retry=False)
    token = issue(world, (["monitor"], ["foreign"]), (["read"], ["own.*"]))

    groups = json.loads((await world.ask(token, "GET", "/tasks/errors"))[1])["groups"]

    assert {each["last_error"]: each["count"] for each in groups} == {CONTENT: 2, "(hidden)": 1}


@pytest.mark.long
@pytest.mark.parametrize("queues", [["theirs"], []], ids=["one queue", "all queues"])
async def test_no_change_is_refused_because_of_a_further_grant(world, queues):
    async def status(route, token):
        await world.do("DELETE", "/queues/theirs/tasks")
        await world.do("POST", "/queues/theirs/resume")
        await world.do("PUT", "/queues/theirs", weight=1)  # This ends a hold.
        await world.fill()
        named, fields = world.aimed(route.path, route.name)
        body = None if route.method == "DELETE" else fields
        got, _ = await world.ask(token, route.method, route.path.format(**named), body)
        await world.ask(world.root, "DELETE", f"/tasks/{world.task}?force=true")
        return got

    further, allowed = [MONITOR, *(([role], ["other"]) for role in ALLOWS)], set()
    for role in ALLOWS:
        alone, both = issue(world, ([role], queues)), issue(world, ([role], queues), *further)
        for route in ROUTES:
            if route.method != "GET" and ALLOWS[role] & set(route.roles):
                expected = await status(route, alone)
                assert await status(route, both) == expected, (role, route.name)
                allowed |= {route.name} if expected < 300 else set()

    assert len(allowed) > 30
