"""The fields of version 2 of replays over HTTP."""

import jsonschema_rs
import pytest
import pytest_asyncio

from quorate.base.values import payloads
from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call
from tests.gateway.runs import Run

pytestmark = pytest.mark.asyncio(loop_scope="module")

BEGUN = {"name": "a#1", "attempt": {}}
RAISED = {"name": "a#1", "error": "busy", "attempt": {"backoff": {"initial": 600}}}
YEARS = 315_360_000
TICKET = f"{new_id()}.{'00' * payloads.DIGEST_BYTES}"
UPLOADED = {"name": "a#1", "result": None, "upload": TICKET}


@pytest_asyncio.fixture(loop_scope="module")
async def run(http, queue):
    return await Run(http, queue, replay=2).start(timeout=600)


@pytest.mark.slow
async def test_the_next_lease_has_all_that_a_replay_needs(run):
    marks = {"inputs": "digest", "compensates": "exception"}
    await run.add(RAISED | marks, replay=2, warnings=["careful"])
    await run.post("suspend", until=[[]], replay=2, seen=0)

    lease = await run.lease()

    page, (step,) = lease["steps"], lease["steps"]["steps"]
    assert (lease["replay"], page["seen"], page["warnings"]) == (2, 0, ["careful"])
    assert step.items() >= (marks | {"status": "open", "failed_attempts": 1}).items()
    assert step["until"] > step["created_at"]
    assert (await run.get())["warnings"] == ["careful"]
    components = (await call(run.http, "GET", "/openapi.json"))[1]["components"]
    schema = {"$ref": "#/components/schemas/Leases", "components": components}
    assert list(jsonschema_rs.iter_errors(schema, {"tasks": [lease]})) == []


async def test_a_failure_with_the_cursor_waits_for_the_backoff(run):
    _, page = await run.add(RAISED, replay=2)

    await run.post("fail", error="replaced", step="a#1", cursor=page["next"])

    page = await run.get("/steps")
    assert (page["status"], page["steps"][0]["error"]) == ("retrying", "replaced")


async def test_a_crash_fails_the_function_that_has_begun(run):
    await run.add(BEGUN | {"attempt": {"max_attempts": 1}}, replay=2)

    await run.post("fail", error="killed", crashed=True)

    (step,) = (await run.lease())["steps"]["steps"]
    assert (step["status"], step["error"]) == ("failed", "killed")


async def test_a_step_says_when_its_limits_let_it_start(run, queue):
    await call(run.http, "PUT", f"/limits/{queue}", rate={"count": 1, "seconds": YEARS})
    attempt = {"limits": {queue: 2}}

    _, page = await run.add(*({"name": name, "attempt": attempt} for name in "ab"), replay=2)

    first, second = page["steps"]
    assert (first["starts_in"], first["until"], "limits" in first) == (0, None, False)
    assert (second["limits"], "starts_in" in second) == ({queue: 2}, False)
    assert second["until"] > second["created_at"]
    components = (await call(run.http, "GET", "/openapi.json"))[1]["components"]
    sent = {"lease_token": 1, "steps": [UPLOADED, BEGUN | {"attempt": attempt}]}
    for name, value in (("StepPage", page), ("NewSteps", sent)):
        schema = {"$ref": f"#/components/schemas/{name}", "components": components}
        assert list(jsonschema_rs.iter_errors(schema, value)) == []


async def test_a_turn_beyond_all_dates_can_be_shown(run, queue):
    await call(run.http, "PUT", f"/limits/{queue}", rate={"count": 1, "seconds": YEARS})
    attempt = {"limits": {queue: 1_000}}

    status, _ = await run.add(*({"name": name, "attempt": attempt} for name in "abc"), replay=2)

    assert status == 200
    assert (await run.get("/steps"))["steps"][-1]["until"] > "2100"


async def test_an_unknown_upload_adds_no_step_and_the_run_goes_on(run):
    status, problem = await run.add(UPLOADED)

    page = await run.get("/steps")
    assert (status, problem["code"]) == (409, "upload_unknown")
    assert (page["status"], page["steps"]) == ("processing", [])


async def test_the_largest_values_are_applied_and_shown(run):
    backoff = {"initial": YEARS, "max": YEARS, "jitter": 1}
    attempt = {"number": 1_000, "max_attempts": 1_000, "backoff": backoff}

    status, _ = await run.add(RAISED | {"attempt": attempt}, replay=2, untimed=YEARS)
    await run.post("suspend", until=[["a#1"]], seen=2**63 - 1)

    assert (status, (await run.get("/steps"))["seen"]) == (200, 2**63 - 1)


@pytest.mark.parametrize(
    ("action", "body", "field"),
    [
        *(
            ("steps", {"steps": [BEGUN | fields]}, f"steps[0]{field}")
            for fields, field in [
                ({"result": 1}, ""),
                ({"cancel": True}, ""),
                ({"error": "no", "sleep": 1}, ""),
                ({"exception": {}}, ".exception"),
                ({"attempt": {"number": 0}}, ".attempt.number"),
                ({"attempt": {"max_attempts": 1_001}}, ".attempt.max_attempts"),
                ({"attempt": {"backoff": {"jitter": 2}}}, ".attempt.backoff.jitter"),
                ({"attempt": {"retry_after": -1}}, ".attempt.retry_after"),
                ({"attempt": {"timeout": 1}}, ".attempt.timeout"),
                ({"attempt": {"limits": "api"}}, ".attempt.limits"),
                ({"attempt": {"limits": {"api": 0}}}, ".attempt.limits.api"),
                ({"attempt": {"limits": {"api": 2**63}}}, ".attempt.limits.api"),
                ({"attempt": {"limits": {f"l{n}": 1 for n in range(99)}}}, ".attempt.limits"),
                ({"upload": TICKET}, ".result"),
                ({"inputs": "x" * 65}, ".inputs"),
                ({"compensates": []}, ".compensates"),
            ]
        ),
        ("steps", {"steps": [UPLOADED | {"upload": "x"}]}, "steps[0].upload"),
        ("steps", {"steps": [UPLOADED | {"result": 1}]}, "steps[0].result"),
        ("steps", {"steps": [], "replay": 99}, "replay"),
        (
            "steps",
            {"steps": [{"name": "a", "result": 1, "compensates": "cleanup"}], "replay": 2},
            "steps[0].compensates",
        ),
        ("steps", {"steps": [], "untimed": -1}, "untimed"),
        ("steps", {"steps": [], "warnings": ["w"] * 11}, "warnings"),
        ("steps", {"steps": [], "warnings": ["w" * 1_001]}, "warnings[0]"),
        ("suspend", {"until": [[]], "seen": -1}, "seen"),
        ("fail", {"error": "no", "step": "unknown#1"}, "step"),
        ("fail", {"error": "no", "step": "a#1", "cursor": "x"}, "cursor"),
        ("fail", {"error": "no", "crashed": 1}, "crashed"),
    ],
)
async def test_an_invalid_field_is_named_and_the_run_goes_on(run, action, body, field):
    status, problem = await run.post(action, **body)

    page = await run.get("/steps")
    assert (status, problem["errors"][0]["field"]) == (422, field)
    assert (page["status"], page["steps"]) == ("processing", [])


async def test_a_worker_can_state_its_version_after_it_has_registered(run):
    await run.post("suspend", until=[[]], replay=2)
    _, worker = await call(run.http, "POST", "/workers", queues=[run.queue], steps=True)
    path = f"/workers/{worker['worker_id']}/lease"

    _, before = await call(run.http, "POST", path, wait=0)
    _, after = await call(run.http, "POST", path, wait=10, replay=2)

    assert (len(before["tasks"]), len(after["tasks"])) == (0, 1)
