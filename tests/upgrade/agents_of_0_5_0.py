"""Agents of Pydantic AI, written for 0.5.0. Each call of the model or of a tool is an effect.

Do not change their names, tools or turns: `tests/fixtures` has instances that the release began.
"""

import json

from pydantic_ai import Agent, ModelResponse, ModelRetry, Tool
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from quorate import Context, Encrypted, task
from quorate.pydantic_ai import Output, QuorateDurability, task_tool
from tests.upgrade.workflows_of_0_3_0 import cause

CALLS = (("look_up", 0), ("look_up", 7), ("weigh", 7), ("refund", 7))


async def answer(messages, _info):
    """Make the `CALLS`, and then repeat what the tools said. The prompt is the workflow's name."""
    name, *results = (e.parts[0].content for e in messages if not isinstance(e, ModelResponse))
    cause(name, "model")
    if len(results) == len(CALLS):
        yield ", ".join(results)
        return
    tool, order = CALLS[len(results)]
    yield f"{tool}. "
    yield {0: DeltaToolCall(tool, json.dumps({"name": name, "order": order}))}


def look_up(name: str, order: int) -> str:
    cause(name, "look_up")
    if order == 0:
        raise ModelRetry("no such order")
    return "a bell"


@task("weigh")
def weigh(name: Encrypted[str], order: Encrypted[int]) -> Encrypted[str]:
    cause(name, "weigh")
    return f"{order} grams"


def refund(name: str, order: int) -> str:
    cause(name, "refund")
    return f"paid {order}"


def ask(approval):
    cause(approval.arguments["name"], "ask")


def cashier(**options):
    return Agent(
        FunctionModel(stream_function=answer, model_name="script"),
        name="cashier",
        tools=[look_up, task_tool(weigh), Tool(refund, requires_approval=True)],
        capabilities=[QuorateDurability(on_approval=ask, **options)],
    )


usual, discreet = cashier(), cashier(encrypt=True, approval_timeout=86_400)


@task("agent", output=Output)
async def agent(name: str) -> str:
    return (await usual.run(name)).output


@task("plain_agent", output=Output)
def plain_agent(name: str) -> str:
    return usual.run_sync(name).output


@task("encrypted_agent", output=Output)
async def encrypted_agent(_context: Context, name: Encrypted[str]) -> Encrypted[str]:
    return (await discreet.run(name)).output


AGENTS = {"agent": agent, "plain_agent": plain_agent, "encrypted_agent": encrypted_agent}
