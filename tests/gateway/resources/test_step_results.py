"""`GET /tasks/{id}/steps/newest`."""

import asyncio
import json

import pytest

from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Restart
from tests.gateway.runs import Run
from tests.waiting import wait_until

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def wait_for(http, run, name, **query):
    async with http.get(f"{run.path}/steps/newest", params={"name": name, **query}) as response:
        return response.status, await response.json()


@pytest.mark.parametrize("url_", ["https://pay.example/1", "x" * 5_000])
async def test_a_waiter_gets_a_step_that_the_next_entry_discards(replica, http, queue, url_):
    run = await Run(http, queue).start()
    waiting = asyncio.create_task(wait_for(http, run, "link:1", wait=30))

    async def is_waiting():
        return replica._parts.watches.are_awaited

    await wait_until(is_waiting)
    await run.get()  # The first read of the waiter is older.
    link = NewStep("link%3A1#1", result=json.dumps(url_).encode())
    saving = AddSteps(run.id, run.token, (link,), content_type="application/json")
    saved = replica.propose_nowait(saving)
    await asyncio.sleep(0)  # Two entries, which are applied before the waiter gets its turn.
    await asyncio.gather(saved, replica.propose_nowait(Restart(run.id, run.token)))

    status, reply = await waiting
    assert (status, reply["step"]["result"]) == (200, url_)
    assert await wait_for(http, run, "link:1") == (200, {"step": None})


async def test_the_newest_is_the_completed_step_that_has_ended_last(http, queue):
    run = await Run(http, queue).start()
    await run.add({"name": "a#1", "attempt": {}}, {"name": "a#2", "result": 2})
    await run.add({"name": "a#1", "result": 1}, {"name": "a#3", "error": "no"})
    await run.add({"name": "ab#1", "result": 3}, {"name": "a#4", "attempt": {}})

    step = (await wait_for(http, run, "a"))[1]["step"]

    assert (step["name"], step["position"]) == ("a#1", 2)
    assert (await wait_for(http, run, "a", after=1))[1]["step"] == step
    assert await wait_for(http, run, "a", after=2) == (200, {"step": None})
    await run.post("complete", result=None)
    status, problem = await wait_for(http, run, "a", after=2, wait=30)
    assert (status, problem["code"]) == (409, "task_ended")
    assert problem["detail"].endswith("has completed without a newer result of the step 'a'")
