"""The OpenAPI document is valid, and describes exactly the paths that the gateway serves."""

from __future__ import annotations

import re
from html.parser import HTMLParser
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from jsonschema_rs import is_valid, meta

from quorate.cluster.state_machine.model import TaskStatus
from quorate.gateway.app import create_app
from quorate.gateway.pages import docs
from quorate.gateway.resources.catalogue import ROUTES
from quorate.gateway.routing.calls import CONTENT_BYTES_MAX
from quorate.gateway.routing.generated_clients import for_generators
from quorate.gateway.schema import responses
from quorate.gateway.schema.problems import PROBLEM_TYPES
from quorate.gateway.server.bodies import BODY_BYTES_MAX
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol.validation.task_options import SUBMISSION


def served() -> set[tuple[str, str]]:
    """Every method and path that the application serves.

    HEAD is left out, because it belongs to each GET. The files of the dashboard are not part of the
    API.
    """
    app: web.Application = create_app(defaults=SubmitDefaults())
    return {
        (route.method.lower(), resource.canonical)
        for resource in app.router.resources()
        for route in resource
        if route.method != "HEAD" and not resource.canonical.startswith("/dashboard/")
    }


def described() -> dict[tuple[str, str], Any]:
    return {
        (method, path): operation
        for path, methods in docs.document()["paths"].items()
        for method, operation in methods.items()
    }


@pytest.mark.slow
def test_every_route_is_described_and_nothing_else() -> None:
    assert described().keys() == served()


def test_operations_have_names_of_their_own() -> None:
    names = [operation["operationId"] for operation in described().values()]

    assert len(set(names)) == len(names)
    assert {route.name for route in ROUTES} < set(names)


@pytest.mark.slow
def test_every_object_is_a_valid_schema_under_a_name_of_its_own() -> None:
    schemas = docs.document()["components"]["schemas"]
    shapes = [route.body.shape for route in ROUTES if route.body]
    answers = [route.response for route in ROUTES]

    for schema in schemas.values():
        meta.validate(schema)
    for shape in shapes:
        assert schemas[shape.name] == for_generators(shape.schema)
    for answer in answers:
        expected = for_generators(responses.schema_of(answer, answers))
        assert schemas[responses.name_of(answer)] == expected


def test_no_name_collides_with_the_constructor_that_a_generator_writes_for_another() -> None:
    names = docs.document()["components"]["schemas"].keys()

    assert {f"{prefix}{name}" for name in names for prefix in ("New", "Nullable")}.isdisjoint(names)


def test_numbers_that_can_exceed_32_bits_have_a_format() -> None:
    schemas = docs.document()["components"]["schemas"]
    lease = schemas["Leases"]["properties"]["tasks"]["items"]["properties"]

    assert lease["lease_token"]["format"] == "int64"
    assert schemas["Failure"]["properties"]["lease_token"]["format"] == "int64"
    assert schemas["Submission"]["properties"]["delay"]["format"] == "double"
    assert "format" not in schemas["Submission"]["properties"]["max_attempts"]


def test_every_reference_leads_somewhere() -> None:
    schemas = docs.document()["components"]["schemas"]
    referred = set(re.findall(r"'#/components/schemas/(\w+)'", str(docs.document())))

    assert referred == set(schemas)


def test_limits_are_those_that_are_checked() -> None:
    submission = SUBMISSION.schema["properties"]
    assert isinstance(submission, dict)
    listing = {each["name"]: each["schema"] for each in described()["get", "/tasks"]["parameters"]}

    assert submission["type"] == {
        "type": "string",
        "minLength": 1,
        "maxLength": 255,
        "description": "Type of the task; it selects the handler.",
    }
    assert "The default is `default`, unless the task's type" in submission["queue"]["description"]
    assert SUBMISSION.schema["required"] == ["type"]
    assert SUBMISSION.schema["additionalProperties"] is False
    assert listing["status"]["enum"] == [*(each.value for each in TaskStatus), "waiting", "running"]


@pytest.mark.slow
def test_a_body_may_be_omitted_if_an_empty_object_is_valid() -> None:
    components, operations = docs.document()["components"], described()
    for route in ROUTES:
        if route.body is not None:
            schema = {**route.body.shape.schema, "components": components}
            is_required = operations[route.method.lower(), route.path]["requestBody"]["required"]
            assert is_required != is_valid(schema, {}), route.path


@pytest.mark.slow
@pytest.mark.parametrize(
    ("timing", "is_allowed"),
    [
        ({"every": 900}, True),
        ({"every": 900, "timezone": "UTC"}, True),
        ({"every": 900, "timezone": "Europe/Berlin"}, False),
        ({"every": 2 * 86_400, "timezone": "Europe/Berlin"}, True),
        ({"cron": "@hourly", "timezone": "Europe/Berlin"}, True),
    ],
)
def test_an_interval_has_a_time_zone_only_if_it_is_whole_days(
    timing: dict[str, Any], *, is_allowed: bool
) -> None:
    schema = docs.document()["components"]["schemas"]["ScheduleDefinition"]

    assert is_valid(schema, {**timing, "task": {"type": "report"}}) == is_allowed


@pytest.mark.slow
def test_the_task_of_a_message_is_unique_only_while_it_is_unfinished() -> None:
    schema = docs.document()["components"]["schemas"]["MessageToTask"]

    allowed = [
        unique
        for unique in ("waiting", "unfinished", 60)
        if is_valid(schema, {"task": {"type": "chat", "unique": unique}})
    ]

    assert allowed == ["unfinished"]


def test_a_batch_is_taken_in_lines_too() -> None:
    content = described()["post", "/tasks/batch"]["requestBody"]["content"]

    assert list(content) == ["application/json", "application/msgpack", "application/x-ndjson"]


def test_the_largest_body_is_told_by_route() -> None:
    told = {
        operation["operationId"]: operation["requestBody"]["description"]
        for operation in described().values()
        if "requestBody" in operation
    }

    for name in ("submit_batch", "add_steps"):
        assert told.pop(name).startswith(f"{BODY_BYTES_MAX >> 20} MiB ")
    assert all(limit.startswith(f"{CONTENT_BYTES_MAX >> 20} MiB ") for limit in told.values())
    assert {"submit", "complete", "retry_dead_letters"} <= told.keys()


class Page(HTMLParser):
    """The elements in the markup of a page."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.tags: set[str] = set()
        self.ids: list[str] = []
        self.links: set[str] = set()
        self.open: list[str] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        self.tags.add(tag)
        named = dict(attributes)
        self.ids += [str(named["id"])] if "id" in named else []
        self.links |= {str(named[name]) for name in ("href", "src") if name in named}


@pytest.mark.slow
def test_the_page_has_an_anchor_for_every_problem_and_every_call() -> None:
    page = Page(docs.page())

    assert set(PROBLEM_TYPES) <= set(page.ids)
    assert {route.name for route in ROUTES} <= set(page.ids)
    assert len(page.ids) == len(set(page.ids))


@pytest.mark.slow
def test_the_page_loads_nothing_and_its_links_lead_somewhere() -> None:
    page = Page(docs.page())

    assert not page.tags & {"script", "link", "img", "iframe"}
    inner = {link.removeprefix("#") for link in page.links if link.startswith("#")}
    assert inner <= set(page.ids)
    assert page.links - {f"#{name}" for name in inner} == {"/", "/openapi.json"}


@pytest.mark.asyncio(loop_scope="module")
async def test_both_are_served(http: aiohttp.ClientSession) -> None:
    async with http.get("/openapi.json") as answer:
        assert await answer.json() == docs.document()
    async with http.get("/docs") as answer:
        assert answer.content_type == "text/html"
        assert "script-src" not in answer.headers["Content-Security-Policy"]
        assert await answer.text() == docs.page()
