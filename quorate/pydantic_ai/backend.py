"""Turns each operation that Pydantic AI wants to be durable into a step, and names it.

A step's name includes the number of the agent's turn, so it does not depend on timing.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from pydantic_ai import ModelResponse, ToolsetTool
from pydantic_ai import durable_exec as durable
from pydantic_ai.exceptions import ModelRequestTimeout

from quorate.pydantic_ai import plain_tools, text
from quorate.pydantic_ai.readings import readings_of
from quorate.pydantic_ai.runs import DurableAgentRun, run_of
from quorate.pydantic_ai.steps import Saved, run_step, running_context, valid_step_name
from quorate.pydantic_ai.tools import refuse_bare_handler
from quorate.worker.steps.adapters import steps_of
from quorate.worker.steps.step import StepOptions

METADATA_KEY = "quorate"  # In a tool's metadata, for the options of its steps.
RELAY_ID = "quorate relay"  # See `toolsets.Relay`.

Operation = durable.DurableOperation[Any, Any, Any]

_GENERATING = (durable.ModelRequestId, durable.ModelCompactMessagesId)
_NAMES = {
    durable.ModelRequestId: "model",
    durable.ModelCompactMessagesId: "compact",
    durable.ModelCountTokensId: "count tokens",
    durable.ModelCancelSuspendedResponseId: "cancel request",
    durable.EventStreamHandlerId: "event",
    durable.ToolsetGetToolsId: "list {toolset_id}",
    durable.ToolsetGetInstructionsId: "instructions {toolset_id}",
    durable.ToolsetValidateToolArgumentsId: "validate {toolset_id}",
    durable.CapabilityOperationId: "{capability_id}.{operation}",
}


@dataclass(frozen=True)
class Backend(durable.DurableOperationBackend[StepOptions]):
    """The steps of one agent."""

    stream: bool
    encrypt: bool
    model_options: StepOptions
    tool_options: StepOptions

    def bind(self, operation: Operation) -> _BoundOperation:
        return _BoundOperation(operation, self)

    def options_of(self, operation: Operation) -> StepOptions:
        """The options of a step that calls no tool. Limits apply only if it generates tokens."""
        options = self.model_options.copy() if operation.config_role == "model" else StepOptions()
        if not isinstance(operation.operation_id, _GENERATING):
            options.pop("limits", None)
        return options

    def config_for_tool(
        self, operation: Operation, *, tool: object | None, tool_name: str
    ) -> StepOptions:
        del operation
        if not isinstance(tool, ToolsetTool):
            return self.tool_options
        refuse_bare_handler(tool.toolset, tool_name)
        overrides: StepOptions = (tool.tool_def.metadata or {}).get(METADATA_KEY, {})
        return {**self.tool_options, **overrides}

    def registrations(self) -> tuple[()]:
        return ()

    def execution_attempt(self) -> int:
        return running_context().attempt


@dataclass(frozen=True)
class _BoundOperation:
    """An operation that runs as a step when it is called."""

    operation: Operation
    backend: Backend

    async def __call__(self, params: Any, *, config: object | None = None) -> Any:
        operation, kind = self.operation, self.operation.operation_id
        is_tool = isinstance(kind, durable.ToolsetCallToolId)
        # Only a request to the model has a `run` here: it begins a turn, and saves its `Facts`.
        run = run_of(params.run_context) if isinstance(kind, durable.ModelRequestId) else None
        if run is not None:
            run.begin_turn(params.run_context.run_step)
        if config is None:
            config = self.backend.options_of(operation)
        options = cast("StepOptions", config)
        function = (
            partial(self._call, params) if run is None else partial(self._request, params, run)
        )
        if (timed := plain_tools.with_timeout(params, options) if is_tool else None) is not None:
            options, function = timed, partial(plain_tools.call_untimed, self._call, params)
        saved = await run_step(
            _name_of(kind, params),
            function,
            encrypt=self.backend.encrypt,
            options=options,
            inputs=(None,) if run is None else _inputs_of(params, run),
            usage=params.ctx.usage if is_tool else None,
            is_required=run is not None,
            may_have_steps=getattr(kind, "toolset_id", None) == RELAY_ID,
            awaits_thread=timed is not None,
        )
        result = operation.result_codec.load(saved["value"])
        if run is not None:
            run.readings = readings_of(_response_in(result), params.model_request_parameters)
            is_held = "held" in saved.get("facts", ())
            run.held_text = text.text_of(_response_in(result)) if is_held else ""
        return result

    async def _call(self, params: Any) -> Saved:
        """The step of any other operation than a turn's request."""
        try:
            return self._saved_form(await self.operation.handler(params))
        except asyncio.CancelledError:
            is_tool = isinstance(self.operation.operation_id, durable.ToolsetCallToolId)
            if is_tool and plain_tools.is_plain(params):
                _warn_of_thread(params.name)
            raise

    async def _request(self, params: durable.ModelRequestParams, run: DurableAgentRun) -> Saved:
        """The step of a turn's request. It saves the response together with its `Facts`."""
        text.is_held.set(self.backend.stream and text.may_be_rejected(params))
        try:
            async with asyncio.timeout(run.request_seconds) as limit:
                result = await self.operation.handler(params)
        except TimeoutError:
            if not limit.expired():
                raise
            model = cast("durable.ModelRequestId", self.operation.operation_id).model_name
            raise ModelRequestTimeout(model, run.request_seconds or 0) from None
        facts = run.next_facts.copy()
        response = _response_in(result)
        if called := run.tool_names.intersection(call.tool_name for call in response.tool_calls):
            facts["tools"] = sorted(called)
        if tasks := called & run.task_tool_names:
            facts["tasks"] = sorted(tasks)
        if readings := readings_of(response, params.model_request_parameters):
            facts["readings"] = readings
        if text.is_held.get() and (content := text.text_of(response)):
            if called:  # A text beside tool calls is not the output, so nothing rejects it.
                running_context().emit(content)
            else:
                facts["held"] = True
        return {**self._saved_form(result), "facts": facts}

    def _saved_form(self, result: Any) -> Saved:
        saved: Saved = {"value": self.operation.result_codec.dump(result)}
        if isinstance(response := _response_in(result), ModelResponse):
            saved["model"] = response.model_name or ""
            saved["input_tokens"] = response.usage.input_tokens
            saved["output_tokens"] = response.usage.output_tokens
        return saved


def _warn_of_thread(tool: str) -> None:
    steps_of(running_context()).warn(
        f"a call of the tool {tool!r} has timed out or was cancelled, but a plain function cannot"
        " be stopped, so it may still have its effect. Make the tool async, or give the timeout"
        " to the client that it uses"
    )


def _response_in(result: Any) -> Any:
    """A streamed result may wrap its response."""
    return getattr(result, "response", result)


def _name_of(operation: durable.DurableOperationId, params: Any) -> str:
    if isinstance(operation, durable.ToolsetCallToolId):
        return valid_step_name(params.name)  # Its scope has the number.
    name = _NAMES.get(type(operation), type(operation).__name__).format_map(vars(operation))
    run = getattr(params, "run_context", None) or getattr(params, "ctx", None)
    return valid_step_name(name if run is None else f"{name} {run.run_step}")


def _inputs_of(params: durable.ModelRequestParams, run: DurableAgentRun) -> tuple[object, ...]:
    """A request's step inputs. Those of the first let a replay notice swapped agent runs."""
    ctx, steps = params.run_context, run.steps
    if ctx.run_step != 1:
        return (None,)
    if ctx.deps is None or run.is_legacy(1):
        return (ctx.prompt,)
    if not steps.is_named_by_inputs(f"{run.scope}/model 1"):
        return ctx.prompt, ctx.deps
    # A fresh id in `deps` would give the step another name in each replay.
    digest = run.next_facts["deps"] = steps.digest(ctx.deps)
    if run.saved_turn(1).get("facts", {}).get("deps", digest) != digest:
        steps.warn(
            f"a replay gave the agent's run {run.scope!r} other deps than it was saved with. Runs"
            " are matched by number: in a loop, make sure that the order is the same each time"
        )
    return (ctx.prompt,)
