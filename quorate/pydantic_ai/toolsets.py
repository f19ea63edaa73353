"""Wraps an agent's toolsets, for what Pydantic AI leaves outside its durable operations.

These are the calls of a user-defined toolset, the saved calls of a tool that has changed, and the
timeout of a tool that is not a step.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NoReturn

from pydantic_ai import (
    AbstractToolset,
    ExternalToolset,
    FunctionToolset,
    ModelRetry,
    RunContext,
    ToolCallPart,
    ToolDefinition,
    ToolsetTool,
    WrapperToolset,
)
from pydantic_ai.exceptions import RunTimedOut
from pydantic_core import SchemaValidator, core_schema

from quorate.pydantic_ai import tools
from quorate.pydantic_ai.backend import RELAY_ID
from quorate.pydantic_ai.calls import Call, executing
from quorate.pydantic_ai.clocks import SPARE_SECONDS
from quorate.pydantic_ai.runs import DurableAgentRun, run_of
from quorate.pydantic_ai.steps import HasOwnError, HasOwnSteps

Arguments = dict[str, Any]

_ANYTHING = SchemaValidator(core_schema.any_schema())
_MAY_HAVE_EFFECT = " The call may still have its effect."  # For the model, after a timeout.
_RETRIES_MAX = 1_000_000  # A stand-in must allow all retries that the removed tool has had.


class Relay(FunctionToolset[Any]):
    """Calls any function. Pydantic AI makes that a step, and saves its outcome as a tool's."""

    def __init__(self) -> None:
        super().__init__(id=RELAY_ID)

    async def call_tool(self, name: str, tool_args: Arguments, *_others: Any, **_named: Any) -> Any:
        del name
        return await tool_args["function"]()


def wrapped(
    toolset: AbstractToolset[Any], relay: Callable[[], AbstractToolset[Any]]
) -> AbstractToolset[Any]:
    """Wrap *toolset* and its user-defined leaves. *relay* returns a durable `Relay`.

    The visitor does not see the leaves of toolsets that are durable already.
    """

    def visit(leaf: AbstractToolset[Any]) -> AbstractToolset[Any]:
        return leaf if isinstance(leaf, FunctionToolset | ExternalToolset) else _Own(leaf, relay)

    return _Whole(toolset.visit_and_replace(visit), relay)


@dataclass
class _Relaying(WrapperToolset[Any]):
    relay: Callable[[], AbstractToolset[Any]]

    async def _step(
        self,
        name: str,
        function: Callable[[], Awaitable[Any]] | None,
        ctx: RunContext[Any],
        tool: ToolsetTool[Any],
    ) -> Any:
        """Run *function* as the step *name*. A step that has ended needs no *function*."""
        durable = replace(tool, tool_def=replace(tool.tool_def, durable=True))
        return await self.relay().call_tool(name, {"function": function}, ctx, durable)


class _Own(_Relaying):
    """Makes steps of the calls of a user-defined toolset, which Pydantic AI does not know."""

    async def call_tool(
        self, name: str, tool_args: Arguments, ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        direct = partial(self.wrapped.call_tool, name, tool_args, ctx, tool)
        run = run_of(ctx)
        call = executing.get()
        step = f"{name} call"
        if run is None or tool.tool_def.durable is False or _was_direct(run, call, step):
            return await direct()
        if call is not None and call.next_kind == "result":  # The saved step's name may differ.
            step = call.local_name(call.unreached[0])
        try:
            with suppress(HasOwnError):
                return await self._step(step, direct, ctx, tool)
        except HasOwnSteps:
            run.steps.warn(
                f"the tool {name!r} makes steps, so its other code runs again in each replay. If"
                " that code has no effect, give its ToolDefinition durable=False"
            )
        return await direct()


def _was_direct(run: DurableAgentRun, call: Call | None, step: str) -> bool:
    """Whether Quorate 0.5.0 has made this call, which was no step then."""
    if not run.is_legacy(run.turn) or run.steps.in_scope(run.steps.scoped(step)):
        return False
    return run.is_past(run.turn) or call is None or bool(call.unreached)


class _TimedOut(Exception):
    """Pydantic AI would take a `TimeoutError` for that of its own clock."""


class _Whole(_Relaying):
    """Wraps all tools of the agent: applies timeouts, and replays the calls of changed tools."""

    async def get_tools(self, ctx: RunContext[Any]) -> dict[str, ToolsetTool[Any]]:
        by_name = await self.wrapped.get_tools(ctx)
        if (run := run_of(ctx)) is None:
            return by_name
        run.tool_names = set(by_name)
        run.task_tool_names = {
            name for name, tool in by_name.items() if tools.is_task(tool.tool_def)
        }
        # The response to this request is saved, so the model is not offered the stand-ins.
        return by_name | {name: self._stand_in(name) for name in _removed_tools(run, ctx.run_step)}

    def _stand_in(self, name: str) -> ToolsetTool[Any]:
        def refuse(_ctx: RunContext[Any], /, **_arguments: Any) -> NoReturn:
            raise ModelRetry(f"The tool {name!r} no longer exists, so it was not called.")

        return ToolsetTool(
            toolset=self,
            tool_def=ToolDefinition(name=name),
            max_retries=_RETRIES_MAX,
            args_validator=_ANYTHING,
            args_validator_func=refuse,
        )

    async def call_tool(
        self, name: str, tool_args: Arguments, ctx: RunContext[Any], tool: ToolsetTool[Any]
    ) -> Any:
        if (run := run_of(ctx)) is None or not run.steps.is_durable:
            return await self.wrapped.call_tool(name, tool_args, ctx, tool)
        if (seconds := _timeout_outside_steps(tool)) is not None:
            tool = replace(tool, tool_def=replace(tool.tool_def, timeout=seconds + SPARE_SECONDS))
        # A call that runs again, as after its approval, has its whole time again.
        call = executing.get()
        step_count = run.count_steps_in(call.scope) if call else 0
        # Only a timeout leaves this block without a return or an exception.
        with suppress(_TimedOut), run.steps.deadline(seconds, _TimedOut, retries=step_count):
            if call is None:
                return await self.wrapped.call_tool(name, tool_args, ctx, tool)
            is_task = tools.is_task(tool.tool_def)
            if call.next_kind == "failure" and (call.is_outdated or is_task):
                call.warn_of_retry()
            if _needs_stand_in(call, tool):
                return await self._saved_outcome(call, ctx, tool)
            if is_task:
                call.note_task()
            try:
                with run.steps.guard(partial(call.objection, is_task=is_task)):
                    return await self.wrapped.call_tool(name, tool_args, ctx, tool)
            except (RunTimedOut, asyncio.CancelledError):  # Another call may see the timeout first.
                if tool.tool_def.durable is False:
                    run.interrupted_tools.add(name)
                raise
        run.warn_of_timeout(name)
        # If the model has got a message for this already, `conclude_turn` puts that one back.
        message = f"Timed out after {seconds} seconds." if seconds else "Timed out."
        raise ModelRetry(message if run.is_legacy(run.turn + 1) else message + _MAY_HAVE_EFFECT)

    async def _saved_outcome(self, call: Call, ctx: RunContext[Any], tool: ToolsetTool[Any]) -> Any:
        step = call.unreached[0]
        if call.kind_of(step) == "child":
            await tools.outcome_of(call.run.steps.replay_saved(step))
            return call.run.steps.read(step)
        return await self._step(call.local_name(step), None, ctx, tool)


def _removed_tools(run: DurableAgentRun, turn: int) -> list[str]:
    """The tools that the saved response of *turn* calls, and that the agent no longer has."""
    saved = run.saved_turn(turn)
    if "facts" in saved or not saved:
        called = saved.get("facts", {}).get("tools", ())
        return [name for name in called if name not in run.tool_names]
    # A legacy turn has no list of tools. A tool has existed if its call has a saved step.
    parts = saved["value"].get("response", saved["value"])["parts"]
    names = [part["tool_name"] for part in parts if part["part_kind"] == "tool-call"]
    calls = (Call(run, turn, place, ToolCallPart(name)) for place, name in enumerate(names, 1))
    made = (call for call in calls if call.part.tool_name in map(call.local_name, call.unreached))
    return [call.part.tool_name for call in made if call.part.tool_name not in run.tool_names]


def _needs_stand_in(call: Call, tool: ToolsetTool[Any]) -> bool:
    """Whether the current *tool* would not reach the saved step of *call*."""
    is_step = tool.tool_def.durable is not False and not isinstance(tool.toolset, _Whole)
    kind = call.next_kind
    if kind == "child":
        return call.is_outdated or (is_step and isinstance(tool.toolset, FunctionToolset))
    if kind == "failure":
        return not is_step and (call.is_outdated or tools.is_task(tool.tool_def))
    return kind == "result" and not is_step


def _timeout_outside_steps(tool: ToolsetTool[Any]) -> float | None:
    if tool.tool_def.durable is not False or not isinstance(tool.toolset, FunctionToolset):
        return None
    return tool.toolset.timeout if tool.tool_def.timeout is None else tool.tool_def.timeout
