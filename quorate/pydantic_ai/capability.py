"""`QuorateDurability`: the capability that runs an agent as the steps of the current workflow.

Outside a task, and inside the function of a step, it changes nothing.
"""

from __future__ import annotations

import asyncio
import math
import uuid
from collections.abc import AsyncGenerator, AsyncIterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from datetime import datetime
from typing import Any, TypeVar

from pydantic_ai import (
    AbstractToolset,
    Agent,
    AgentRunResult,
    AgentStreamEvent,
    ApprovalRequired,
    DeferredToolRequests,
    DeferredToolResults,
    ModelRequestNode,
    ModelSettings,
    RunContext,
    ToolCallPart,
    ToolDefinition,
    UserError,
)
from pydantic_ai import capabilities as hooks
from pydantic_ai import durable_exec as durable
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.capabilities import CapabilityOrdering, HandleDeferredToolCalls, ValidatedToolArgs
from pydantic_ai.models import Model, ModelRequestContext
from pydantic_ai.output import OutputContext
from pydantic_ai.tool_manager import ToolManager

from quorate.pydantic_ai import approvals, clocks, errors, inner, model_settings, toolsets
from quorate.pydantic_ai.backend import METADATA_KEY, Backend
from quorate.pydantic_ai.calls import Call, call_of, executing
from quorate.pydantic_ai.outputs import OutputProcessor
from quorate.pydantic_ai.runs import DurableAgentRun, run_of
from quorate.pydantic_ai.steps import running_context, valid_step_name, workflow_context
from quorate.pydantic_ai.text import emitting
from quorate.pydantic_ai.tools import refuse_clear_task
from quorate.worker.context import Context, GiveUp, NotStarted, SleepTime
from quorate.worker.steps import adapters
from quorate.worker.steps.adapters import checked_options, sleep_fields, steps_of
from quorate.worker.steps.step import StepOptions

Deps = TypeVar("Deps")


class QuorateDurability(durable.BaseDurabilityCapability[Deps]):
    """Saves each call of a model or a tool as a step, if the agent is called in a task."""

    engine_spec = durable.DurabilityEngineSpec(
        engine_name="Quorate",
        durable_unit_noun="step",
        durable_container_noun="workflow",
        codec=durable.JSON_CODEC,
        serialization_failure=lambda error: GiveUp(f"the result cannot be saved: {error}"),
        toolset_lifecycles={
            "function": "enter-always",
            "mcp": "enter-in-durable-unit",
            "dynamic": "enter-never",
        },
        unsupported_runtime_toolset_kinds=frozenset({"function", "mcp", "dynamic"}),
        tool_config_key=METADATA_KEY,
    )

    def __init__(
        self,
        *,
        stream: bool = True,
        encrypt: bool = False,
        model_options: StepOptions | None = None,
        tool_options: StepOptions | None = None,
        approvals: bool = True,
        approval_timeout: SleepTime | None = None,
        on_approval: approvals.OnApproval | None = None,
        models: Mapping[str, Model] | None = None,
        event_stream_handler: EventStreamHandler[Deps] | None = None,
        name: str | None = None,
    ) -> None:
        """Pass it to an agent: `Agent(model, name="support", capabilities=[QuorateDurability()])`.

        Args:
            stream: whether the model's text becomes the task's output as it arrives.
            encrypt: whether the steps, their errors and the task's output are encrypted even in a
                run that has read no encrypted value.
            model_options: what `Step.using` gets for each call of the model.
            tool_options: the same for tools. A tool's `metadata={"quorate": {…}}` comes first.
            approvals: whether a call that needs approval waits for a signal. Otherwise the run ends
                with `DeferredToolRequests`.
            approval_timeout: how long to wait for each answer. Then the call is denied.
            on_approval: a plain or async function that gets each `Approval`, in a step.
            models: further models that a run may choose, by an id of your choice.
            event_stream_handler: gets Pydantic AI's events, in steps.
            name: the agent's name in its steps, if it is not the agent's own.

        Raises:
            TypeError, ValueError: an option is invalid.
        """
        checked_options("model_options", model_options or {})
        checked_options("tool_options", tool_options or {})
        if approval_timeout is not None:
            sleep_fields("approval_timeout", approval_timeout)
        if not (on_approval is None or callable(on_approval)):
            raise TypeError(f"on_approval must be a function, not {on_approval!r}")
        handler = emitting(event_stream_handler) if stream else event_stream_handler
        super().__init__(models=models, event_stream_handler=handler, name=name)
        self._relay: AbstractToolset[Any] | None = None
        self._has_user_handler = event_stream_handler is not None
        self._backend = Backend(stream, encrypt, model_options or {}, tool_options or {})
        self._approvals = approvals
        self._approval_timeout = approval_timeout
        self._on_approval = on_approval

    @property
    def in_durable_context(self) -> bool:
        return workflow_context() is not None

    def get_durable_operation_backend(self) -> Backend:
        return self._backend

    def get_ordering(self) -> CapabilityOrdering:
        # The program's own handlers of approvals come first.
        ordering = super().get_ordering()
        return replace(ordering, wrapped_by=(*ordering.wrapped_by, HandleDeferredToolCalls))

    def get_default_run_id(self) -> str | None:
        if (context := workflow_context()) is None:
            return None
        steps, name = steps_of(context), f"id of {self.name}"
        place = (context.task_id, steps.restarts, steps.scoped(name))
        return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{place} {steps.count_use(name)}"))

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return durable.conversation_id_from_run_id(run_id) if self.in_durable_context else None

    def get_run_clock(self) -> clocks.Clock | None:
        # This is each run's first hook, so tell an enclosing step that its function makes steps.
        adapters.on_nested_step.get()()
        context = workflow_context()
        clocks.starting.set(clocks.Clock() if context and steps_of(context).is_durable else None)
        return clocks.starting.get()

    async def get_run_start_time(self, run_id: str) -> datetime | None:
        del run_id
        if (clock := clocks.starting.get()) is None:
            return None
        clock.has_timeout = True
        return clock.start

    def get_wrapper_toolset(self, toolset: AbstractToolset[Deps]) -> AbstractToolset[Deps] | None:
        try:
            wrapper = super().get_wrapper_toolset(toolset)
        except UserError as error:  # The run has not begun, so `on_run_error` is not called.
            raise (errors.as_final(error) if self.in_durable_context else error) from None
        if not self.in_durable_context or isinstance(toolset, toolsets.Relay):
            return wrapper
        return toolsets.wrapped(wrapper or toolset, self._durable_relay)

    def _durable_relay(self) -> AbstractToolset[Any]:
        """Create a `Relay` in a helper agent, as only an agent's initial toolsets are durable."""
        if self._relay is None:
            relay, backend = toolsets.Relay(), self._backend
            capability = QuorateDurability[Any](
                encrypt=backend.encrypt, tool_options=backend.tool_options
            )
            owner = Agent("test", name=self.name, toolsets=[relay], capabilities=[capability])
            bound = capability.from_agent(owner)
            self._relay = bound.get_wrapper_toolset(relay) if bound else None
        assert self._relay is not None, "the relay's agent has this capability"
        return self._relay

    async def wrap_run(
        self, ctx: RunContext[Deps], *, handler: hooks.WrapRunHandler
    ) -> AgentRunResult[Any]:
        if (context := workflow_context()) is None:
            with inner.running(self.name):
                return await handler()
        with ExitStack() as stack:
            steps, name = steps_of(context), valid_step_name(self.name)
            stack.enter_context(context.scope(f"{name} {steps.count_use(name)}"))
            stack.enter_context(durable.replay_scope())
            if self._backend.encrypt:
                adapters.encrypt_output(context)
            stack.enter_context(_masking_errors(context, encrypt=self._backend.encrypt))
            # Only on the worker's event loop do branches replay in a fixed order.
            if not steps.orders_branches:
                stack.enter_context(ToolManager.parallel_execution_mode("sequential"))
            await steps.load()
            run = DurableAgentRun(steps, ctx.run_id)
            stack.enter_context(run.entered())
            if (clock := clocks.starting.get()) is not None:
                stack.enter_context(clock.limiting(run, ctx.deadline))
            return await super().wrap_run(ctx, handler=handler)

    async def on_run_error(
        self, ctx: RunContext[Deps], *, error: BaseException
    ) -> AgentRunResult[Any]:
        if (run := run_of(ctx)) is not None:
            error = errors.as_final(error, run.model_step)
            try:
                run.check_error(error)
            except asyncio.CancelledError:  # Pydantic AI would show the handler *error* instead.
                raise NotStarted("steps_changed: the run has ended") from None
        raise error

    async def before_node_run(
        self, ctx: RunContext[Deps], *, node: hooks.AgentNode[Deps]
    ) -> hooks.AgentNode[Deps]:
        if isinstance(node, ModelRequestNode) and (run := run_of(ctx)) and run.turn:
            run.conclude_turn(node.request)
        return await super().before_node_run(ctx, node=node)

    async def prepare_model_request(
        self, ctx: RunContext[Deps], request_context: ModelRequestContext
    ) -> ModelRequestContext:
        if (run := run_of(ctx)) is not None:
            model_settings.move_timeout(request_context, run)
        elif not self.in_durable_context:
            inner.warn_of_limits(self.name, "its model", self._backend.model_options)
        return await super().prepare_model_request(ctx, request_context)

    async def resolve_model_settings(self, ctx: object, *, model: Model) -> ModelSettings | None:
        del ctx
        return model_settings.for_connection(model)

    async def wrap_output_process(
        self,
        ctx: RunContext[Deps],
        *,
        output_context: OutputContext,
        output: Any,
        handler: hooks.WrapOutputProcessHandler,
    ) -> Any:
        if (run := run_of(ctx)) is None or ctx.partial_output:
            return await handler(output)
        processor = OutputProcessor(run, self._backend, ctx, output_context, output)
        return await processor.process(handler)

    async def wrap_tool_validate(
        self,
        ctx: RunContext[Deps],
        *,
        call: ToolCallPart,
        tool_def: ToolDefinition,
        args: hooks.RawToolArgs,
        handler: hooks.WrapToolValidateHandler,
    ) -> ValidatedToolArgs:
        tracked = call_of(ctx, call)
        if tracked is None:
            return await handler(args)
        return await tracked.validate(tool_def, args, handler)

    async def wrap_tool_execute(
        self,
        ctx: RunContext[Deps],
        *,
        call: ToolCallPart,
        tool_def: ToolDefinition,
        args: ValidatedToolArgs,
        handler: hooks.WrapToolExecuteHandler,
    ) -> Any:
        tracked = call_of(ctx, call)
        if tracked is not None and not ctx.tool_call_approved and tracked.next_kind == "question":
            raise ApprovalRequired
        self._warn_of_limits(tool_def)
        with ExitStack() as stack:
            if self._backend.encrypt:
                refuse_clear_task(tool_def)
            if (context := workflow_context()) is not None:
                stack.enter_context(context.scope(_scope_of(tracked)))
                stack.callback(executing.set, executing.get())
                executing.set(tracked)
            else:
                stack.enter_context(inner.calling(call.tool_name))
            result = await super().wrap_tool_execute(
                ctx, call=call, tool_def=tool_def, args=args, handler=handler
            )
        if tracked is not None:
            tracked.warn_unless_saved(tool_def)
        return result

    def _warn_of_limits(self, tool: ToolDefinition) -> None:
        """`tool_options` are not meant for a tool that has its own steps or task."""
        options: StepOptions = (tool.metadata or {}).get(METADATA_KEY) or StepOptions()
        if tool.durable is not False:
            if self.in_durable_context:
                return
            options = {**self._backend.tool_options, **options}
        inner.warn_of_limits(self.name, repr(tool.name), options)

    @property
    def has_wrap_run_event_stream(self) -> bool:
        return self._has_user_handler or (self._backend.stream and self.in_durable_context)

    async def wrap_run_event_stream(
        self, ctx: RunContext[Deps], *, stream: AsyncIterable[AgentStreamEvent]
    ) -> AsyncIterable[AgentStreamEvent]:
        # The model's step emits the text. A step for each other event needs a handler to be of use.
        if self._has_user_handler:
            stream = super().wrap_run_event_stream(ctx, stream=stream)
        try:
            async for event in stream:
                yield event
        finally:
            if isinstance(stream, AsyncGenerator):
                await stream.aclose()

    async def handle_deferred_tool_calls(
        self, ctx: RunContext[Deps], *, requests: DeferredToolRequests
    ) -> DeferredToolResults | None:
        """Ask for all approvals first, and then wait for their answers."""
        if (context := workflow_context()) is None:
            return None
        steps = steps_of(context)
        signals = {}
        decisions: dict[str, Any] = {}
        calls = [(part, call_of(ctx, part)) for part in requests.approvals]
        questions = [(part, call, approvals.saved_question(call)) for part, call in calls]
        # Saved questions come first, in the order in which they were saved.
        questions.sort(key=lambda entry: steps.saved[entry[-1]].added if entry[-1] else math.inf)
        for part, call, question in questions:
            while call and question and call.next_kind == "result":
                # The tool of the earlier code has run, and has then asked for the approval.
                await steps.replay_saved(call.unreached[0])
            if call and not question and call.has_begun:  # Earlier code ran it without asking.
                decisions[part.tool_call_id] = True
            elif question or self._approvals:
                with context.scope(_scope_of(call)):
                    signals[part.tool_call_id] = await approvals.ask(
                        part, call, self._on_approval, encrypt=self._backend.encrypt
                    )
        for call_id, signal in signals.items():
            decisions[call_id] = await approvals.decision(signal, self._approval_timeout)
        return requests.build_results(approvals=decisions) if decisions or self._approvals else None

    def external_event_waiter(self) -> approvals.SignalWaiter:
        return approvals.SignalWaiter(self._backend.encrypt)

    async def durable_sleep(self, seconds: float) -> None:
        await running_context().sleep("wait", seconds)


def _scope_of(call: Call | None) -> str:
    return call.name if call else f"tool {steps_of(running_context()).count_use('tool')}"


@contextmanager
def _masking_errors(context: Context, *, encrypt: bool) -> Iterator[None]:
    """Mask the errors of the block if the conversation is encrypted, because they may quote it."""
    try:
        yield
    except Exception as error:
        if encrypt or adapters.encrypts_untyped(context):
            errors.mask(error)
        raise
