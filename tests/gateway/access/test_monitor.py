"""The role `monitor` sees states, numbers and some names, and nothing else that users wrote."""

import asyncio
import itertools
import re
from typing import Any, TypedDict

import jsonschema_rs
import pytest
import pytest_asyncio

from quorate.base.errors import ConfigurationError
from quorate.cli.checking.saved_tasks import read_task
from quorate.client.client import Client
from quorate.client.connection import Connection
from quorate.client.credentials import Credentials
from quorate.client.errors import RequestRefused
from quorate.gateway.access.redaction import redactor
from quorate.gateway.resources.catalogue import CALLS
from tests.gateway.access.conftest import bearer
from tests.marked_cluster import Marked, marker, places_in

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

NAMES = {
    *("queue", "type", "tenant", "schedule", "limit", "worker", "tag", "code_version", "owner"),
    *("exception_type", "token"),
}
# The role `read` does not get these either, unless it subscribes in time.
NEVER_RETURNED = {"idempotency_key", "unique_key", "filter", "topic", "message"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def marked(guarded):
    return await Marked().fill(guarded.url, guarded.issue(marker("token"), ["admin"]))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def document(web):
    return await (await web.get("/openapi.json")).json()


def arguments(path, marked):
    """Each set of existing values for the parameters in *path*."""
    resource = path.split("/")[1]
    ids = {"workers": [marked.worker], "operations": [marked.operation]}
    known = {
        "id": ids.get(resource, marked.tasks.values()),
        "name": [marker(resource.removesuffix("s"))],
        "bucket": [marker("bucket")],
        "key": [marker("store_key")],
    }
    names = re.findall(r"{(\w+)}", path)
    for values in itertools.product(*(known.get(name, ["a"]) for name in names)):
        yield dict(zip(names, values, strict=True))


async def over_http(web, document, marked, token):
    """The operation and the response of each request that the OpenAPI document describes."""
    for path, methods in document["paths"].items():
        for method, given in itertools.product(methods, arguments(path, marked)):
            if path != "/events":
                url = path.format(**given) + ("?wait=0" if path == "/topics" else "")
                answer = await web.request(method, url, headers=bearer(token))
                await answer.read()
                yield methods[method], answer


async def places_over_http(*sweep):
    texts = [f"{each.headers}{await each.text()}" async for _, each in over_http(*sweep)]
    return places_in("".join(texts))


async def test_no_route_shows_more_than_names(web, document, marked, tokens):
    assert await places_over_http(web, document, marked, tokens["monitor"]) == NAMES


async def test_the_same_requests_show_the_content_to_a_reader(web, document, marked, tokens):
    found = await places_over_http(web, document, marked, tokens["read"])

    assert marked.places - found - NEVER_RETURNED == set()


async def test_a_token_for_one_queue_sees_no_more(web, document, marked, guarded):
    token = guarded.issue("team", ["monitor"], [marker("queue")])

    assert await places_over_http(web, document, marked, token) == NAMES


async def test_the_responses_still_match_their_schemas(web, document, marked, tokens):
    async for operation, answer in over_http(web, document, marked, tokens["monitor"]):
        is_allowed = {"token": ["monitor"]} in operation.get("security", ())
        if is_allowed and answer.url.path not in ("/connect", "/metrics"):
            assert answer.status == 200, await answer.text()
            schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
            validator = jsonschema_rs.Draft202012Validator(
                {"components": document["components"], **schema}
            )
            validator.validate(await answer.json())


async def test_no_call_over_connect_shows_more_than_names(guarded, marked, tokens):
    connection = await Connection.open(guarded.url, credentials=Credentials(tokens["monitor"]))
    answers = [
        await connection.call(name, given, timeout_seconds=30)
        for name, route in CALLS.items()
        for given in arguments(route.path, marked)
    ]
    await connection.close()

    assert places_in(repr(answers)) == NAMES


@pytest.mark.usefixtures("marked")
async def test_events_show_only_names_even_after_a_reader_has_got_them(web, tokens):
    async def places(role):
        async with web.get("/events?from=start", headers=bearer(tokens[role])) as answer:
            text = b""
            while b'"kind":"maintenance_began"' not in text:  # It is the last event.
                text += await answer.content.readline()
            return places_in(text.decode())

    assert await places("read") >= {"error", "snooze", "step", "store_key"}
    assert await places("monitor") == {"queue", "bucket", "schedule", "token"}


@pytest.mark.usefixtures("marked")
async def test_prometheus_gets_every_metric(web, tokens):
    async def families(role):
        text = await (await web.get("/metrics", headers=bearer(tokens[role]))).text()
        return set(re.findall(r"# TYPE (\w+)", text))

    assert await families("read") - await families("monitor") == set(), "see harmless.LABELS"


@pytest.mark.usefixtures("marked")
@pytest.mark.parametrize("call", ["tasks", "error_groups"])
@pytest.mark.parametrize(
    "name", ["text", "error_group", "key", "signal", "meta.a", "meta[a]", "arguments[a]"]
)
async def test_a_search_for_content_is_refused(guarded, web, tokens, call, name):
    query = {name: marker("data")}

    answer = await web.get(CALLS[call].path, params=query, headers=bearer(tokens["monitor"]))

    assert answer.status == 403
    async with Client(guarded.url, token=tokens["monitor"]) as client:
        dotted = name.replace("[a]", ".a")
        with pytest.raises(RequestRefused, match=f"cannot search by '{dotted}'"):
            await client.call(call, query)


async def test_support_finds_the_failed_task_of_a_customer(guarded, marked, tokens):
    async with Client(guarded.url, token=tokens["monitor"]) as client:
        (task,) = (await client.tasks_page(tenant=marker("tenant"), status="failed"))["tasks"]

    assert (task["id"], task["attempts"], task["error"]) == (marked.tasks["failed"], 1, "(hidden)")


async def test_a_program_never_takes_the_stand_in_for_a_value(guarded, marked, tokens):
    async with Client(guarded.url, token=tokens["monitor"]) as client:
        with pytest.raises(RequestRefused, match="does not have the role read"):
            await client.handle(marked.tasks["completed"]).result()
        with pytest.raises(RequestRefused, match="does not have the role read"):
            await read_task(client, marked.tasks["blocked"])


async def test_a_waiting_reader_that_becomes_a_monitor_gets_no_content(guarded, web, marked):
    token = guarded.issue("demoted", ["read"])
    path = f"/tasks/{marked.tasks['blocked']}"
    waiting = asyncio.ensure_future(web.get(f"{path}?wait=0.3", headers=bearer(token)))
    await web.get(path, headers=bearer(token))

    guarded.change(token, ["monitor"])

    assert places_in(await (await waiting).text()) <= NAMES


async def test_new_fields_show_no_text_until_they_are_listed():
    class New(TypedDict):
        count: int
        queue: str
        value: Any
        either: int | str
        names: list[str]
        counts: dict[str, int]

    given = {"count": 1, "queue": "a", "value": 7, "either": "a", "names": ["a"]}

    shown = redactor(New)(given | {"counts": {"a": 1}, "undeclared": 1})

    hidden = dict.fromkeys(["queue", "value", "either"], "(hidden)")
    assert shown == {"count": 1, "names": ["(hidden)"], "counts": {}, **hidden}


@pytest.mark.parametrize("other", ["submit", "work", "store", "topics", "read", "admin"])
async def test_a_second_role_cannot_undo_it_unnoticed(guarded, other):
    with pytest.raises(ConfigurationError, match=f"monitor cannot be combined with {other}"):
        guarded.issue("both", ["monitor", other])


@pytest.mark.long
async def test_commands_show_names_or_name_the_role_they_need(
    guarded, marked, tokens, command_line
):
    async def run(command):
        words = (*command.format(**marked.tasks).split(), "--url", guarded.url)
        done = await asyncio.to_thread(command_line.run, *words, QUORATE_TOKEN=tokens["monitor"])
        assert places_in(done.stdout + done.stderr) <= NAMES
        return done

    views = ("{failed}", "{failed} --events", "{blocked} --steps", "{dependent} --tree")
    lists = ("tasks", "errors", "queues", "schedules", "limits", "workers", "dlq", "cluster")
    for command in (*lists, *(f"task {view}" for view in views)):
        assert (await run(command)).returncode == 0, command
    for command in (
        "tasks --text a",
        "task {completed} --result",
        "output {processing}",
        "check quorate.worker.builtin_tasks",
    ):
        assert "the role read" in (await run(command)).stderr, command
