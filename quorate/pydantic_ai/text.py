"""Makes the model's text the task's output. Text that may still be rejected is held back."""

from __future__ import annotations

import inspect
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterator
from contextlib import aclosing
from contextvars import ContextVar
from typing import Any, TypeVar

from pydantic_ai import (
    AgentStreamEvent,
    ModelResponse,
    NativeOutput,
    PartDeltaEvent,
    PartStartEvent,
    PromptedOutput,
    RunContext,
    TextOutput,
    TextPart,
    TextPartDelta,
    ToolOutput,
)
from pydantic_ai.agent import EventStreamHandler
from pydantic_ai.durable_exec import ModelRequestParams

from quorate.worker.context import Context

Deps = TypeVar("Deps")

is_held: ContextVar[bool] = ContextVar("quorate.holds_text", default=False)  # In a model's step.


def may_be_rejected(request: ModelRequestParams) -> bool:
    """Whether the agent checks a text before it accepts it as the output."""
    parameters, ctx = request.model_request_parameters, request.run_context
    # No public name says this. If the private one is gone, the text is emitted as it arrives.
    has_validators = bool(getattr(ctx.agent, "_output_validators", None))
    is_data = parameters.output_object is not None or not parameters.allow_text_output
    return has_validators or is_data or any(isinstance(spec, TextOutput) for spec in _outputs(ctx))


def text_of(response: ModelResponse) -> str:
    """What would have been emitted for *response*."""
    return "".join(part.content for part in response.parts if isinstance(part, TextPart))


def functions_in(ctx: RunContext[Any]) -> Iterator[Callable[..., Any]]:
    """The output functions of the agent. Pydantic AI does not show those of a single run."""
    return (spec for spec in _outputs(ctx) if inspect.isroutine(spec))


def _outputs(ctx: RunContext[Any]) -> list[Any]:
    specs: list[Any] = [ctx.agent and ctx.agent.output_type]
    for spec in specs:
        match spec:
            case list() | tuple():
                specs += spec
            case ToolOutput(output=inner) | TextOutput(output_function=inner):
                specs.append(inner)
            case NativeOutput(outputs=inner) | PromptedOutput(outputs=inner):
                specs.append(inner)
    return specs


def emitting(user_handler: EventStreamHandler[Deps] | None) -> EventStreamHandler[Deps]:
    """A handler that emits the model's text, and passes all events on to *user_handler*."""

    async def handle(ctx: RunContext[Deps], events: AsyncIterable[AgentStreamEvent]) -> None:
        async def passing() -> AsyncGenerator[AgentStreamEvent]:
            async for event in events:
                text = _text_in(event)
                context = Context.current()
                if text and context and not is_held.get():
                    context.emit(text)
                yield event

        async with aclosing(passing()) as passed:
            if user_handler is not None:
                await user_handler(ctx, passed)
            async for _event in passed:
                pass

    return handle


def _text_in(event: AgentStreamEvent) -> str:
    if isinstance(event, PartStartEvent) and isinstance(event.part, TextPart):
        return event.part.content
    if isinstance(event, PartDeltaEvent) and isinstance(event.delta, TextPartDelta):
        return event.delta.content_delta
    return ""
