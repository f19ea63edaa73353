"""An agent's limits and timeouts hold across replays."""

import asyncio

import pytest
from pydantic_ai import (
    Agent,
    ApprovalRequired,
    ModelResponse,
    RunContext,
    TextPart,
    Tool,
    UsageLimits,
)
from pydantic_ai.models.function import FunctionModel

from quorate import Context, task
from quorate.pydantic_ai import QuorateDurability, task_tool
from tests.pydantic_ai.chats import Chat, results
from tests.pydantic_ai.scripted import Script

pytestmark = pytest.mark.long

WORK = [("work", {})]


def delegating(inner, *, fails_once=False):
    async def work(ctx: RunContext) -> str:
        await Agent(inner.model).run("go", usage=ctx.usage, usage_limits=ctx.usage_limits)
        if fails_once and Context.current().attempt == 1:
            raise OSError("try again")
        return "done"

    return work


@pytest.mark.parametrize("fails_once", [False, True])
def test_the_requests_of_an_inner_agent_count_towards_the_limit(quorate_cluster, fails_once):
    inner, outer, limit = Script("yes"), Script(WORK, WORK, WORK, "end"), [4]
    agent = outer.agent(delegating(inner, fails_once=fails_once))

    @task("limited")
    async def limited() -> int:
        result = await agent.run("go", usage_limits=UsageLimits(request_limit=limit[0]))
        return result.usage.requests

    quorate_cluster.serve(limited)
    handle = limited.submit()
    quorate_cluster.run_until_idle(raise_failures=False)

    assert len(inner.requests) + len(outer.requests) == 4
    assert handle.task()["error"].startswith("UsageLimitExceeded")
    limit[0] = 50
    handle.resume()
    quorate_cluster.run_until_idle()
    assert handle.result() == len(inner.requests) + len(outer.requests)


def test_a_replay_reports_the_usage_of_a_run_without_quorate(quorate_cluster):
    agent = Script(WORK * 3, "end").agent(delegating(Script("yes")), stream=False)

    async def used() -> str:
        return repr((await agent.run("go")).usage)

    quorate_cluster.serve(handler := task("used")(used), replay=True)

    assert handler.submit().result(timeout=30) == asyncio.run(used())


def test_an_agent_does_not_go_on_after_its_timeout(quorate_cluster):
    calls = []

    async def work() -> str:
        calls.append(1)
        if len(calls) == 1:
            await asyncio.Event().wait()
        return "done"

    chat = Chat(quorate_cluster, Script(WORK, results).agent(work), timeout=1)

    assert chat.end() == ["RunTimedOut"]
    assert len(calls) <= 1


@pytest.mark.parametrize("is_plain", [pytest.param(False, marks=pytest.mark.slow), True])
def test_the_timeout_fires_during_an_approval(quorate_cluster, is_plain):
    asked, calls = [], []
    tool = Tool(lambda: calls.append(1), name="work", requires_approval=True)
    agent = Script(WORK, results).agent(tool, on_approval=asked.append)
    chat = Chat(quorate_cluster, agent, is_plain=is_plain, timeout=3_600)

    quorate_cluster.advance(3_700)
    chat.handle.signal(asked[0].signal, True)

    assert chat.problems() == []
    assert (chat.end(), calls) == (["RunTimedOut"], [])
    assert not chat.handle.task()["warnings"]


@task("work")
async def work(context: Context) -> str:
    await context.sleep("long", 5_000)
    return "done"


@pytest.mark.parametrize("is_plain", [False, True])
def test_the_timeout_of_a_task_as_a_tool_lasts_across_replays(quorate_cluster, is_plain):
    agent = Script(WORK, results).agent(task_tool(work, timeout=3_600))
    chat = Chat(quorate_cluster, agent, work, is_plain=is_plain)

    for _ in range(2):
        chat.handle.wake()
        quorate_cluster.advance(2_000)

    assert chat.end() == ["Timed out after 3600 seconds. The call may still have its effect."]
    assert "may still have its effect" in str(chat.handle.task()["warnings"])
    assert [each.status for each in quorate_cluster.submitted(work)] == ["cancelled"]


def test_the_words_for_a_timeout_of_steps_stay_in_replays(quorate_cluster):
    async def work() -> None:
        await Context.current().sleep("long", 5_000)

    script = Script(WORK, results, results)
    chat = Chat(quorate_cluster, script.agent(Tool(work, durable=False, timeout=60)))
    quorate_cluster.advance(100)
    chat.agent = script.agent(Tool(work, durable=False, timeout=90))

    told = "Timed out after 60 seconds. The call may still have its effect."
    assert (chat.end("again"), len(chat.handle.task()["warnings"])) == ([told] * 2, 1)


def test_a_timeout_cancels_all_children_and_a_resume_gives_new_time(quorate_cluster):
    agent, seconds = Script(WORK * 2, results).agent(task_tool(work)), [3_600]

    @task("hasty")
    async def hasty() -> str:
        return (await agent.run("go", timeout=seconds[0])).output

    quorate_cluster.serve(hasty, work)
    handle = hasty.submit()
    quorate_cluster.advance(4_000)

    assert [each.status for each in quorate_cluster.submitted(work)] == ["cancelled"] * 2
    assert handle.task()["error"].startswith("RunTimedOut")
    assert "may still have its effect" in str(handle.task()["warnings"])
    seconds[0] = 9_000
    handle.resume()
    quorate_cluster.advance(6_000)
    assert handle.result(timeout=30) == "done, done"


def test_a_tool_with_steps_has_its_time_again_after_its_approval(quorate_cluster):
    async def work(ctx: RunContext) -> str:
        await Context.current().sleep(f"approved {ctx.tool_call_approved}", 2_000)
        if not ctx.tool_call_approved:
            raise ApprovalRequired
        return "done"

    asked, tool = [], Tool(work, durable=False, timeout=3_600)
    chat = Chat(quorate_cluster, Script(WORK, results).agent(tool, on_approval=asked.append))
    quorate_cluster.advance(2_100)
    chat.handle.signal(asked[0].signal, True)
    quorate_cluster.run_until_idle()
    chat.handle.wake()
    quorate_cluster.advance(2_100)

    assert chat.end() == ["done"]


def test_a_tool_learns_how_much_time_is_left(quorate_cluster):
    async def work(ctx: RunContext) -> bool:
        return 3_000 < ctx.remaining_time() < 3_600

    assert Chat(quorate_cluster, Script(WORK, results).agent(work), timeout=3_600).end() == ["True"]


def test_a_request_that_has_timed_out_is_not_made_in_a_replay(quorate_cluster):
    requests = []

    async def answer(_messages, _info):
        requests.append(1)
        if len(requests) == 1:
            await asyncio.Event().wait()
        return ModelResponse([TextPart("late")])

    durability = QuorateDurability(stream=False, model_options={"max_attempts": 1})
    agent = Agent(FunctionModel(answer), name="bot", capabilities=[durability])
    chat = Chat(quorate_cluster, agent, model_settings={"request_timeout": 0.2})

    assert chat.end() == ["ModelRequestTimeout"]
