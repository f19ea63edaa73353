"""The fields of version 2 of replays stay out of a log that Quorate 0.3.0 must read."""

import asyncio

import pytest

from quorate.cluster.state_machine.commands import Tick
from tests.gateway.calls import call
from tests.gateway.resources import test_type_options
from tests.gateway.resources.test_step_groups import BEGUN, SAVED, replies
from tests.gateway.runs import Run

pytestmark = pytest.mark.parametrize("replica", [4], indirect=True)
http, replica = test_type_options.http, test_type_options.replica

NEWER = [
    {"steps": [BEGUN]},
    {"steps": [SAVED | {"inputs": "digest"}]},
    {"steps": [SAVED | {"compensates": "failure"}]},
    {"replay": 2},
    {"warnings": ["careful"]},
    {"untimed": 1},
]


@pytest.fixture
async def run(http, replica):
    async with asyncio.timeout(10):
        while replica.machine.version < 4:
            await replica.propose(Tick())
    return await Run(http, "q", replay=2).start()


async def test_each_newer_field_is_refused(run):
    answers = [await run.post("steps", **{"steps": [SAVED]} | each) for each in NEWER]
    answers += [await run.post("suspend", until=[[]], **{name: 2}) for name in ("replay", "seen")]
    answers += [await run.post("fail", error="no", **e) for e in ({"step": "a"}, {"crashed": True})]

    assert {(status, problem["code"]) for status, problem in answers} == {(409, "upgrade_pending")}


async def test_a_group_is_refused_only_as_far_as_it_has_newer_fields(run):
    found = await replies(run.http, run, [{}, *NEWER])

    assert [reply[0] for reply in found] == [200, *[409] * len(NEWER)]


async def test_a_new_worker_replays_by_the_first_version(run):
    await run.post("restart")

    assert (await run.lease())["replay"] == 1


async def test_waking_is_refused(run):
    answers = [await call(run.http, "POST", f"/tasks/{run.id}/wake")]
    answers += [await call(run.http, "POST", "/tasks/wake", all=True)]

    assert {(status, problem["code"]) for status, problem in answers} == {(409, "upgrade_pending")}
