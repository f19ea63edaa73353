"""A tool pays what was approved, once, and not after its run has ended."""

import asyncio
import threading
from decimal import Decimal

import pytest
from pydantic import create_model
from pydantic_ai import Agent, FunctionToolset, PromptedOutput, RunContext, Tool, UsageLimits

from quorate import Context, GiveUp, task
from quorate.pydantic_ai import QuorateDurability, task_tool
from quorate.worker.runs import hung_runs
from tests.pydantic_ai.chats import Chat, findings_of, problems_of, results
from tests.pydantic_ai.deployments.programs import OwnToolset
from tests.pydantic_ai.scripted import Script
from tests.waiting import wait_until

pytestmark = pytest.mark.long

CALL = [("refund", {"order": 7})]
keys = []


@pytest.fixture(autouse=True)
def nothing_paid():
    keys.clear()


def refund(order: int) -> str:
    keys.append(Context.current().step_key)
    return f"paid {order}"


def agent_with(script, **options):
    return Agent(script.model, name="bot", capabilities=[QuorateDurability()], **options)


def asking(agent):
    @task("ask", max_attempts=2)
    async def ask(_context: Context) -> str:
        return (await agent().run("hello")).output

    return ask


def error_of(handle):
    return next(
        e["error"] or "" for e in handle.watch() if e["error"] or e["status"] == "completed"
    )


@pytest.mark.parametrize("stream", [False, True])
def test_a_running_tool_cannot_be_renamed_and_a_cancel_stops_it(start, stream):
    began, stopped = threading.Event(), threading.Event()

    async def work() -> None:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            stopped.set()

    script = Script([("work", {})], results)
    handle = start(script.agent(work, stream=stream), replay=False)
    assert began.wait(30)
    renamed = script.agent(Tool(work, name="other"), stream=stream)

    assert [each.kind for each in problems_of(asking(lambda: renamed), handle)] == ["stops"]
    handle.cancel()
    assert stopped.wait(30)


def line(**defaults):
    return create_model("Line", **{name: (int, each) for name, each in defaults.items()})


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ({"cents": 0, "fee": 1}, "lines.amount"),
        ({"amount": 0, "fee": 500}, "lines.fee"),
        ({"amount": 0}, "'lines.fee', which is now dropped or renamed"),
        ({"amount": 9, "fee": 1, "added": 0}, None),
    ],
)
def test_a_call_runs_only_as_it_was_approved(quorate_cluster, fields, problem):
    def agent(kind):
        def pay(lines: list[kind] | None) -> int:
            return lines[0].amount + lines[0].fee

        return script.agent(Tool(pay, requires_approval=True), on_approval=asked.append)

    script, asked = Script([("pay", {"lines": [{"amount": 5}]})], results), []
    chat = Chat(quorate_cluster, agent(line(amount=0, fee=1)))
    chat.agent = agent(line(**fields))

    assert [problem in each.text for each in chat.problems()] == [True] * bool(problem)
    chat.handle.signal(asked[0].signal, True)
    assert problem in error_of(chat.handle) if problem else chat.end() == ["6"]


@pytest.mark.parametrize("how", ["tool", "text", "function"])
def test_a_saved_output_loses_no_field(quorate_cluster, how):
    def agent(kind):
        def settle(amount: int) -> kind:
            return kind(amount=amount)

        outputs = {"tool": kind, "text": PromptedOutput(kind), "function": settle}
        return agent_with(script, output_type=outputs[how])

    script = Script('{"amount": 5}' if how == "text" else [("final_result", {"amount": 5})])
    chat = Chat(quorate_cluster, agent(line(amount=0)))
    chat.agent = agent(line(cents=0))

    (problem,) = chat.problems()
    assert (problem.kind, "amount" in problem.text) == ("stops", True)


@pytest.mark.parametrize("options", [{}, {"match_steps": "inputs"}])
def test_a_replay_notices_that_deps_have_swapped(quorate_cluster, options):
    agent, orders = Script(CALL, results).agent(refund), [1, 2]

    @task("each", **options)
    async def each(context: Context) -> None:
        for order in orders:
            await agent.run("Refund this order", deps=order)
            await context.signal("go")

    quorate_cluster.serve(each)
    handle = each.submit()
    quorate_cluster.run_until_idle()
    orders.reverse()

    assert [found.kind for found in findings_of(each, handle)] == ["warning"]
    if not options:
        handle.signal("go")
        error = error_of(handle)
        assert ("context.patched" in error, '"inputs"' in error, len(keys)) == (True, False, 1)


@pytest.mark.parametrize("change", ["name", "task", "toolset"])
@pytest.mark.parametrize("error", [ConnectionResetError, GiveUp])
def test_a_call_with_an_unknown_outcome_gets_no_other_key(quorate_cluster, change, error):
    def lost(order: int) -> str:
        raise error(refund(order))

    script, child = Script(CALL, results), task("refund")(refund)
    agents = [script.agent(Tool(lost, name="refund"))]
    quorate_cluster.serve(handler := asking(lambda: agents[-1]), child)
    handle = handler.submit()
    quorate_cluster.run_until_idle(raise_failures=False)
    changes = {
        "name": {"tools": [Tool(refund, name="other")]},
        "task": {"tools": [task_tool(child)]},
        "toolset": {"toolsets": [OwnToolset([refund])]},
    }
    agents.append(agent_with(script, **changes[change]))

    assert any("stop" in each.text for each in findings_of(handler, handle))
    handle.retry()
    assert error_of(handle).startswith("steps_changed")
    assert len(set(keys)) == 1


def around(inner, limits=None, **options):
    async def delegate(ctx: RunContext) -> str:
        return (await inner.run("go", usage=ctx.usage, usage_limits=limits)).output

    return Script([("delegate", {})], results).agent(Tool(delegate, **options))


@pytest.mark.parametrize("capabilities", [[], [QuorateDurability()]])
def test_an_inner_agent_keeps_its_key_after_its_limit(start, quorate_cluster, capabilities):
    inner = Agent(Script(CALL, results).model, name="in", tools=[refund], capabilities=capabilities)
    handle = start(around(inner, limits := UsageLimits(request_limit=2)), replay=False)
    quorate_cluster.run_until_idle(raise_failures=False)
    limits.request_limit = 50
    handle.retry()

    assert (handle.result(timeout=30), len(set(keys))) == ("paid 7", 1)


@pytest.mark.parametrize("calls", [1, 2])
def test_calls_of_an_inner_agent_that_share_a_key_get_a_warning(start, calls):
    handle = start(around(Script(CALL * calls, results).agent(refund)), replay=False)
    handle.result(timeout=30)

    assert ("same step_key" in str(handle.task()["warnings"])) == (calls == 2)


def test_an_approval_inside_a_step_names_the_remedy(quorate_cluster):
    script, asked = Script(CALL, [("more", {"order": 8})], results), []
    more = Tool(refund, name="more", requires_approval=True)
    agents = [around(inner := script.agent(refund, more, on_approval=asked.append))]
    quorate_cluster.serve(handler := asking(lambda: agents[-1]))
    handle, step = handler.submit(), "bot 1/tool 1.1/delegate#1"
    quorate_cluster.run_until_idle(raise_failures=False)
    assert f"Then use `quorate resume ID --from STEP --new-keys` with {step!r}" in error_of(handle)
    assert "check their effects first" in error_of(handle)

    agents.append(around(inner, durable=False))
    handle.resume(from_step=step, keep_keys=False)
    quorate_cluster.run_until_idle()
    handle.signal(asked[0].signal, True)
    assert (handle.result(timeout=30), len(set(keys))) == ("paid 7, paid 8", 3)


class DeclinedError(Exception):
    def __init__(self, *, amount):
        super().__init__(f"declined {amount}")
        self.amount = amount


@pytest.mark.parametrize(("amount", "encrypt"), [(5, False), (5, True), (Decimal(5), False)])
@pytest.mark.parametrize("tool", ["final_result", "decline"])
def test_a_program_catches_its_own_exception(quorate_cluster, tool, amount, encrypt):
    def decline() -> str:
        raise DeclinedError(amount=amount)

    agent = Agent(
        Script([(tool, {})]).model,
        name="bot",
        output_type=decline,
        toolsets=[OwnToolset([decline])],
        capabilities=[QuorateDurability(encrypt=encrypt)],
    )

    @task("catching", max_attempts=2)
    async def catching(context: Context) -> str:
        try:
            return (await agent.run("go")).output
        except DeclinedError as error:
            await context.sleep("replay", 100)
            return f"{error}: {error.amount!r}"

    quorate_cluster.serve(catching)
    handle = catching.submit()
    quorate_cluster.advance(1_000)

    assert handle.result(timeout=30) == f"declined 5: {amount!r}"
    assert bool(handle.task()["warnings"]) == isinstance(amount, Decimal)


@pytest.mark.parametrize("capabilities", [[], [QuorateDurability()]])
def test_the_limit_of_an_inner_agent_says_that_a_retry_repeats_calls(start, capabilities):
    inner = Agent(Script(CALL, results).model, name="in", tools=[refund], capabilities=capabilities)
    handle = start(around(inner, UsageLimits(request_limit=2)), replay=False)

    assert error_of(handle).count("a retry repeats") == 1


SETTERS = {
    "tool": lambda work: {"tools": [Tool(work, timeout=0.2)]},
    "step": lambda work: {"tools": [Tool(work, metadata={"quorate": {"timeout": 0.2}})]},
    "agent": lambda work: {"tools": [work], "tool_timeout": 0.2},
    "toolset": lambda work: {
        "toolsets": [FunctionToolset([work], id="own", timeout=0.2).renamed({"work": "work"})]
    },
}


def await_timeout():
    """Wait for the step's timeout. With `wait`, the result would count as incomplete."""
    cancelled = Context.current().cancelled
    asyncio.run(wait_until(lambda: cancelled.reason is not None))


@pytest.mark.parametrize("setter", SETTERS)
def test_the_model_gets_the_result_of_a_plain_tool_that_outlives_its_timeout(start, setter):
    def work() -> str:
        keys.append(Context.current().step_key)
        await_timeout()
        return "paid"

    handle = start(agent_with(Script([("work", {})], results), **SETTERS[setter](work)))

    assert (handle.result(timeout=30), len(keys)) == ("paid", 1)
    assert not handle.task().get("warnings")


@pytest.mark.parametrize("setter", ["tool", "toolset"])
@pytest.mark.parametrize("end", ["stops", "raises"])
def test_a_plain_tool_that_ends_with_a_timeout_is_retried_with_its_key(
    quorate_cluster, start, setter, end
):
    def work() -> str:
        keys.append(Context.current().step_key)
        if len(keys) > 1:
            return "paid"
        if end == "raises":
            raise TimeoutError("the bank has not answered")
        Context.current().cancelled.wait(60)
        return "stopped"

    handle = start(agent_with(Script([("work", {})], results), **SETTERS[setter](work)))
    error = error_of(handle)
    quorate_cluster.advance(10)

    assert error.startswith("TimeoutError")
    assert (handle.result(timeout=30), keys) == ("paid", keys[:1] * 2)


def test_a_plain_tool_that_hangs_does_not_hold_its_task_for_ever(start, monkeypatch):
    def work() -> None:
        released.wait(60)

    monkeypatch.setattr(hung_runs, "HUNG_SECONDS", 0)
    released = threading.Event()
    handle = start(Script([("work", {})], results).agent(Tool(work, timeout=0.2)), replay=False)
    error = error_of(handle)
    released.set()

    assert "TimeoutError: the step took more than 0.2 s" in error


def test_a_plain_tool_that_is_cancelled_gets_a_warning(quorate_cluster):
    def work() -> None:
        Context.current().cancelled.wait(60)

    chat = Chat(quorate_cluster, Script([("work", {})], results).agent(work), timeout=1)
    chat.end()

    assert "cannot be stopped" in str(chat.handle.task()["warnings"])


@pytest.mark.parametrize("cause", ["timeout", "toolset", "handler"])
def test_an_error_that_each_attempt_would_repeat_fails_at_once(quorate_cluster, cause):
    tool = task("refund")(refund) if cause == "handler" else Tool(refund, requires_approval=True)
    agent, attempts = Script(CALL, results).agent(tool), set()
    options = {"timeout": {"timeout": 600}, "toolset": {"toolsets": [FunctionToolset([line])]}}

    @task("hopeless", max_attempts=2)
    async def hopeless(context: Context) -> None:
        attempts.add(context.attempt)
        await agent.run("go", **options.get(cause, {}))

    quorate_cluster.serve(hopeless)
    handle = hopeless.submit()
    quorate_cluster.advance(1_000)

    assert (handle.task()["status"], attempts) == ("failed", {1})
    assert error_of(handle).startswith("RunTimedOut" if cause == "timeout" else "UserError")
    assert "plain retry" not in error_of(handle)
