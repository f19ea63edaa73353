"""Agents for real workers, whose model and tool write down when they are called."""

import os
import time

from pydantic_ai import Agent, ModelResponse
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from quorate import Context, task
from quorate.pydantic_ai import QuorateDurability
from tests.worker.steps.trail import note

TOOLS, CALLS = (2, 1), 6  # The tools of each turn, and all calls of an agent.
LIMITED = {"limits": ("customer", "provider")}


def call() -> str:
    return note(os.environ["AGENTS_JOURNAL"], f"{time.monotonic()},{Context.current().tenant}")


async def model(messages, _info):
    call()
    turn = sum(isinstance(each, ModelResponse) for each in messages)
    if turn < len(TOOLS):
        yield {at: DeltaToolCall("call", "{}") for at in range(TOOLS[turn])}
    else:
        yield "done"


agent = Agent(
    FunctionModel(stream_function=model),
    name="thrifty",
    tools=[call],
    capabilities=[QuorateDurability(model_options=LIMITED, tool_options=LIMITED)],
)


@task("agent.async")
async def concurrent() -> str:
    return (await agent.run("go")).output


@task("agent.plain")
def plain() -> str:
    return agent.run_sync("go").output


@task("agent.process", process=True)
def in_process() -> str:
    return plain.function()
