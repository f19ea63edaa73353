"""No order, status or switch in a query shows a token more than it may see.

The choices come from the OpenAPI document, so new ones are covered.
"""

import itertools

import pytest

from tests.gateway.access.conftest import bearer
from tests.gateway.access.test_monitor import NAMES, document, marked
from tests.marked_cluster import places_in

__all__ = ["document", "marked"]

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

STREAMS = ("/events", "/topics")


def queries(operation):
    """Each combination of the parameters that have a fixed set of values."""
    choices = []
    for parameter in operation.get("parameters", ()):
        schema = parameter["schema"]
        values = ("true", "false") if schema.get("type") == "boolean" else schema.get("enum", ())
        if parameter["in"] == "query":
            choices.append([None, *((parameter["name"], value) for value in values)])
    return [list(filter(None, each)) for each in itertools.product(*choices)]


async def places_by_request(web, document, token):
    found = {}
    for path, methods in document["paths"].items():
        if "get" in methods and "{" not in path and path not in STREAMS:
            for query in queries(methods["get"]):
                answer = await web.get(path, params=query, headers=bearer(token))
                found[answer.url.path_qs] = places_in(await answer.text())
    return found


@pytest.mark.usefixtures("marked")
@pytest.mark.parametrize(
    ("role", "queues", "allowed"),
    [("read", ["other"], {"limit", "owner"}), ("monitor", [], NAMES)],  # Limits have no queue.
)
async def test_no_choice_shows_what_is_hidden(web, document, guarded, role, queues, allowed):
    found = await places_by_request(web, document, guarded.issue(role, [role], queues))

    assert "/tasks?sort=oldest" in found
    assert {
        request: places - allowed for request, places in found.items() if places - allowed
    } == {}
