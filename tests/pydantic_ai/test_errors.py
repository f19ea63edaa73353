"""Which errors are tried again, and what the workflow gets of the others."""

from datetime import timedelta

import pytest
from pydantic_ai import ModelHTTPError, Tool
from pydantic_ai.capabilities import ModelFallback
from pydantic_ai.exceptions import ModelConnectionError, ModelRateLimitError

from quorate import Context, StepFailed, TaskFailed, task
from quorate.pydantic_ai import task_tool
from tests.pydantic_ai.scripted import Script, echo, in_turn
from tests.waiting import until

pytestmark = pytest.mark.long


def too_many(seconds):
    return ModelHTTPError.for_category(
        ModelRateLimitError,
        status_code=429,
        model_name="script",
        body={"code": "slow down"},
        headers={"Retry-After": str(seconds), "Set-Cookie": "a" * 2000},
    )


@pytest.mark.slow
def test_a_429_waits_as_long_as_the_service_asks(start, quorate_cluster):
    script = Script(in_turn(too_many(7200), "at last"))
    handle = start(script.agent())
    until(lambda: handle.task()["status"] == "retrying")

    quorate_cluster.advance(timedelta(minutes=119))
    assert len(script.requests) == 1
    quorate_cluster.advance(timedelta(minutes=2))

    assert handle.result(timeout=30) == "at last"


@pytest.mark.slow
@pytest.mark.parametrize("encrypt", [False, True])
def test_each_replay_catches_the_same_error(quorate_cluster, encrypt):
    script, caught = Script(in_turn(too_many(0), too_many(0))), []
    agent = script.agent(encrypt=encrypt, model_options={"max_attempts": 2})

    @task("catching")
    async def catching(context: Context) -> None:
        try:
            await agent.run("hello")
        except ModelHTTPError as error:
            caught.append(error)
        await context.sleep("later", 0)

    quorate_cluster.serve(catching, replay=True)
    catching.submit().result(timeout=30)

    assert len(script.requests) == 2 <= len(caught)
    for error in caught:
        assert isinstance(error, ModelRateLimitError)
        assert isinstance(error, StepFailed)
        assert (error.status_code, error.body, error.hint) == (429, {"code": "slow down"}, None)
        assert (error.headers, str(error)) == ({"retry-after": "0"}, str(too_many(0)))


@pytest.mark.parametrize("encrypt", [False, True])
def test_an_error_with_a_long_body_is_restored_too(quorate_cluster, encrypt):
    agent = Script(in_turn(ModelHTTPError(400, "script", "é" * 50_000))).agent(encrypt=encrypt)

    @task("catching")
    async def catching() -> int:
        try:
            await agent.run("hello")
        except ModelHTTPError as error:
            return error.status_code
        return 0

    quorate_cluster.serve(catching)

    assert catching.submit().result(timeout=30) == 400


@pytest.mark.slow
def test_a_refused_request_fails_at_once_and_a_retry_goes_on_from_it(start):
    script = Script([("ping", {})], in_turn(ModelHTTPError(401, "script", "bad key"), "fine"))
    handle = start(script.agent(Tool(lambda: "pong", name="ping")))
    with pytest.raises(TaskFailed, match="ModelHTTPError: status_code: 401"):
        handle.result(timeout=30)
    assert len(script.requests) == 2

    handle.retry()

    assert handle.result(timeout=30) == "fine"
    assert len(script.requests) == 3


def test_a_broken_stream_is_replaced_for_its_readers(start):
    def breaking():
        yield "half "
        raise ModelConnectionError("script", "the connection broke")

    script = Script(in_turn(breaking(), "the whole"))
    handle = start(script.agent(model_options={"backoff": {"initial": 0.2}}))

    read = []
    for token in handle.output(on_restart=read.clear):
        read.append(token)  # noqa: PERF402 - The loop clears the list.

    assert read == ["the ", "whole"]


def test_a_fallback_model_answers_after_a_saved_error(start):
    first, second = Script(in_turn(ModelHTTPError(503, "script"))), Script("from the second")
    agent = first.agent(
        capabilities=[ModelFallback(second.model)],
        models={"second": second.model},
        model_options={"max_attempts": 1},
    )

    assert start(agent).result(timeout=30) == "from the second"
    assert len(first.requests) == len(second.requests) == 1


def test_a_tool_has_its_own_attempts_and_then_fails_the_run(start, quorate_cluster):
    attempts = []

    def flaky() -> None:
        attempts.append(Context.current().attempt)
        raise OSError("no disk")

    tool = Tool(flaky, metadata={"quorate": {"max_attempts": 3}})
    handle = start(Script([("flaky", {})], echo).agent(tool, tool_options={"max_attempts": 2}))
    quorate_cluster.run_until_idle(raise_failures=False)

    assert attempts == [1, 2, 3]
    assert "step 'bot 1/tool 1.1/flaky#1' failed: OSError: no disk" in handle.task()["error"]


def test_a_result_that_cannot_be_saved_is_not_tried_again(start):
    calls = []
    tool = Tool(lambda: calls.append(1) or object(), name="odd")

    with pytest.raises(TaskFailed, match="the result cannot be saved"):
        start(Script([("odd", {})], echo).agent(tool)).result(timeout=30)
    assert calls == [1]


@pytest.mark.slow
@pytest.mark.parametrize("is_child", [False, True], ids=["function", "child"])
def test_a_tool_with_default_options_never_pauses(start, quorate_cluster, is_child):
    attempts = []

    def broken() -> None:
        attempts.append(Context.current().attempt)
        raise OSError("no disk")

    child = task("broken")(broken)
    tool = task_tool(child) if is_child else Tool(broken)
    handle = start(Script([("broken", {})], echo).agent(tool), "hello", child)
    quorate_cluster.run_until_idle(raise_failures=False)

    assert (attempts, handle.status()) == ([1, 2, 3, 4], "failed")
