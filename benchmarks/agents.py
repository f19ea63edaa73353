"""Measure what a long agent with a `task_tool` costs its worker, beside the agent without Quorate.

    python benchmarks/agents.py --json

README.md in this directory explains each key of the output. The program prints JSON to stdout. Its
exit status is 0 if all measured targets are met, otherwise 1.
"""

from __future__ import annotations

import asyncio
import contextvars
import sys
import time
from dataclasses import dataclass
from statistics import median

from pydantic_ai import (
    Agent,
    ModelMessage,
    ModelResponse,
    RequestUsage,
    TextPart,
    ToolCallPart,
    UsageLimits,
)
from pydantic_ai.models.function import AgentInfo, FunctionModel

from benchmarks import program
from benchmarks.results import Result, Results, rounded, say
from benchmarks.workflow_systems.on_quorate import running
from quorate import task
from quorate.pydantic_ai import QuorateDurability, task_tool

UNLIMITED = UsageLimits(request_limit=None)


@dataclass(frozen=True)
class Effort:
    calls: int = 200
    pairs: int = 10
    repeats: int = 1


@task("benchmark.double")
async def double(number: int) -> int:
    return 2 * number


def _model(calls: int) -> FunctionModel:
    async def answer(messages: list[ModelMessage], _info: AgentInfo) -> ModelResponse:
        made = len(messages) // 2
        part = TextPart("done") if made == calls else ToolCallPart("double", {"number": made})
        # Without this, `FunctionModel` would count the words of the whole conversation.
        return ModelResponse([part], usage=RequestUsage(input_tokens=1, output_tokens=1))

    return FunctionModel(answer)


@task("benchmark.durable")
async def durable(calls: int) -> int:
    capabilities = [QuorateDurability[object](stream=False)]
    agent = Agent(_model(calls), name="agent", tools=[task_tool(double)], capabilities=capabilities)
    return (await agent.run("go", usage_limits=UNLIMITED)).usage.tool_calls


@task("benchmark.plain")
async def plain(calls: int) -> int:
    run = Agent(_model(calls), tools=[double.function]).run("go", usage_limits=UNLIMITED)
    return (await asyncio.create_task(run, context=contextvars.Context())).usage.tool_calls


@task("benchmark.clock")
async def clock() -> float:
    return time.process_time()


async def measure(effort: Effort) -> Results:
    seconds: dict[str, list[float]] = {plain.name: [], durable.name: []}
    async with running("benchmarks.agents") as (_, client):
        for calls in (2, *[effort.calls] * effort.pairs):  # The first pair warms the worker up.
            for handler in (plain, durable):
                before = await (await client.submit(clock)).result()
                handle = await client.submit(handler, calls)
                assert await handle.result() == calls
                used = await (await client.submit(clock)).result() - before
                seconds[handler.name].append(used)
                runs = (await handle.task())["deliveries"]
                say(f"  {handler.name}: {used:.2f} s of CPU in {runs} runs")
    without, within = seconds[plain.name][1:], seconds[durable.name][1:]
    ratios = [a / b for a, b in zip(within, without, strict=True)]
    details = {"plain_s": rounded(without), "durable_s": rounded(within)}
    return {"agent_cpu_ratio": Result(value=median(ratios), bar=2, details=details)}


MEASUREMENTS = (program.Measurement(("agent_cpu_ratio",), measure),)

if __name__ == "__main__":
    sys.exit(program.main(__doc__, MEASUREMENTS, full=Effort(), quick=Effort(10, 1)))
