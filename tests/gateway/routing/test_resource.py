"""What a route takes from its handler, and which declarations fail when they are imported."""

from __future__ import annotations

import pytest

from quorate.gateway.access.roles import OPERATE, READ
from quorate.gateway.routing.calls import Call
from quorate.gateway.routing.resource import OWN_QUEUES, PATH_NAME, Feature, Resource
from quorate.gateway.schema.queries import READING, Reading
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types
from quorate.protocol.wire.retry_safety import RetrySafety

DECISIONS = {"roles": OPERATE, "scope": OWN_QUEUES, "retry": RetrySafety.NEVER, "is_audited": False}


async def get_note(call: Call, name: str, reading: Reading) -> Reply[types.Success]:
    """Get a note, which has a summary
    of two lines.

    This is not a part of the summary.
    """
    raise NotImplementedError(call, name, reading)


async def delete_note(call: Call, name: str) -> Reply[types.Success]:
    raise NotImplementedError(call, name)


async def without_response(call: Call) -> Reply:
    raise NotImplementedError(call)


def test_name_summary_and_response_come_from_the_handler():
    notes = Resource("/notes", key=PATH_NAME)

    route = notes.get("/{name}", roles=READ, scope=OWN_QUEUES, query=READING)(get_note)

    assert notes.routes == [route]
    assert (route.name, route.path, route.response) == ("note", "/notes/{name}", types.Success)
    assert route.summary == "Get a note, which has a summary of two lines."


def test_only_writes_need_the_version_of_their_resource():
    notes = Resource("/notes", key=PATH_NAME, since=Feature("notes", 11))

    read = notes.get("/{name}", roles=READ, scope=OWN_QUEUES, query=READING)(get_note)
    write = notes.route("DELETE", "/{name}", **DECISIONS)(delete_note)

    assert (read.since.first_version, read.problems) == (0, ())
    assert (write.since.first_version, write.problems) == (11, ("upgrade_pending",))


@pytest.mark.parametrize("omitted", DECISIONS)
def test_roles_scope_and_retry_safety_have_no_default(omitted):
    decisions = {name: value for name, value in DECISIONS.items() if name != omitted}

    with pytest.raises(TypeError, match=omitted):
        Resource("/notes").route("DELETE", "", **decisions)


@pytest.mark.parametrize(
    ("key", "path", "handler", "message"),
    [
        (PATH_NAME, "", delete_note, "parameters of delete_note do not match"),
        (PATH_NAME, "/{name}", get_note, "parameters of get_note do not match"),
        (PATH_NAME, "", without_response, "must return Reply"),
        (None, "/{name}", delete_note, "its resource has no key"),
    ],
)
def test_a_handler_that_does_not_fit_its_route_is_refused(key, path, handler, message):
    with pytest.raises(TypeError, match=message):
        Resource("/notes", key=key).route("DELETE", path, **DECISIONS)(handler)


def test_a_problem_code_that_does_not_exist_is_refused():
    declare = Resource("/notes", key=PATH_NAME).route(
        "DELETE", "/{name}", problems=["no_such_code"], **DECISIONS
    )

    with pytest.raises(TypeError, match="no_such_code"):
        declare(delete_note)
