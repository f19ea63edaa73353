"""A call that needs approval waits for a signal."""

from datetime import timedelta

import pytest
from pydantic_ai import Agent, ApprovalRequired, DeferredToolRequests, RunContext, Tool
from pydantic_ai.capabilities import HandleDeferredToolCalls

from quorate import Client, Context, task
from quorate.pydantic_ai import Approval, Output, QuorateDurability
from tests.pydantic_ai.scripted import Script, echo

pytestmark = pytest.mark.long


def refund(order: int) -> str:
    return f"refunded-{order}"


REFUND = Tool(refund, requires_approval=True)
ONE, TWO = [("refund", {"order": 1})], [("refund", {"order": 1}), ("refund", {"order": 2})]


@pytest.mark.slow
def test_all_questions_are_asked_at_once_and_answered_in_any_order(start, quorate_cluster):
    asked = []
    handle = start(Script(TWO, echo).agent(REFUND, on_approval=asked.append))
    quorate_cluster.run_until_idle()
    assert handle.task()["status"] == "blocked"

    handle.signal(asked[1].signal, True)
    handle.signal(asked[0].signal, False)

    assert handle.result(timeout=30) == "The tool call was denied. refunded-2"
    assert [(each.tool, each.arguments) for each in asked] == TWO
    assert [each for each in handle.output() if isinstance(each, Approval)] == asked
    assert not handle.task()["warnings"]


@pytest.mark.slow
def test_a_tool_may_decide_that_it_needs_approval(start):
    async def approve(approval):
        await Client().signal(Context.current().task_id, approval.signal, True)

    def refund(run: RunContext, order: int) -> str:
        if order > 1 and not run.tool_call_approved:
            raise ApprovalRequired
        return f"refunded-{order}"

    handle = start(Script(TWO, echo).agent(refund, on_approval=approve))

    assert handle.result(timeout=30) == "refunded-1 refunded-2"
    assert not any(step.get("compensates") for step in handle.steps())


def test_other_data_leave_the_question_open(start, quorate_cluster):
    handle = start(Script(ONE, echo).agent(REFUND))
    signal = next(iter(handle.output())).signal

    for data in (None, "yes", 1, {"approved": True}):
        handle.signal(signal, data)
    quorate_cluster.run_until_idle()
    assert handle.task()["status"] == "blocked"
    handle.signal(signal, True)

    assert handle.result(timeout=30) == "refunded-1"


def test_an_unanswered_call_is_denied(start, quorate_cluster):
    handle = start(Script(ONE, echo).agent(REFUND, approval_timeout=timedelta(days=1)))

    quorate_cluster.advance(timedelta(hours=25))

    assert handle.result(timeout=30) == "Nobody has approved this call in time."


@pytest.mark.slow
def test_a_repeated_answer_approves_nothing_after_a_restart(quorate_cluster):
    asked = []
    agent = Script(ONE, echo).agent(REFUND, on_approval=asked.append)

    @task("looping", output=Output)
    async def looping(context: Context) -> None:
        await agent.run("hello")
        context.restart()

    quorate_cluster.serve(looping)
    handle = looping.submit()
    quorate_cluster.run_until_idle()
    handle.signal(asked[0].signal, True)
    handle.signal(asked[0].signal, True)
    quorate_cluster.run_until_idle()

    assert len(asked) == 2
    assert handle.task()["blocked_on"] == [f"signal:{asked[1].signal}#1"]


def test_the_programs_own_handler_comes_first_and_its_token_is_a_signal(start, quorate_cluster):
    tokens = {}

    def hand_on(_run, requests, token):
        tokens[token] = requests.approvals[0].tool_call_id

    agent = Script(ONE, echo).agent(REFUND, capabilities=[HandleDeferredToolCalls(hand_on)])
    handle = start(agent)
    quorate_cluster.run_until_idle()
    ((token, call_id),) = tokens.items()
    handle.signal(token, {"approvals": {call_id: True}})

    assert handle.result(timeout=30) == "refunded-1"


def test_without_approvals_the_run_ends_with_its_requests(quorate_cluster):
    agent = Agent(
        Script(ONE).model,
        name="bot",
        tools=[REFUND],
        output_type=[str, DeferredToolRequests],
        capabilities=[QuorateDurability(approvals=False)],
    )

    @task("deferring")
    async def deferring() -> int:
        return len((await agent.run("hello")).output.approvals)

    quorate_cluster.serve(deferring)

    assert deferring.submit().result(timeout=30) == 1
