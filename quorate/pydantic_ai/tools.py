"""Makes a tool of a `@task` handler. Each call is a child task, which any worker can run."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable
from types import NoneType
from typing import Any

from pydantic_ai import FunctionToolset, ModelRetry, Tool, ToolDefinition, UserError

from quorate.conversion.annotations import short_repr
from quorate.pydantic_ai.steps import workflow_context
from quorate.worker.handler import Handler
from quorate.worker.steps.errors import StepFailed

_MODEL_RETRY = f"{ModelRetry.__module__}.{ModelRetry.__name__}"
_CLEAR = "quorate_clear"  # In a tool's metadata: what its task does not encrypt.


def task_tool(handler: Handler[..., Any], /, **options: Any) -> Tool[Any]:
    """Return a tool that runs *handler* as a child task, with its queue, limits and retries.

    Outside a workflow, the tool submits an ordinary task, and waits for its result.

    Args:
        handler: a `@task` function, perhaps with `using`. The model sees its name, its docstring
            and its parameters, but not its context.
        **options: those of Pydantic AI's `Tool`, such as `requires_approval=True`.

    Raises:
        TypeError: *handler* is not a `@task` function.
    """
    if not isinstance(handler, Handler):
        raise TypeError(f"task_tool needs a @task handler, not {short_repr(handler)}")
    name = handler.function.__name__

    async def call(*given: Any, **arguments: Any) -> Any:
        args, kwargs = handler.reading.as_call(arguments)
        args += given  # Pydantic AI itself passes all by name.
        if (context := workflow_context()) is None:
            return await (await handler.asubmit(*args, **kwargs)).result()
        return await outcome_of(context.step(name, handler, *args, **kwargs))

    hints = {key: annotation.declared for key, annotation in handler.annotations.items()}
    call.__annotations__ = {
        parameter: hint for parameter, hint in hints.items() if hint is not inspect.Parameter.empty
    }
    call.__name__, call.__doc__ = name, handler.function.__doc__
    call.__signature__ = inspect.Signature(handler.parameters)  # type: ignore[attr-defined]
    metadata = {**(options.pop("metadata", None) or {}), _CLEAR: _clear_parts(handler)}
    return Tool(call, takes_ctx=False, durable=False, metadata=metadata, **options)


async def outcome_of(child: Awaitable[Any]) -> Any:
    """Await the step of a call. Its task may have asked the model to try again."""
    try:
        return await child
    except StepFailed as failed:
        if failed.exception_type == _MODEL_RETRY:
            raise ModelRetry(failed.attributes.get("message", "")) from None
        raise


def is_task(tool: ToolDefinition) -> bool:
    """Whether `task_tool` has made *tool*."""
    return _CLEAR in (tool.metadata or {})


def refuse_clear_task(tool: ToolDefinition) -> None:
    """Raise `UserError` if *tool* is a task that would store its arguments or result in clear."""
    if parts := (tool.metadata or {}).get(_CLEAR):
        raise UserError(
            f"the agent has encrypt=True, but the task of its tool {tool.name!r} would be stored in"
            f" clear: annotate {', '.join(parts)} with Encrypted[…]"
        )


def refuse_bare_handler(toolset: object, name: str) -> None:
    """Raise `UserError` if a handler is used as a tool, which would ignore the task's options."""
    tool = toolset.tools.get(name) if isinstance(toolset, FunctionToolset) else None
    if tool is not None and isinstance(tool.function, Handler):
        raise UserError(f"the tool {name!r} is a @task handler: pass task_tool({name}) instead")


def _clear_parts(handler: Handler[..., Any]) -> list[str]:
    return [
        "the result" if name == "return" else name
        for name, annotation in handler.annotations.items()
        if not annotation.is_encrypted and annotation.hint not in (None, NoneType)
    ]
