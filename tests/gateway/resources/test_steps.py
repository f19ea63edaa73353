"""Steps, signals, suspensions and restarts over HTTP."""

import asyncio
import json
from urllib.parse import quote

import jsonschema_rs
import pytest
import pytest_asyncio

from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call
from tests.gateway.proxy.test_proxy import proxied
from tests.gateway.runs import Run
from tests.intervals import DECADE

pytestmark = [
    pytest.mark.asyncio(loop_scope="module"),
    pytest.mark.filterwarnings("ignore:Sending a large body:ResourceWarning"),
]

SAVED = {"name": "a#1", "result": {"$bytes": "AAE="}}
FAILED = {"name": "b#1", "error": "no", "exception": {"type": "Declined"}}
NAP = {"name": "nap#1", "sleep": 600}
CHILD = {"type": "child", "data": 1}
LARGE = "x" * (1 << 20)


@pytest_asyncio.fixture(loop_scope="module")
async def run(http, queue):
    return await Run(http, queue).start()


def names(page):
    return [step["name"] for step in page["steps"]]


async def test_steps_of_each_kind_are_shown_as_they_were_added(run):
    dated = {"name": "day#1", "until": "2999-01-31T12:00:00Z"}

    status, page = await run.add(SAVED, FAILED, dated, {"name": "c#1", "cancel": True}, run.child())

    saved, failed, day, cancelled, child = page["steps"]
    assert (status, page) == (200, await run.get("/steps"))
    assert (saved["result"], saved["position"], saved["kind"]) == (SAVED["result"], 1, "function")
    assert failed["exception"] == {"type": "Declined", "traceback": None, "attributes": {}}
    assert (day["until"], day["status"]) == ("2999-01-31T12:00:00.000Z", "open")
    assert cancelled["status"] == "cancelled"
    (task,) = (await call(run.http, "GET", f"/tasks?parent={run.id}"))[1]["tasks"]
    assert (task["id"], task["parent"]) == (child["task_id"], run.id)


@pytest.mark.slow
async def test_a_workflow_is_shown_as_the_openapi_document_says(http, queue):
    run = await Run(http, queue).start(notify={"type": "hook"})
    await run.add(SAVED, FAILED, NAP, run.child())
    answers = {"Settled": (await run.post("suspend", until=[["signal:go#1"]]))[1]}
    answers["Task"], answers["Signalled"] = await run.get(), (await run.signal("go"))[1]
    answers["Leases"] = {"tasks": [await run.lease()]}
    answers["Timeline"] = await run.get("/events")

    components = (await call(http, "GET", "/openapi.json"))[1]["components"]
    for name, answer in answers.items():
        schema = {"$ref": f"#/components/schemas/{name}", "components": components}
        assert list(jsonschema_rs.iter_errors(schema, answer)) == []


async def test_a_repeated_request_creates_no_second_child(run):
    assert await run.add(run.child()) == await run.add(run.child())
    assert (await call(run.http, "GET", f"/tasks?parent={run.id}"))[1]["count"] == 1


async def test_the_response_continues_at_the_cursor(run):
    cursor = (await run.add(SAVED))[1]["next"]
    await run.signal("go")

    _, page = await run.add(NAP, cursor=cursor)

    assert (page["after"], names(page)) == (cursor, ["signal:go#1", "nap#1"])


@pytest.mark.slow
async def test_several_large_results_fit_into_one_request_and_come_in_pages(run):
    _, page = await run.add(*({"name": f"a#{n}", "result": LARGE[2:]} for n in (1, 2, 3)))

    assert (names(page), page["more"]) == (["a#1"], True)


@pytest.mark.parametrize(
    ("step", "status", "field"),
    [
        ({"name": "b"}, 422, ""),
        ({"name": "b", "result": None, "sleep": 1}, 422, ""),
        ({"name": "b", "result": 1, "exception": {}}, 422, ".exception"),
        ({"name": "b", "cancel": False}, 422, ".cancel"),
        ({"name": "b", "sleep": -1}, 422, ".sleep"),
        ({"name": "cancel", "result": 1}, 422, ".name"),
        ({"name": "signal:go#1", "result": 1}, 422, ".name"),
        ({"name": "dependency:a", "cancel": True}, 422, ".name"),
        ({"name": "b", "task": 5}, 422, ".task"),
        ({"name": "b", "task": CHILD | {"priority": 10}}, 422, ".task.priority"),
        ({"name": "b", "task": CHILD | {"idempotency_key": "a"}}, 422, ".task.idempotency_key"),
        ({"name": "b", "task": CHILD | {"data": LARGE}}, 413, ".task.data"),
        ({"name": "b", "result": LARGE}, 413, ".result"),
    ],
)
async def test_an_invalid_step_is_named_and_no_step_is_added(run, step, status, field):
    answered, problem = await run.add(SAVED, step)

    assert (answered, problem["errors"][0]["field"]) == (status, f"steps[1]{field}")
    assert names(await run.get("/steps")) == []


@pytest.mark.parametrize(
    ("action", "body"),
    [("steps", {"steps": [SAVED]}), ("suspend", {"until": [[]]}), ("restart", {})],
)
async def test_a_superseded_token_changes_nothing(run, action, body):
    await run.post("release")

    status, problem = await run.post(action, **body)

    assert (status, problem["code"]) == (409, "lease_lost")


@pytest.mark.parametrize(
    "until", [[], ["a"], [["unknown#1"]], [["signal:go"]], [["a"] * 201] * 200]
)
async def test_a_wait_that_is_invalid_or_could_never_end_is_refused(run, until):
    await run.add({"name": "a", "result": 1})

    status, problem = await run.post("suspend", until=until)

    assert (status, problem["errors"][0]["field"][:5]) == (422, "until")


async def test_a_suspended_task_is_found_by_its_signal_and_says_what_it_waits_for(run):
    await run.add(SAVED)
    await run.post("suspend", until=[[f"signal:{run.queue}#1"]])

    (task,) = (await call(run.http, "GET", f"/tasks?signal={run.queue}"))[1]["tasks"]

    assert (task["status"], task["blocked_on"]) == ("blocked", [f"signal:{run.queue}#1"])
    assert task["step_counts"] == {"open": 0, "completed": 1, "failed": 0, "cancelled": 0}


async def test_a_lease_omits_the_steps_that_its_worker_keeps(run):
    cursor = (await run.add(SAVED))[1]["next"]
    await run.add({"name": "past#1", "until": "1960-01-31T12:00:00Z"})
    await run.post("suspend", until=[["past#1"]], cursor=cursor)

    page = (await run.lease())["steps"]

    assert (page["after"], names(page)) == (cursor, ["past#1"])


async def test_a_restart_keeps_the_checkpoint_and_the_unread_signals(run):
    for number in (1, 2):
        await run.signal("message", data=number)
    cursor = (await run.add(SAVED))[1]["next"]

    await run.post("restart", checkpoint=[7], read={"message": 1})

    page = await run.get(f"/steps?cursor={cursor}")
    assert (page["after"], page["restarts"], names(page)) == (None, 1, ["signal:message#1"])
    assert (page["steps"][0]["result"], (await run.get())["checkpoint"]) == (2, [7])


@pytest.mark.parametrize("checkpoint", [None, [7]])
@pytest.mark.parametrize(
    ("reported", "shown"),
    [(40, 40), ({"progress": 40, "checkpoint": 1}, 40), ({"checkpoint": 1}, None)],
)
async def test_progress_survives_a_restart(run, reported, shown, checkpoint):
    await run.post("progress", progress=reported)

    await run.post("restart", checkpoint=checkpoint)

    task = await run.get()
    assert (task["last_progress"], task["checkpoint"]) == (shown, checkpoint)


async def test_a_reader_waits_for_the_next_step(run):
    cursor = (await run.get("/steps"))["next"]
    reader = asyncio.create_task(run.get(f"/steps?cursor={cursor}&wait=60"))

    await run.add(SAVED)

    assert names(await reader) == ["a#1"]


async def test_a_reader_notices_progress(run):
    reader, reports = asyncio.create_task(run.get("/steps?wait=60")), 0

    while not reader.done() and reports < 1_000:
        reports += 1
        await run.post("progress", progress=reports)

    assert reader.result()["progress"] >= 1


async def test_an_ended_task_still_knows_its_signals_and_takes_no_others(run):
    first = await run.signal("go", id="1")
    await run.post("complete")

    again, other = await run.signal("go", id="1"), await run.signal("go", id="2")

    assert first == (201, {"step": "signal:go#1"})
    assert again == (200, {"step": "signal:go#1", "duplicate": True})
    assert (other[0], other[1]["code"]) == (409, "task_ended")


@pytest.mark.parametrize("name", ["a:b", "a%23b", "a" * 201])
async def test_an_invalid_name_of_a_signal_is_refused(run, name):
    status, problem = await run.signal(name)

    assert (status, problem["errors"][0]["field"]) == (422, "name")


async def test_any_other_name_of_a_signal_passes_the_proxy(run, url):
    name = "paid/{€ 5%}?"
    async with proxied(url) as run.http:
        answer = await run.signal(quote(name, safe=""))

    assert answer == (201, {"step": f"signal:{name}#1"})


async def test_a_cancelled_workflow_runs_once_more_and_ends_when_its_worker_says_so(run):
    await run.add(NAP)
    await run.post("suspend", until=[["nap#1"]])
    await call(run.http, "DELETE", f"{run.path}?force=false")

    lease = await run.lease()
    _, settled = await run.post("fail", error="stopped", cancelled=True)

    assert (names(lease["steps"]), settled["status"]) == (["cancel", "nap#1"], "cancelled")


async def test_a_retry_from_a_step_discards_it_and_the_later_ones(run):
    await run.add({"name": "first#1", "result": 1}, SAVED, NAP)
    await call(run.http, "DELETE", f"{run.path}?force=true")

    unknown = await call(run.http, "POST", f"{run.path}/retry", **{"from": "other#1"})
    await call(run.http, "POST", f"{run.path}/retry", **{"from": "a#1", "keep_keys": False})

    page = await run.get("/steps")
    assert (unknown[0], unknown[1]["errors"][0]["field"]) == (422, "from")
    assert (names(page), list(page["discarded"])) == (["first#1"], ["a#1"])


async def test_the_event_of_a_step_has_its_name_and_no_error(run):
    async with run.http.get(f"/events?task={run.id}&kind=step") as stream:
        await run.add(SAVED)
        await stream.content.readuntil(b"data: ")
        event = json.loads(await stream.content.readline())

    assert (event["step"], event["error"]) == ("a#1", None)


async def test_a_dependant_in_a_batch_is_leased_with_the_result_of_its_dependency(run):
    first, task = new_id(), {"type": "t", "data": 1, "queue": run.queue}
    tasks = [task | {"id": first}, task | {"depends_on": [first, run.id], "on_dependency": "run"}]
    await call(run.http, "POST", "/tasks/batch", tasks=tasks)
    await run.post("fail", error="no", retry=False)
    await run.lease()
    await run.post("complete", result=5)

    lease = await run.lease()

    assert lease["depends_on"] == tasks[1]["depends_on"]
    assert [(s["error"], s["result"]) for s in lease["steps"]["steps"]] == [("no", None), (None, 5)]


@pytest.mark.parametrize(("count", "said"), [(1, "is not known"), (3_334, "the limit is 10,000")])
async def test_unknown_or_too_many_dependencies_are_refused(http, count, said):
    tasks = [CHILD | {"depends_on": [new_id()] * count}] * 3

    status, problem = await call(http, "POST", "/tasks/batch", tasks=tasks)

    assert (status, problem["errors"][0]["field"]) == (422, "depends_on")
    assert said in problem["detail"]


@pytest.mark.parametrize(("own", "count"), [({}, 1), ({"notify": {"type": "hook", "on": []}}, 0)])
async def test_the_notification_of_a_type_applies_unless_it_is_turned_off(http, queue, own, count):
    await call(http, "POST", "/types/options", options={queue: {"notify": {"type": "hook"}}})
    _, task = await call(http, "POST", "/tasks", type=queue, data=1, **own)

    await call(http, "DELETE", f"/tasks/{task['id']}")

    assert (await call(http, "GET", f"/tasks?type=hook&origin={task['id']}"))[1]["count"] == count


async def test_the_task_of_a_schedule_may_notify_and_has_no_dependencies(http, queue):
    path, notify = f"/schedules/{queue}", {"type": "hook", "on": ["failed"]}

    refused, _ = await call(http, "PUT", path, every=DECADE, task=CHILD | {"depends_on": []})
    _, schedule = await call(http, "PUT", path, every=DECADE, task=CHILD | {"notify": notify})
    await call(http, "POST", f"{path}/run")

    (task,) = (await call(http, "GET", f"/tasks?schedule={queue}"))[1]["tasks"]
    assert (refused, schedule["task"]["notify"], task["notify"]) == (422, notify, notify)


async def test_a_failed_child_is_not_counted_as_a_dead_letter(run):
    async def counts():
        async with run.http.get("/metrics") as answer:
            lines = (await answer.text()).splitlines()
        names = ("quorate_dead_letters_total ", "quorate_queue_dead_letters{")
        return [sum(float(x.split()[1]) for x in lines if x.startswith(name)) for name in names]

    before = await counts()
    await run.add(run.child(type="t"))
    await run.post("suspend", until=[["child#1"]])
    for _ in ("child", "parent"):
        await run.lease()
        await run.post("fail", error="no", retry=False)

    _, queue = await call(run.http, "GET", f"/queues/{run.queue}")
    assert (queue["depth"]["failed"], queue["dead_letters"]) == (2, 1)
    assert await counts() == [count + 1 for count in before]
