"""Steps that arrive in one WebSocket message get the replies that each would get alone."""

import pytest

from quorate.protocol.wire.frames import NEWEST_PROTOCOL
from quorate.protocol.wire.ids import new_id
from tests.gateway.runs import Run
from tests.gateway.submitting.test_submit_groups import exchange

pytestmark = pytest.mark.asyncio(loop_scope="module")

SAVED = {"name": "a#1", "result": [1]}
BEGUN = {"name": "a#1", "attempt": {}, "inputs": "digest"}


async def replies(http, run, changes):
    """Send a call for each change of a valid body, as a group and then alone, and compare."""
    body = {"id": run.id, "lease_token": run.token, "steps": [SAVED]}
    calls = [["call", n, "add_steps", body | each] for n, each in enumerate(changes, 1)]
    async with http.ws_connect("/connect", protocols=[NEWEST_PROTOCOL]) as socket:
        grouped = await exchange(socket, calls)
        alone = await exchange(socket, [[*each, {"prefer": "wait=5"}] for each in calls])
    assert {n: each[:2] for n, each in grouped.items()} == {
        n: each[:2] for n, each in alone.items()
    }
    return [grouped[number] for number in sorted(grouped)]


async def test_each_call_of_a_group_is_accepted_or_refused_by_itself(http, queue):
    run = await Run(http, queue).start()
    cases = [
        ({}, 200),
        ({"lease_token": float(run.token)}, 200),
        ({"lease_token": run.token + 1}, 409),
        ({"id": new_id()}, 404),
        ({"id": "x"}, 404),
        ({"lease_token": -1}, 422),
        ({"lease_token": True}, 422),
        ({"cursor": "x"}, 422),
        ({"continues": 1}, 422),
        ({"other": 1}, 422),
        ({"steps": [SAVED | {"name": "cancel"}]}, 422),
        ({"steps": [SAVED | {"sleep": 1}]}, 422),
        ({"steps": [SAVED | {"attempt": {}}]}, 422),
        ({"steps": [SAVED | {"attempt": None}]}, 200),
        ({"steps": [SAVED | {"inputs": "x" * 65}]}, 422),
        ({"steps": [SAVED | {"inputs": None}]}, 200),
        ({"steps": [BEGUN | {"sleep": 1}]}, 422),
        ({"replay": 99}, 422),
        ({"replay": True}, 422),
    ]

    found = await replies(http, run, [change for change, _ in cases])

    assert [reply[0] for reply in found] == [status for _, status in cases]


@pytest.mark.parametrize(("earlier", "names"), [("a#1", ["a#1"]), ("b#1", ["b#1", "a#1"])])
async def test_the_reply_has_the_steps_that_other_requests_added(http, queue, earlier, names):
    run = await Run(http, queue).start()
    await run.add({"name": earlier, "result": "JSON"})

    ((_, page, _),) = await replies(http, run, [{}])

    assert [step["name"] for step in page["steps"]] == names


@pytest.mark.parametrize("warnings", [[], ["careful"]])
async def test_a_function_begins_and_ends_in_groups(http, queue, warnings):
    run = await Run(http, queue, replay=2).start()
    await run.add(warnings=warnings)
    found = []

    for step in (BEGUN, SAVED | {"result": None}):
        ((_, page, _),) = await replies(http, run, [{"steps": [step], "replay": 2}])
        found += [(each["status"], each["inputs"]) for each in page["steps"]]

    assert found == [("open", "digest"), ("completed", "digest")]
