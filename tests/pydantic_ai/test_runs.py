"""An agent's calls are steps, wherever the agent is called."""

import asyncio
import os
import threading

import pytest
from pydantic_ai import (
    Agent,
    BinaryImage,
    ModelMessage,
    ModelMessagesTypeAdapter,
    ModelRetry,
    RunContext,
    Tool,
    UserError,
)

from quorate import BlockingClient, Context, Encrypted, Limit, TaskCancelled, TaskFailed, task
from quorate.pydantic_ai import Output, QuorateDurability, task_tool
from tests.pydantic_ai.scripted import Script, echo

pytestmark = pytest.mark.slow


def names(handle):
    return sorted(step["name"] for step in handle.steps() if "#" in step["name"])


def doubling(calls):
    def double(number: int) -> int:
        calls.append(number)
        return 2 * number

    return double


TWO_CALLS = [("double", {"number": 1}), ("double", {"number": 2})]


def test_replays_repeat_no_call_and_no_token(start):
    calls, script = [], Script(TWO_CALLS, echo)

    handle = start(script.agent(doubling(calls)))

    assert handle.result(timeout=30) == "2 4"
    assert (len(script.requests), sorted(calls)) == (2, [1, 2])
    assert list(handle.output()) == ["2 ", "4"]
    assert names(handle) == [
        "bot 1/model 1#1",
        "bot 1/model 2#1",
        "bot 1/tool 1.1/double#1",
        "bot 1/tool 1.2/double#1",
    ]
    assert handle.task()["deliveries"] > 3
    assert not handle.task()["warnings"]
    assert not any(step.get("compensates") for step in handle.steps())


def test_the_tools_of_one_response_run_at_the_same_time(start):
    both = threading.Barrier(2, timeout=20)

    def double(number: int) -> int:
        both.wait()
        return 2 * number

    assert start(Script(TWO_CALLS, echo).agent(double)).result(timeout=30) == "2 4"


def test_a_step_of_the_model_has_its_name_and_tokens(start):
    handle = start(Script("one two").agent(stream=False))
    handle.result(timeout=30)

    step, _end = handle.steps()

    assert step["result"]["model"] == "script"
    assert (step["result"]["input_tokens"], step["result"]["output_tokens"]) == (51, 2)
    assert list(handle.output()) == []


@pytest.mark.parametrize("encrypt", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_tool_returns_an_image_of_900_kb(start, encrypt):
    image, calls = BinaryImage(os.urandom(900_000), media_type="image/png"), []

    def photograph() -> BinaryImage:
        calls.append(1)
        return image

    script = Script([("photograph", {})], "nice")
    handle = start(script.agent(photograph, encrypt=encrypt))

    assert handle.result(timeout=60) == "nice"
    assert (calls, script.requests[1][-1].parts[0].content.data) == ([1], image.data)


@pytest.mark.long
def test_each_customer_has_a_budget_of_calls(quorate_cluster):
    budget = Limit("model", rate="12/hour", per="tenant")
    script = Script(TWO_CALLS, echo)
    agent = script.agent(doubling([]), model_options={"limits": [budget]})

    @task("thrifty")
    async def thrifty() -> str:
        return (await agent.run("hello")).output

    with BlockingClient() as client:
        client.set_limit("model", rate="12/hour", per="tenant")
    quorate_cluster.serve(thrifty, replay=True)
    handles = [thrifty.using(tenant=each).submit() for each in ("acme", "acme", "zenith")]

    calls = []
    for _ in range(4):
        quorate_cluster.run_until_idle()
        calls.append(len(script.requests))
        quorate_cluster.advance(305)

    assert calls == [2, 4, 5, 6]
    assert [each.result(timeout=30) for each in handles] == ["2 4"] * 3


def test_an_agent_is_called_twice_and_in_two_branches(quorate_cluster):
    script = Script(echo)
    agent = script.agent(stream=False)

    async def branch(name):
        first = await agent.run(name)
        return (await agent.run(first.output * 2)).output

    @task("branches")
    async def branches(_context: Context) -> list[str]:
        return await asyncio.gather(branch("a"), branch("b"))

    quorate_cluster.serve(branches, replay=True)
    handle = branches.submit()

    assert handle.result(timeout=30) == ["aa", "bb"]
    assert len(script.requests) == 4
    assert not handle.task()["warnings"]


def test_a_replay_stops_if_two_runs_of_an_agent_have_swapped(quorate_cluster):
    agent, prompts = Script(echo).agent(), ["a", "b"]

    @task("swapping")
    async def swapping(context: Context) -> None:
        await asyncio.gather(*map(agent.run, prompts))
        await context.signal("go")

    quorate_cluster.serve(swapping)
    handle = swapping.submit()
    quorate_cluster.run_until_idle()
    prompts.reverse()
    handle.signal("go")
    quorate_cluster.run_until_idle(raise_failures=False)

    assert "steps_changed" in handle.task()["error"]


def test_a_run_has_its_own_id_which_a_replay_keeps(quorate_cluster):
    agent, seen = Script(echo).agent(), []

    @task("ids")
    async def ids(context: Context) -> None:
        seen.extend([(await agent.run("a")).run_id, (await agent.run("a")).run_id])
        await context.step("end", int)
        if not context.last_checkpoint:
            context.restart(True)

    quorate_cluster.serve(ids, replay=True)
    ids.submit().result(timeout=30)

    assert len(set(seen)) == 4 < len(seen)


@pytest.mark.parametrize("hint", [list[ModelMessage], Encrypted[list[ModelMessage]]])
def test_a_checkpoint_keeps_the_history_through_a_restart(quorate_cluster, hint):
    histories, picture = [], BinaryImage(b"\xff\0", media_type="image/png")
    agent = Script(TWO_CALLS, echo).agent(doubling([]))

    @task("restarting", checkpoint=hint)
    async def restarting(context: Context) -> None:
        histories.append(context.last_checkpoint)
        if context.last_checkpoint is None:
            histories.append((await agent.run(["hello", picture])).all_messages())
            context.restart(histories[-1])

    quorate_cluster.serve(restarting)
    restarting.submit().result(timeout=30)

    written, read = map(ModelMessagesTypeAdapter.dump_json, histories[-2:])
    assert (len(histories[-1]), read) == (4, written)


@pytest.mark.parametrize("replay", [False, True])
def test_a_plain_workflow_uses_run_sync(quorate_cluster, replay):
    calls, script = [], Script(TWO_CALLS, echo)
    agent = script.agent(Tool(doubling(calls), requires_approval=True))

    @task("plain", output=Output)
    def plain(context: Context) -> str:
        answer = agent.run_sync("hello").output
        return context.step("shout", str.upper, answer).result()

    quorate_cluster.serve(plain, replay=replay)
    handle = plain.submit()
    for value in handle.output():
        if not isinstance(value, str):
            handle.signal(value.signal, True)

    assert handle.result(timeout=30) == "2 4"
    assert (len(script.requests), calls) == (2, [1, 2])
    assert "shout#1" in names(handle)
    assert not handle.task()["warnings"]


def test_a_handler_needs_no_context(quorate_cluster):
    calls, script = [], Script(TWO_CALLS, echo)
    agent = script.agent(doubling(calls))

    @task("bare")
    async def bare(prompt: str) -> str:
        return (await agent.run(prompt)).output

    quorate_cluster.serve(bare)
    handles = [bare.submit("hello") for _ in range(2)]

    assert [each.result(timeout=30) for each in handles] == ["2 4"] * 2
    assert (len(script.requests), len(names(handles[1]))) == (4, 4)


def test_run_stream_yields_the_saved_text(quorate_cluster):
    script = Script("one two")
    agent = script.agent()

    @task("streaming")
    async def streaming(context: Context) -> str:
        async with agent.run_stream("hello") as run:
            text = await run.get_output()
        return await context.step("after", str, text)

    quorate_cluster.serve(streaming, replay=True)
    handle = streaming.submit()

    assert handle.result(timeout=30) == "one two"
    assert (len(script.requests), names(handle)) == (1, ["after#1", "bot 1/model 1#1"])


async def test_outside_a_task_it_is_an_ordinary_agent():
    script = Script(TWO_CALLS, echo)
    script.model.stream_function = None

    assert (await script.agent(doubling([])).run("hello")).output == "2 4"


async def test_a_test_calls_the_handler_with_its_own_context():
    words, calls = [], [("count_words", {"page": "a b"}), *TWO_CALLS]
    agent = Script(calls, echo).agent(doubling([]), task_tool(count_words))

    @task("tested", output=Output)
    async def tested(_context: Context) -> str:
        return (await agent.run("hello")).output

    assert await tested(Context(on_emit=words.append)) == "".join(words) == "2 on default 2 4"


def test_an_agent_inside_a_tool_is_a_part_of_that_step(start):
    inner = Script("from inside").agent()

    async def delegate() -> str:
        return (await inner.run("hello")).output

    handle = start(Script([("delegate", {})], echo).agent(delegate))

    assert handle.result(timeout=30) == "".join(handle.output()) == "from inside"
    assert len(names(handle)) == 3


def test_an_agent_inside_a_tool_that_is_not_durable_has_its_own_steps(start):
    inner = Script(echo).agent(stream=False)

    async def delegate(topic: str) -> str:
        return (await inner.run(topic)).output

    calls = [("delegate", {"topic": each}) for each in "ab"]
    handle = start(Script(calls, echo).agent(Tool(delegate, durable=False)))

    assert handle.result(timeout=30) == "a b"
    assert "bot 1/tool 1.2/bot 1/model 1#1" in names(handle)


def test_the_programs_own_handler_gets_each_event_once(start):
    kinds = []

    async def note(_run: RunContext, events):
        kinds.extend([each.event_kind async for each in events])

    script = Script(TWO_CALLS, echo)
    handle = start(script.agent(doubling([]), event_stream_handler=note))

    assert handle.result(timeout=30) == "".join(handle.output()) == "2 4"
    assert kinds.count("function_tool_result") == 2
    assert kinds.count("final_result") == 1


def test_a_cancelled_agent_lets_its_workflow_compensate(quorate_cluster):
    running = threading.Semaphore(0)

    async def double(number: int) -> int:
        running.release()
        await asyncio.Event().wait()
        return number

    agent = Script(TWO_CALLS).agent(double)

    @task("undoing")
    async def undoing(context: Context) -> None:
        try:
            await agent.run("hello")
        except asyncio.CancelledError:
            await context.step("undo", int)
            raise

    quorate_cluster.serve(undoing)
    handle = undoing.submit()
    assert running.acquire(timeout=20)
    assert running.acquire(timeout=20)
    handle.cancel()

    with pytest.raises(TaskCancelled):
        handle.result(timeout=30)
    assert "undo#1" in names(handle)
    assert not handle.task()["warnings"]


@task("pages.count", queue="heavy")
def count_words(context: Context, page: str, least: int = 1) -> str:
    """Count the words of a page."""
    if not page:
        raise ModelRetry("the page is empty")
    return f"{sum(len(each) >= least for each in page.split())} on {context.queue}"


def test_a_task_as_a_tool_is_a_child_on_its_queue(start, quorate_cluster):
    calls = [("count_words", {"page": "a bb"}), ("count_words", {"page": "a bb", "least": 2})]

    handle = start(Script(calls, echo).agent(task_tool(count_words)), "hello", count_words)

    assert handle.result(timeout=30) == "2 on heavy 1 on heavy"
    assert [each["parent"] for each in quorate_cluster.submitted(count_words)] == [handle.id] * 2
    assert not handle.task()["warnings"]


@task("numbers.total")
def total(first: int, /, *others: int, **named: int) -> str:
    return str(first + sum(others) + sum(named.values()))


def test_the_model_names_parameters_of_all_kinds(start):
    calls = [("total", {"first": 1}), ("total", {"first": 1, "others": [2], "named": {"a": 4}})]

    handle = start(Script(calls, echo).agent(task_tool(total)), "hello", total)

    assert handle.result(timeout=30) == "1 7"


def test_the_model_sees_a_first_parameter_without_a_type():
    seen = task_tool(task("add")(lambda x, y: x + y)).tool_def

    assert list(seen.parameters_json_schema["properties"]) == ["x", "y"]


def test_the_model_sees_a_task_without_its_context():
    seen = task_tool(count_words).tool_def

    assert (seen.name, seen.description) == ("count_words", "Count the words of a page.")
    assert seen.parameters_json_schema["properties"] == {
        "page": {"type": "string"},
        "least": {"type": "integer", "default": 1},
    }


def test_a_task_can_ask_the_model_to_try_again(start):
    tool = task_tool(count_words.using(max_attempts=1))

    handle = start(Script([("count_words", {"page": ""})], echo).agent(tool), "hi", count_words)

    assert "the page is empty" in handle.result(timeout=30)


async def test_outside_a_workflow_a_task_as_a_tool_is_submitted(quorate_cluster):
    quorate_cluster.serve(count_words)
    agent = Script([("count_words", {"page": "a"})], echo).agent(task_tool(count_words))

    assert (await agent.run("hello")).output == "1 on heavy"


def test_a_handler_without_task_tool_is_refused(start, quorate_cluster):
    @task("shout")
    def shout(text: str) -> str:
        return text.upper()

    handle = start(Script([("shout", {"text": "a"})]).agent(shout))
    quorate_cluster.run_until_idle(raise_failures=False)

    with pytest.raises(TaskFailed, match=r"pass task_tool\(shout\)"):
        handle.result()


def test_an_agent_needs_a_name():
    with pytest.raises(UserError, match="name"):
        Agent(Script().model, capabilities=[QuorateDurability()])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"model_options": {"limit": ["a"]}}, "model_options has the unknown option 'limit'"),
        ({"tool_options": {"max_attempts": 0}}, "tool_options, option max_attempts: .* not 0"),
        ({"approval_timeout": "2 days"}, "approval_timeout needs seconds, .* not .*2 days"),
        ({"on_approval": "mail"}, "on_approval must be a function, not 'mail'"),
    ],
)
def test_a_bad_option_fails_before_any_call(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        QuorateDurability(**options)
