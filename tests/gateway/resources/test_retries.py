"""A resume that goes back to a step names the later signals, and can keep them."""

import pytest

from quorate.protocol.wire.ids import new_id
from tests.gateway.calls import call
from tests.gateway.runs import Run

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def approved(http, queue):
    run = await Run(http, queue).start()
    await run.add({"name": "draft#1", "result": 1})
    await run.signal("ok", data=True)
    await run.post("fail", error="no", retry=False)
    return run


@pytest.mark.parametrize(
    ("choice", "field", "left"),
    [
        ({}, "discarded_signals", 0),
        ({"signals": "keep"}, "reused_signals", 1),
        ({"signals": "discard"}, "discarded_signals", 0),
    ],
)
async def test_the_response_names_the_signals(http, queue, choice, field, left):
    run = await approved(http, queue)
    assert await run.get("/later-signals?from=draft") == {"signals": ["signal:ok#1"]}

    _, task = await call(
        http, "POST", f"{run.path}/retry", **{"from": "draft", "keep_keys": False, **choice}
    )

    assert task[field] == ["signal:ok#1"]
    assert len((await run.get("/steps"))["steps"]) == left


@pytest.mark.parametrize(
    "body", [{"signals": "discard"}, {"from": "draft", "signals": "drop"}, {"from": "typo"}]
)
async def test_an_invalid_retry_changes_nothing(http, queue, body):
    run = await approved(http, queue)

    status, _ = await call(http, "POST", f"{run.path}/retry", **body)

    assert (status, (await run.get())["status"]) == (422, "failed")


async def test_later_signals_need_a_task_and_one_of_its_steps(http, queue):
    run = await approved(http, queue)
    paths = run.path, f"/tasks/{new_id()}"

    replies = [await call(http, "GET", f"{path}/later-signals?from=typo") for path in paths]

    assert [status for status, _ in replies] == [422, 404]
