"""`QuorateDurability`: the capability that runs an agent as the steps of the current workflow.

Outside a task, and inside the function of a step, it changes nothing.
"""

from __future__ import annotations

import uuid
from collections.abc import AsyncGenerator, AsyncIterable, Iterator, Mapping
from contextlib import ExitStack, aclosing, contextmanager
from dataclasses import replace
from typing import Any, TypeVar

from pydantic_ai import (
    AgentRunResult,
    AgentStreamEvent,
    DeferredToolRequests,
    DeferredToolResults,
    ModelResponse,
    PartDeltaEvent,
    PartStartEvent,
    RunContext,
    TextPart,
    TextPartDelta,
    ToolCallPart,
    ToolDefinition,
)
from pydantic_ai import durable_exec as durable
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.capabilities import (
    CapabilityOrdering,
    HandleDeferredToolCalls,
    ValidatedToolArgs,
    WrapRunHandler,
    WrapToolExecuteHandler,
)
from pydantic_ai.models import Model
from pydantic_ai.tool_manager import ToolManager

from quorate.gateway.conversion.annotations import Annotation
from quorate.gateway.conversion.reports import ReportTypes
from quorate.node.worker.context import Context, GiveUp, SleepTime
from quorate.node.worker.steps.adapters import Steps, checked_options, sleep_fields
from quorate.node.worker.steps.step import StepOptions
from quorate.pydantic_ai import approvals, errors
from quorate.pydantic_ai.backend import METADATA_KEY, Backend, legal
from quorate.pydantic_ai.steps import encrypted, running_context, workflow_context
from quorate.pydantic_ai.tools import refuse_clear_task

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
            encrypt: whether the steps, their errors and the task's output are encrypted.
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
        handler = _emitting(event_stream_handler) if stream else event_stream_handler
        super().__init__(models=models, event_stream_handler=handler, name=name)
        self._stream = stream
        self._has_own_handler = event_stream_handler is not None
        self._backend = Backend(encrypt, model_options or {}, tool_options or {})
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
        steps, name = Steps(context), f"id of {self.name}"
        place = (context.task_id, steps.restarts, steps.scoped(name))
        return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{place} {steps.count_use(name)}"))

    def get_default_conversation_id(self, run_id: str) -> str | None:
        return durable.conversation_id_from_run_id(run_id) if self.in_durable_context else None

    async def wrap_run(
        self, ctx: RunContext[Deps], *, handler: WrapRunHandler
    ) -> AgentRunResult[Any]:
        if (context := workflow_context()) is None:
            return await handler()
        with ExitStack() as stack:
            steps, name = Steps(context), legal(self.name)
            stack.enter_context(context.scope(f"{name} {steps.count_use(name)}"))
            stack.enter_context(durable.replay_scope())
            if self._backend.encrypt:
                stack.enter_context(_encrypting(context))
            elif context._secrets is not None and context._secrets.has_values:
                steps.warn(
                    f"the task has encrypted values, but the agent {self.name!r} saves its"
                    " conversation in clear: use QuorateDurability(encrypt=True)"
                )
            # Only on the worker's event loop do branches replay in a fixed order.
            if not steps.orders_branches:
                stack.enter_context(ToolManager.parallel_execution_mode("sequential"))
            return await super().wrap_run(ctx, handler=handler)

    async def wrap_tool_execute(
        self,
        ctx: RunContext[Deps],
        *,
        call: ToolCallPart,
        tool_def: ToolDefinition,
        args: ValidatedToolArgs,
        handler: WrapToolExecuteHandler,
    ) -> Any:
        with ExitStack() as stack:
            if self._backend.encrypt:
                refuse_clear_task(tool_def)
            if (context := workflow_context()) is not None:
                stack.enter_context(context.scope(_scope_of(call, ctx)))
            return await super().wrap_tool_execute(
                ctx, call=call, tool_def=tool_def, args=args, handler=handler
            )

    @property
    def has_wrap_run_event_stream(self) -> bool:
        return self._has_own_handler or (self._stream and self.in_durable_context)

    async def wrap_run_event_stream(
        self, ctx: RunContext[Deps], *, stream: AsyncIterable[AgentStreamEvent]
    ) -> AsyncIterable[AgentStreamEvent]:
        # The model's step emits the text. A step for each other event needs a handler to be of use.
        if self._has_own_handler:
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
        if (context := workflow_context()) is None or not self._approvals:
            return None
        signals = {}
        for call in requests.approvals:
            with context.scope(_scope_of(call, ctx)):
                signals[call.tool_call_id] = await approvals.ask(
                    call, self._on_approval, encrypt=self._backend.encrypt
                )
        answers = {
            call_id: await approvals.decision(signal, self._approval_timeout)
            for call_id, signal in signals.items()
        }
        return requests.build_results(approvals=answers)

    def external_event_waiter(self) -> approvals.SignalWaiter:
        return approvals.SignalWaiter(self._backend.encrypt)

    async def durable_sleep(self, seconds: float) -> None:
        await running_context().sleep("wait", seconds)


def _scope_of(call: ToolCallPart, ctx: RunContext[Any]) -> str:
    """Name a call by its place in the model's response, because its id may be any text."""
    responses = (each for each in reversed(ctx.messages) if isinstance(each, ModelResponse))
    ids = [each.tool_call_id for each in next(responses, ModelResponse([])).tool_calls]
    if call.tool_call_id in ids:
        return f"tool {ctx.run_step}.{ids.index(call.tool_call_id) + 1}"
    return f"tool {Steps(running_context()).count_use('tool')}"  # Another tool has made the call.


@contextmanager
def _encrypting(context: Context) -> Iterator[None]:
    """Encrypt the task's output from now on, and mask the errors of the block."""
    declared = context._reports.annotations
    if "output" not in context._reports.encrypted:
        hint: Any = declared["output"].declared if "output" in declared else Any
        output = Annotation(encrypted(hint), owner=f"the output of {context.type!r}")
        context._reports = ReportTypes({**declared, "output": output})
    try:
        yield
    except Exception as error:
        errors.mask(error)
        raise


def _emitting(own: EventStreamHandler[Deps] | None) -> EventStreamHandler[Deps]:
    """A handler that emits the model's text, and passes all events on to the program's *own*."""

    async def handle(ctx: RunContext[Deps], events: AsyncIterable[AgentStreamEvent]) -> None:
        async def passing() -> AsyncGenerator[AgentStreamEvent]:
            async for event in events:
                if (text := _text_in(event)) and (context := Context.current()):
                    context.emit(text)
                yield event

        async with aclosing(passing()) as passed:
            if own is not None:
                await own(ctx, passed)
            async for _event in passed:
                pass

    return handle


def _text_in(event: AgentStreamEvent) -> str:
    if isinstance(event, PartStartEvent) and isinstance(event.part, TextPart):
        return event.part.content
    if isinstance(event, PartDeltaEvent) and isinstance(event.delta, TextPartDelta):
        return event.delta.content_delta
    return ""
