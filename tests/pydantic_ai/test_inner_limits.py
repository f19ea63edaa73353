"""A limit holds, or a warning names it."""

import pytest
from pydantic_ai import Tool

from quorate import BlockingClient, Context, Limit, batch_task, task
from tests.pydantic_ai.scripted import Script

pytestmark = pytest.mark.slow

RATE = {"count": 2, "seconds": 3600, "burst": 2}
LIMITED = {"limits": [Limit("budget", rate=RATE)]}
LOOK = [("look", {})]
IGNORED = "without the limit budget"


@pytest.fixture(autouse=True)
def budget(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        client.set_limit("budget", rate=RATE)


def look() -> str:
    return "seen"


@pytest.fixture
def warnings_with(start, quorate_cluster):
    def warnings_with(inner, **options):
        async def delegate() -> str:
            return (await inner.run("go")).output

        script = Script([("delegate", {})], "done")
        outer = script.agent(Tool(delegate, **options), model_options=LIMITED)
        handle = start(outer, replay=False)
        quorate_cluster.run_until_idle(timeout=100)
        return handle.task()["warnings"]

    return warnings_with


@pytest.mark.parametrize(
    ("tool", "options"),
    [
        (look, {"model_options": LIMITED}),
        (look, {"tool_options": {"limits": {"budget": 2}}}),
        (Tool(look, metadata={"quorate": {"limits": ["budget"]}}), {}),
    ],
)
def test_an_agent_inside_a_tool_names_the_limit_that_it_ignores(warnings_with, tool, options):
    (warning,) = warnings_with(Script(LOOK, LOOK, "done").agent(tool, **options))

    assert IGNORED in warning
    assert "Tool(…, durable=False)" in warning


def test_the_advice_makes_the_limit_hold(warnings_with):
    script = Script(LOOK, LOOK, "done")

    assert warnings_with(script.agent(look, model_options=LIMITED), durable=False) == []
    assert len(script.requests) == 1  # The outer agent has made the other call.


def test_a_limit_that_no_call_needs_causes_no_warning(warnings_with):
    assert warnings_with(Script("done").agent(look, tool_options=LIMITED)) == []


def test_a_tool_that_is_no_step_names_its_own_limit(warnings_with):
    (warning,) = warnings_with(Script("done").agent(), durable=False, metadata={"quorate": LIMITED})

    assert IGNORED in warning


def test_an_agent_inside_another_step_names_the_limit(quorate_cluster):
    agent = Script("done").agent(model_options=LIMITED)

    @task("ask")
    def ask(context: Context) -> str:
        return context.step("ask", lambda: agent.run_sync("go").output).result()

    quorate_cluster.serve(ask)

    assert IGNORED in str(ask.submit().ended(timeout=60)["warnings"])


def test_an_agent_in_a_batch_logs_the_limit_once(quorate_cluster, caplog):
    agent = Script("done").agent(model_options=LIMITED)

    @batch_task("ask", size=2)
    async def ask(prompts: list[str]) -> list[str]:
        return [(await agent.run(each)).output for each in prompts]

    handles = [ask.submit(each) for each in "ab"]
    quorate_cluster.serve(ask)

    assert [each.result(timeout=60) for each in handles] == ["done", "done"]
    assert caplog.text.count(IGNORED) == 1
