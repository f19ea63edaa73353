"""What tokens allow for steps, children, signals, dependencies and notifications."""

from contextlib import AsyncExitStack

import aiohttp
import pytest
import pytest_asyncio

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.protocol.wire.ids import new_id
from tests.gateway.access.conftest import bearer
from tests.gateway.calls import call
from tests.gateway.runs import Run

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(loop_scope="module")
async def session(replica, guarded):
    """Makes an HTTP client with a new token. The fixture `http` needs none."""
    await replica.propose(RaiseVersion(NEWEST_VERSION))
    async with AsyncExitStack() as stack:

        def opened(roles, *queues):
            token = guarded.issue("shop", roles.split(), queues)
            made = aiohttp.ClientSession(guarded.url, headers=bearer(token))
            stack.push_async_callback(made.close)
            return made

        yield opened
    guarded.revoke("shop")


async def set_queue_of(http, type_, queue):
    await call(http, "POST", "/types/options", options={type_: {"queue": queue}})


async def test_a_worker_reads_and_saves_steps_but_needs_submit_for_a_child(session, http, queue):
    run = await Run(http, queue).start()
    run.http = session("work", queue)

    saved, child = await run.add({"name": "a#1", "result": 1}), await run.add(run.child())

    assert saved == (200, await run.get("/steps"))
    assert (child[0], child[1]["roles"]) == (403, ["submit"])


async def test_the_steps_of_another_queue_are_hidden(session, http, queue):
    run = await Run(http, queue).start()
    run.http = session("read submit work", "other")

    answers = [await run.add(), await run.signal("go"), await run.post("restart")]
    answers.append(await run.post("suspend", until=[[]]))

    assert [status for status, _ in answers] == [404] * 4
    assert (await run.get("/steps"))["code"] == "task_unknown"


async def test_a_child_in_the_queue_of_its_type_is_signed_and_inherits(session, http, queue):
    await set_queue_of(http, queue, queue)
    run = await Run(session("submit work", queue), queue).start(priority=9)

    _, page = await run.add({"name": "a#1", "task": {"type": queue, "data": 1}})

    _, child = await call(http, "GET", f"/tasks/{page['steps'][0]['task_id']}")
    assert (child["queue"], child["priority"], child["submitted_by"]) == (queue, 9, "shop")


async def test_no_task_and_no_child_can_refer_to_another_queue(session, http, queue):
    await set_queue_of(http, "hook", "secret")
    _, hidden = await call(http, "POST", "/tasks", type="t", data=1, queue="secret")
    run = await Run(session("submit work", queue), queue).start()

    for options, status in (
        ({"queue": "other"}, 403),
        ({"notify": {"type": "hook"}}, 403),
        ({"notify": {"type": "hook", "queue": "other"}}, 403),
        ({"depends_on": [hidden["id"]]}, 422),
    ):
        step = run.child(**options)
        answers = [await run.add(step), await call(run.http, "POST", "/tasks", **step["task"])]

        assert [answer[0] for answer in answers] == [status, status]
        assert "secret" not in str(answers)


async def test_a_schedule_cannot_notify_another_queue(session, queue):
    task = {"type": "t", "data": 1, "queue": queue, "notify": {"type": "hook"}}

    status, _ = await call(session("operate", queue), "PUT", "/schedules/a", every=60, task=task)

    assert status == 403


async def test_a_notification_stays_in_the_queue_that_was_checked(session, http, queue):
    own = session("submit", f"{queue}*")
    task = {"id": new_id(), "type": "t", "data": 1, "queue": queue, "notify": {"type": queue}}
    await set_queue_of(http, queue, queue)
    await call(own, "POST", "/tasks", **task)
    await set_queue_of(http, queue, f"{queue}.new")

    repeated, _ = await call(own, "POST", "/tasks", **task)
    await call(own, "DELETE", f"/tasks/{task['id']}")

    (told,) = (await call(http, "GET", f"/tasks?type={queue}"))[1]["tasks"]
    assert (repeated, told["queue"]) == (200, queue)


async def test_a_worker_needs_submit_to_set_the_notify_of_a_type(session, http, queue):
    notify = {"type": "hook", "on": ["failed"]}
    options = {queue: {"priority": 7, "notify": notify}}

    seen = []
    for roles in ("work", "work submit", "work"):
        _, worker = await call(session(roles), "POST", "/workers", options=options)
        _, task = await call(http, "POST", "/tasks", type=queue, data=1)
        seen.append((worker.get("ignored_options"), task["priority"], task["notify"]))

    assert seen == [([queue], 7, None), (None, 7, notify), (None, 7, notify)]


async def test_the_refusal_of_a_type_that_has_no_queue_yet_recommends_apply(session, queue):
    for fields in ({"type": queue}, {"type": "t", "queue": queue, "notify": {"type": queue}}):
        status, problem = await call(session("submit", queue), "POST", "/tasks", data=1, **fields)

        assert (status, "run `quorate apply`" in problem["detail"]) == (403, True)


async def test_a_deletion_leaves_the_children_of_other_queues_and_says_so(session, http, queue):
    run = await Run(http, queue).start()
    await run.add(run.child("own#1"), run.child("other#1", queue=f"{queue}-other"))
    await run.post("fail", error="no", retry=False)

    _, answer = await call(session("operate", queue), "POST", f"{run.path}/delete")

    told = "1 workflow and its 1 child; 1 more child stays in another queue"
    assert answer["reach"]["summary"] == told
    _, left = await call(http, "GET", f"/tasks?parent={run.id}")
    assert [task["queue"] for task in left["tasks"]] == [f"{queue}-other"]


async def test_a_preview_says_what_happens_to_relatives_in_other_queues(session, http, queue):
    async def told(action, task_id, own):
        path = f"/tasks/preview?action={action}&ids={task_id}"
        return (await call(session("operate", own), "GET", path))[1]["reach"]["summary"]

    run, other = await Run(http, queue).start(), f"{queue}-other"
    await run.add(run.child("other#1", queue=other))
    (child,) = (await call(http, "GET", f"/tasks?parent={run.id}"))[1]["tasks"]

    assert "1 more child in another queue is cancelled too" in await told("cancel", run.id, queue)
    assert "in another queue, which may fail" in await told("cancel", child["id"], other)
    await run.post("fail", error="no", retry=False)
    assert "whose resume may repeat deleted work" in await told("delete", child["id"], other)


async def test_a_worker_of_one_queue_waits_for_a_limit_and_a_monitor_sees_which(
    session, http, queue
):
    await call(http, "PUT", f"/limits/{queue}", rate={"count": 1, "seconds": 600})
    run = await Run(http, queue, replay=3).start()
    run.http = session("work", queue)
    steps = [{"name": f"secret#{n}", "attempt": {"limits": {queue: 1}}} for n in (1, 2)]

    _, page = await run.add(*steps, replay=3)
    await run.post("suspend", until=[["secret#2"]], replay=3)

    run.http = session("monitor")
    seen, task = await run.get("/steps"), await run.get()
    assert page["steps"][1]["limits"] == seen["steps"][1]["limits"] == {queue: 1}
    assert task["status"] == "blocked"
    assert "secret" not in str([seen, task])


async def test_a_retry_reaches_no_relative_in_another_queue(session, http, queue):
    run = await Run(http, queue).start()
    _, page = await run.add(run.child(queue="secret"))
    child = page["steps"][0]["task_id"]
    await run.post("fail", error="no", retry=False)
    parent = (await run.get(""))["id"]
    own = session("read operate", queue)

    answers = [
        await call(own, "POST", f"/tasks/{parent}/retry"),
        await call(own, "POST", f"/dlq/failed-tasks/{parent}/retry"),
        await call(own, "POST", f"/tasks/{parent}/resume"),
        await call(own, "GET", f"/tasks/{parent}/resume-preview"),
        await call(session("operate", "secret"), "POST", f"/tasks/{child}/retry", alone=True),
    ]

    assert [status for status, _ in answers] == [403] * 4 + [409]
    assert "secret" not in str(answers)
