"""What the callers of a node see when it halts. The node of this module never recovers."""

import asyncio
from contextlib import ExitStack

import pytest

from quorate.base.errors import QuorateError
from quorate.chaos.simulation.bugs.patching import replace_entry
from quorate.client.client import Client
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.scheduling.commands import PauseQueue
from quorate.gateway.resources.catalogue import ROUTES
from tests.gateway.access.conftest import bearer

pytestmark = pytest.mark.asyncio(loop_scope="module")

WITHOUT_STATE = {
    "/access",
    "/livez",
    "/login",
    "/topics",
    "/cluster",
    "/cluster/nodes",
    "/cluster/history",
    "/cluster/log",
}


def raising(_state, command):
    raise KeyError(command.queue)


@pytest.mark.slow
async def test_a_node_that_halts_ends_all_waits_and_answers_nothing_from_its_state(guarded, web):
    token = guarded.issue("all", ["submit", "work", "read", "operate", "admin"])
    team = guarded.issue("team", ["read"], ["shop"])
    monitor = guarded.issue("support", ["monitor"])
    owner = bearer(token)
    async with Client(guarded.url, token=token, patience_seconds=0) as client:
        task_id = (await client.submit("waits")).id
        waiting = asyncio.ensure_future(web.get(f"/tasks/{task_id}?wait=60", headers=owner))
        events = await web.get("/events", headers=owner)
        with ExitStack() as stack:
            replace_entry(stack, COMMANDS, PauseQueue, lambda old: old._replace(handler=raising))
            with pytest.raises(QuorateError):
                await client.pause_queue("payroll")

    async with asyncio.timeout(30):
        assert (await waiting).status == 503
        assert b"payroll" not in await events.read()
    paths = [r.path for r in ROUTES if r.method == "GET" and "{" not in r.path]
    statuses = {path: (await web.get(path, headers=owner)).status for path in [*paths, "/events"]}
    assert {path for path, status in statuses.items() if status == 200} == WITHOUT_STATE
    for path in paths:
        assert "payroll" not in await (await web.get(path, headers=bearer(monitor))).text(), path
    assert 500 not in statuses.values()
    assert (await (await web.get("/tasks", headers=owner)).json())["code"] == "out_of_service"
    assert "payroll" not in await (await web.get("/readyz")).text()
    for path in ("/cluster", "/cluster/nodes"):
        assert "KeyError('payroll')" in await (await web.get(path, headers=owner)).text()
        for other in (team, monitor):
            hidden = await (await web.get(path, headers=bearer(other))).text()
            assert ("halted at log entry" in hidden, "payroll" in hidden) == (True, False)
