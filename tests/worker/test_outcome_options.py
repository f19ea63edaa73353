"""`retry_on`, `ignore_result`, and results that JSON lacks."""

import asyncio
import math
from dataclasses import dataclass

import pytest

from quorate import Context, Encrypted, Retry, task
from quorate.conversion import annotations
from tests.encryption.judge import KEY, VARIABLE

pytestmark = pytest.mark.slow

OPTIONS = {"retry_on": [ConnectionError], "ignore_result": True, "max_attempts": 2}
ERRORS = {
    "listed": ConnectionResetError,
    "other": KeyError,
    "stop": StopIteration,
    "exit": SystemExit,
    "retry": Retry,
    "group": lambda: ExceptionGroup("", [ConnectionError()]),
    "mixed": lambda: ExceptionGroup("", [ConnectionError(), KeyError()]),
}


class Response:
    """It has no form in JSON."""


def act(what):
    if what in ERRORS:
        error = ERRORS[what]()
        raise error
    return Response()


@task("on_loop", **OPTIONS)
async def on_loop(what: str) -> Response:
    return act(what)


@task("on_thread", **OPTIONS)
def on_thread(what: str) -> Response:
    return act(what)


@task("in_process", process=True, **OPTIONS)
def in_process(what: str) -> int:
    return act(what)


@pytest.mark.parametrize(
    "handler", [on_loop, on_thread, pytest.param(in_process, marks=pytest.mark.slow)], ids=repr
)
def test_only_listed_errors_are_retried_and_no_result_is_kept(quorate_cluster, handler):
    quorate_cluster.serve(handler, slots=1)

    handles = {what: handler.submit(what) for what in (*ERRORS, "return")}
    quorate_cluster.run_until_idle(raise_failures=False)

    runs = {what: each.task()["deliveries"] for what, each in handles.items()}
    assert runs == dict.fromkeys(handles, 1) | {"listed": 2, "retry": 2, "group": 2}
    assert handles["other"].task()["exceptions"][0]["type"] == "KeyError"
    assert handles["other"].task()["error"] == "KeyError:  (not retried: it is not in retry_on)"
    assert "retry_on" not in handles["listed"].task()["error"]
    assert handles["return"].result() is None


def test_steps_and_timeouts_are_retried_as_before(quorate_cluster):
    @task("flow", retry_on=())
    async def flow(context: Context):
        second = await context.step("flaky", lambda: {2: "second"}[context.attempt])
        return [second, await context.step("child", on_thread, "return")]

    @task("slow", retry_on=(), timeout=0.1, max_attempts=2)
    async def slow():
        try:
            await asyncio.Event().wait()
        finally:
            act("other")

    quorate_cluster.serve(flow, slow, on_thread)
    handles = flow.submit(), slow.submit()
    quorate_cluster.run_until_idle(raise_failures=False)

    assert (handles[0].result(), handles[1].task()["attempts"]) == (["second", None], 2)


@pytest.mark.parametrize("given", ["KeyError", KeyError(), [KeyError, 5], callable])
def test_retry_on_takes_only_classes(given):
    with pytest.raises(TypeError, match="retry_on of 'a' must be an exception class"):
        task("a", retry_on=given)(act)


def test_a_leftover_of_celery_gets_a_hint(quorate_cluster):
    quorate_cluster.serve(
        bound := task("bound", context=True, max_attempts=1)(lambda self: self.request.id)
    )

    assert "read `context.task_id`" in bound.submit().ended(30)["error"]


@dataclass
class Score:
    loss: float
    note: str


@pytest.mark.parametrize(
    ("hint", "value", "as_text"),
    [
        (float, math.nan, None),
        (dict[str, list[float | None]], {"a": [1.5, None, math.inf, -math.inf]}, None),
        (dict[int, tuple[float, ...]], {1: (math.nan,)}, None),
        (Score, Score(math.nan, "NaN"), None),
        (Encrypted[dict[str, float]], {"loss": math.nan}, None),
        (dict, {"loss": math.nan}, {"loss": "NaN"}),
        (list[float | str], [math.inf], ["Infinity"]),
    ],
    ids=str,
)
def test_a_result_may_have_nan(quorate_cluster, caplog, monkeypatch, hint, value, as_text):
    def train():
        return value

    @task("flow")
    async def flow(context: Context):
        return [repr(await context.step("train", each)) for each in (train, child)]

    monkeypatch.setenv(VARIABLE, KEY)
    train.__annotations__["return"] = hint
    quorate_cluster.serve(flow, child := task("train")(train), replay=True)

    of_step, of_child = flow.submit().result(90)

    assert repr(child.submit().result(90)) == of_child == repr(as_text or value)
    assert of_step == repr(value if hint is dict else as_text or value)  # A step saves the types.
    said = [each.message for each in caplog.records if each.name == annotations._log.name]
    assert {"NaN or infinity arrives as str" in each for each in said} == (
        {True} if as_text else set()
    )
