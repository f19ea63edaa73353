"""Moves the timeout of a *plain* (synchronous) tool from Pydantic AI to the tool's step.

Pydantic AI would leave the thread running, and let the model call again with another `step_key`. A
step waits for its thread, takes a late result, and keeps its key in a retry.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from pydantic_ai import WrapperToolset

from quorate.pydantic_ai.steps import Saved
from quorate.worker.steps.step import StepOptions


class _OwnTimeout(Exception):
    """Carries a tool's `TimeoutError` past Pydantic AI, which would take it for its own."""


def is_plain(params: Any) -> bool:
    """Whether the *params* of a call are those of a plain tool. Dynamic toolsets do not tell."""
    return not getattr(getattr(params, "tool", None), "is_async", True)


def with_timeout(params: Any, options: StepOptions) -> StepOptions | None:
    """The options of the step, with the tool's timeout. None unless a plain tool has a timeout."""
    if not is_plain(params):
        return None
    tool, toolset = params.tool, params.tool.toolset
    while isinstance(toolset, WrapperToolset):
        toolset = toolset.wrapped
    seconds = options.get("timeout") or tool.tool_def.timeout or getattr(toolset, "timeout", None)
    return {**options, "timeout": seconds} if seconds else None


async def call_untimed(call: Callable[[Any], Awaitable[Saved]], params: Any) -> Saved:
    """Return `call(params)`, without the timeout of Pydantic AI."""
    tool = params.tool

    async def call_tool(*arguments: Any) -> Any:
        try:
            return await tool.call_func(*arguments)
        except TimeoutError as error:
            raise _OwnTimeout(error) from None

    # With None, the toolset's timeout would apply.
    untimed = replace(tool, call_func=call_tool, tool_def=replace(tool.tool_def, timeout=math.inf))
    try:
        return await call(replace(params, tool=untimed))
    except _OwnTimeout as carrier:
        (error,) = carrier.args
    raise error
