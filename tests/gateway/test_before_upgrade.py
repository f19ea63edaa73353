"""A cluster that has not been upgraded keeps what needs newer rules out of its log.

The tests declare features of their own, so that they do not depend on what the newest rules bring.
"""

import aiohttp
import pytest

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.rule_versions import NEWEST_VERSION, OLDEST_SERVED_VERSION
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.gateway.access.roles import OPERATE
from quorate.gateway.routing.calls import Call, FrameCall
from quorate.gateway.routing.resource import OWN_QUEUES, Feature, Resource
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.responses import Reply
from quorate.gateway.server.service import Service
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.protocol import types
from quorate.protocol.validation.task_options import OPTIONS
from quorate.protocol.wire.frames import CallFrame
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.retry_safety import RetrySafety
from quorate.protocol.wire.send_buffer import SendBuffer
from tests.cluster.conftest import cluster  # noqa: F401 - A fixture.
from tests.gateway.calls import call
from tests.gateway.conftest import serve_replica
from tests.gateway.runs import Run

TASK = {"type": "t", "data": 1}
NEWER = TASK | {"tenant": "acme"}


@pytest.fixture
async def replica(cluster):  # noqa: F811
    nodes = await cluster(1, newest_version=OLDEST_SERVED_VERSION)
    await nodes.replicas["node1"].propose(RaiseVersion(OLDEST_SERVED_VERSION))
    return nodes.replicas["node1"]


@pytest.fixture
async def http(replica):
    runner = await serve_replica(replica)
    async with aiohttp.ClientSession(f"http://127.0.0.1:{runner.addresses[0][1]}") as session:
        yield session
    await runner.cleanup()


async def add_note(_call: Call) -> Reply[types.Success]:
    return Reply({"success": True})


async def call_route(replica, since):
    declare = Resource("/notes", since=Feature("notes", since)).route(
        "POST", "", roles=OPERATE, scope=OWN_QUEUES, retry=RetrySafety.NEVER, is_audited=False
    )
    route = declare(add_note)
    service = Service(replica=replica, defaults=SubmitDefaults(), lease_seconds=15)
    frame = CallFrame(1, route.name, {}, {})
    return await route.handler(FrameCall(service, route, frame, SendBuffer(), is_large=False))


async def test_a_route_of_the_current_rules_is_served(replica):
    assert (await call_route(replica, OLDEST_SERVED_VERSION)).value == {"success": True}


async def test_a_route_of_newer_rules_is_refused_with_the_remedy(replica):
    with pytest.raises(Problem, match=r"notes cannot be used yet: .* `quorate cluster upgrade`"):
        await call_route(replica, NEWEST_VERSION)


async def test_an_option_of_newer_rules_is_refused_wherever_a_task_is_described(http, monkeypatch):
    monkeypatch.setattr(OPTIONS["tenant"], "since", NEWEST_VERSION)
    run = await Run(http, "q").start()

    answers = [
        await call(http, "POST", "/tasks", **NEWER),
        await call(http, "POST", "/tasks/batch", tasks=[TASK, NEWER]),
        await call(http, "POST", "/messages/go", task=NEWER | {"unique_key": "k"}),
        await call(http, "PUT", "/schedules/a", every=60, task=NEWER),
        await run.add(run.child(tenant="acme")),
    ]

    assert [(status, body["code"]) for status, body in answers] == [(409, "upgrade_pending")] * 5


async def test_a_session_gains_the_abilities_that_its_worker_repeats(http):
    _, session = await call(http, "POST", "/workers")
    path = f"/workers/{session['worker_id']}"

    await call(http, "POST", f"{path}/lease", steps=True, large=True, replay=3)

    _, worker = await call(http, "GET", path)
    assert (worker["steps"], worker["large"], worker["replay"]) == (True, True, 3)


async def test_the_types_with_one_attempt_stay_out_of_the_log(http, replica):
    _, session = await call(http, "POST", "/workers", options={"t": {"max_attempts": 1}})

    assert replica.machine.state.tables.workers[session["worker_id"]].once_types == ()


async def test_a_stored_interval_keeps_its_times_until_they_are_changed(http, replica):
    times = {"every": 86_400, "timezone": "Asia/Tokyo", "task": TASK}
    timing = Timing(every_ms=86_400_000, timezone="Asia/Tokyo")
    await replica.propose(
        PutSchedule("old", Definition(timing, b"1", TaskSpec("t", "json", schedule="old")))
    )

    _, kept = await call(http, "PUT", "/schedules/old", **times, catch_up="latest")
    _, new = await call(http, "PUT", "/schedules/new", **times)

    assert kept["next"][0].endswith("T00:00:00.000Z")
    assert new["next"][0].endswith("T15:00:00.000Z")


@pytest.mark.parametrize("is_by_id", [True, False])
async def test_a_resume_from_the_start_stays_out_of_the_log(http, is_by_id):
    path, body = (f"/tasks/{new_id()}/resume", {}) if is_by_id else ("/tasks/resume", {"all": True})

    async with http.post(path, json=body | {"from_start": True}) as response:
        problem = await response.json()

    assert problem["detail"].startswith("from_start cannot be used yet")
