"""What other languages send for a field that they have not set equals leaving the field out.

The requests are generated from the schema of each route, and sent to a real node. Two requests
have the same outcome if the node makes the same commands and queries of them.
"""

import copy
import re
from urllib.parse import urlencode

import pytest
import pytest_asyncio

from quorate import Client
from quorate.client.errors import RequestRefused
from quorate.gateway.delivery.long_poll import Polls
from quorate.gateway.delivery.worker_push import Sessions
from quorate.gateway.pages.docs import document
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.server.service import Service
from quorate.protocol.wire.ids import new_id

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

FILTERS = {
    *("status", "queue", "type", "worker", "code_version", "schedule", "tenant", "key", "origin"),
    *("parent", "signal", "needs_limit", "created_after", "created_before", "finished_after"),
    *("finished_before", "meta", "text", "error", "error_group", "error_variant", "arguments"),
    "paused",
}
ACTIONS = ("retry_tasks", "cancel_tasks", "wake_tasks", "run_tasks_now", "resume_tasks")
# The optional fields for which null differs from leaving them out.
NULL_IS_REFUSED = {
    **dict.fromkeys(ACTIONS, FILTERS),
    "delete_tasks": {*FILTERS, "damaged"},
    "retry_dead_letters": {"queue", "type"},
}
NULL_IS_A_VALUE = {"add_steps": {"steps.0.result"}}
# What a request needs besides its required fields.
BASES = {
    **{name: {"type": "sample"} for name in (*ACTIONS, "delete_tasks")},
    "set_limit": {"concurrency": 1},
    "put_schedule": {"every": 86_400},
    "add_member": {"id": "node1", "raft": "127.0.0.1:1"},  # It is refused, so nothing connects.
    "set_encryption_rule": {"type": "encrypted"},
    "refuse_type": {"type": "refused"},
    "erase_tenant": {"tenant": "erased"},
}
STEPS = ({"sleep": 1}, {"task": {"type": "sample"}}, {"error": "sample", "attempt": {"number": 1}})
STRINGS = {"uuid": "NEW_ID", "date-time": "2020-01-31T12:00:00Z"}
_VARYING = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}|(now|elapsed)_ms=\d+")
WITH_BODY = [name for name, route in CALLS.items() if route.body is not None]


def resolved(schema):
    if "$ref" in schema:
        return document()["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    return resolved(schema["anyOf"][0]) if "anyOf" in schema and "type" not in schema else schema


def sample(schema):
    """A value that the schema allows, and if possible not its default."""
    schema = resolved(schema)
    kind = schema.get("type")
    if "const" in schema or "enum" in schema:
        return schema.get("enum", [schema.get("const")])[-1]
    if kind == "object" and "properties" in schema:
        return {name: sample(schema["properties"][name]) for name in schema.get("required", ())}
    if kind == "object":
        return {"sample": sample(schema.get("additionalProperties") or {})}
    if kind == "array":
        return [sample(schema.get("items", {}))]
    if kind in ("integer", "number"):
        return schema["minimum"] + min(1, schema["maximum"] - schema["minimum"])
    if kind == "boolean":
        return not schema.get("default")
    return STRINGS.get(schema.get("format"), "sample")


def with_fields(body, path, fields):
    """A copy of *body*, in which the object at *path* also has these fields."""
    body = inner = copy.deepcopy(body)
    for step in path:
        inner = inner[step]
    inner.update(fields)
    return body


def objects(schema, body, path=()):
    """Yield each object that a request can have: a body with it, its path there, and its schema."""
    schema, value = resolved(schema), body
    for step in path:
        value = value[step]
    if "properties" in schema:
        yield body, path, schema, value
        for name, inner in schema["properties"].items():
            wider = with_fields(body, path, {name: value.get(name) or sample(inner)})
            yield from objects(inner, wider, (*path, name))
    elif schema.get("type") == "array":
        yield from objects(schema.get("items", {}), body, (*path, 0))
    elif schema.get("additionalProperties"):
        yield from objects(schema["additionalProperties"], body, (*path, "sample"))


def without_waits(fields):
    return {name: value for name, value in fields.items() if name != "wait" or not value}


def with_new_ids(value):
    if isinstance(value, dict):
        return {name: with_new_ids(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [with_new_ids(item) for item in value]
    return new_id() if value == "NEW_ID" else value


class Sender:
    """Sends requests to one route, and records what the node makes of them."""

    def __init__(self, http, client, route, path):
        self._http, self._client, self._route, self._path = http, client, route, path
        self.recorded = []

    async def outcome(self, body=None, query=None):
        self.recorded.clear()
        status, response = await self._send(with_new_ids(body), query or {})
        assert status < 500, (body, response)
        is_refused_at_once = status in (400, 413, 422) or not self.recorded
        return _VARYING.sub("", repr((response, self.recorded)[not is_refused_at_once]))

    async def _send(self, body, query):
        route = self._route
        if route.method == "CALL":
            try:
                return 200, await self._client.call(route.name, {**self._path, **body})
            except RequestRefused as error:
                return error.status, str(error)
        url = f"{route.path.format(**self._path)}?{urlencode(query)}"
        async with self._http.request(route.method, url, json=body) as response:
            return response.status, await response.text()


@pytest_asyncio.fixture(loop_scope="module")
async def sender(name, http, url, monkeypatch):
    route = CALLS[name]
    async with Client(url) as client:
        of_worker = route.path.startswith("/workers")
        known = await (client.register(queues=["idle"]) if of_worker else client.submit("held"))
        known_id = known["worker_id"] if of_worker else known.id
        path = {key: known_id if "id" in key else "sample" for key in route.path_names}
        sender = Sender(http, client, route, path)

        def record(owner, method, place):
            original = getattr(owner, method)

            def recording(*arguments, **options):
                if not getattr(arguments[place], "only_observes", False):  # A timer reads this.
                    sender.recorded.append(arguments[place])
                return original(*arguments, **options)

            monkeypatch.setattr(owner, method, recording)

        record(Service, "propose", 1)
        record(Service, "read", 1)
        record(Polls, "lease", 2)
        record(Sessions, "offer", 2)
        yield sender
        await client.call("end_maintenance", {})


def requests_of(name):
    schema = CALLS[name].body.shape.schema
    steps = [{"steps": [{"name": "sample#1", **step}]} for step in STEPS]
    for base in steps if name == "add_steps" else [BASES.get(name, {})]:
        yield from objects(schema, sample(schema) | base)


def named(path, field):
    return ".".join(map(str, (*path, field)))


@pytest.mark.long
@pytest.mark.parametrize("name", WITH_BODY)
async def test_null_and_defaults_equal_omitted_fields_beside_each_other_field(name, sender):
    exceptions = {*NULL_IS_REFUSED.get(name, ()), *NULL_IS_A_VALUE.get(name, ())}
    for base, path, schema, given in requests_of(name):
        optional = {key: each for key, each in schema["properties"].items() if key not in given}
        nulls = {key: None for key in optional if named(path, key) not in exceptions}
        defaults = {key: each["default"] for key, each in optional.items() if "default" in each}
        for other in ({}, *(without_waits({key: sample(each)}) for key, each in optional.items())):
            body = with_fields(base, path, other)
            expected = await sender.outcome(body)
            for unset in filter(None, (nulls, defaults)):
                sent = with_fields(base, path, unset | other)
                found = await sender.outcome(sent)
                if found != expected:  # The first request may have changed the state.
                    found, expected = await sender.outcome(sent), await sender.outcome(body)
                assert found == expected, sent


@pytest.mark.parametrize("name", NULL_IS_REFUSED)
async def test_a_filter_of_a_change_can_be_neither_null_nor_empty(name, sender):
    for field in NULL_IS_REFUSED[name]:
        for value in (None, [], {}):
            outcome = await sender.outcome({"type": "sample", field: value})

            assert f'"field": "{field}"' in outcome
            assert sender.recorded == []


@pytest.mark.parametrize("name", ["add_steps"])
@pytest.mark.usefixtures("name")
async def test_null_is_the_result_of_a_step(sender):
    await sender.outcome({"lease_token": 1, "steps": [{"name": "mail#1", "result": None}]})

    assert [step.result for step in sender.recorded[0].steps] == [b"null"]


@pytest.mark.parametrize("name", WITH_BODY)
async def test_an_empty_list_equals_an_empty_object(name, sender):
    pairs = [({}, [])] if CALLS[name].method != "CALL" else []
    for base, path, schema, _ in requests_of(name):
        for field in schema["properties"]:
            inner, place = resolved(schema["properties"][field]), named(path, field)
            may_be_empty = inner.get("type") == "object" and "required" not in inner
            if not may_be_empty or place in NULL_IS_REFUSED.get(name, ()):
                continue
            meant = with_fields(base, path, {field: {}})
            pairs.append((meant, with_fields(base, path, {field: []})))
            if resolved(inner.get("additionalProperties") or {}).get("type") == "object":
                pairs.append([with_fields(base, path, {field: {"sample": x}}) for x in ({}, [])])

    for meant, sent in pairs:
        await sender.outcome(meant)  # It may change the state.
        assert await sender.outcome(sent) == await sender.outcome(meant), sent


def query_defaults(route):
    operation = document()["paths"][route.path][route.method.lower()]
    schemas = {each["name"]: each["schema"] for each in operation["parameters"]}
    return {name: schema["default"] for name, schema in schemas.items() if "default" in schema}


@pytest.mark.parametrize(
    "name", [name for name, each in CALLS.items() if each.method != "CALL" and query_defaults(each)]
)
async def test_the_defaults_of_a_query_equal_omitted_parameters(name, sender):
    required = dict.fromkeys(CALLS[name].query.shape.schema.get("required", ()), "sample#1")

    found = await sender.outcome(query=required | query_defaults(CALLS[name]))

    assert found == await sender.outcome(query=required)
