"""Runs a call of an agent as a step, and saves its value in clear or encrypted.

The names and the results of steps are stored in workflows, so they must not change.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, NotRequired

from pydantic_ai.durable_exec import durable_unit_scope, record_durable_unit
from typing_extensions import TypedDict

from quorate.gateway.conversion.encryption.annotation import Encrypted
from quorate.node.worker.context import Context
from quorate.node.worker.steps.adapters import is_in_step
from quorate.node.worker.steps.errors import StepFailed
from quorate.node.worker.steps.step import StepOptions
from quorate.pydantic_ai import errors


class _Usage(TypedDict):
    """The dashboard shows these members of a result. They are never encrypted."""

    model: NotRequired[str]
    input_tokens: NotRequired[int]
    output_tokens: NotRequired[int]


class Saved(_Usage):
    """The result of a step."""

    value: Any


class _SavedEncrypted(_Usage):
    value: Encrypted[Any]


def encrypted(hint: Any) -> Any:
    """`Encrypted[hint]`, for a type that is known only at run time."""
    alias: Any = Encrypted
    return alias[hint]


def workflow_context() -> Context | None:
    """The current context, if the caller can make steps."""
    context = Context.current()
    return None if context is None or context.items or is_in_step(context) else context


def running_context() -> Context:
    """The current context, for code that runs only in a task."""
    context = Context.current()
    assert context is not None, "Pydantic AI asks for steps only in a durable context"
    return context


async def run_step(
    name: str,
    function: Callable[[], Awaitable[Saved]],
    *,
    encrypt: bool,
    options: StepOptions,
    inputs: object = None,
) -> Any:
    """Return the value that *function* gives, or gave in an earlier run.

    A replay compares *inputs* with those of the saved step.
    """
    call = _Call(function, encrypt=encrypt)
    step = running_context().step(name, call.encrypted if encrypt else call.clear, inputs)
    try:
        return (await step.using(**options))["value"]
    except StepFailed as failed:
        raise errors.restored(failed) from None
    finally:
        record_durable_unit(executed=call.has_run)


class _Call:
    """The function of a step. A closure would make each replay digest the whole conversation."""

    has_run = False

    def __init__(self, function: Callable[[], Awaitable[Saved]], *, encrypt: bool) -> None:
        self._function = function
        self._encrypt = encrypt

    async def clear(self, _inputs: object) -> Saved:
        self.has_run = True
        with durable_unit_scope(), errors.translated(running_context(), encrypt=self._encrypt):
            return await self._function()

    async def encrypted(self, inputs: object) -> _SavedEncrypted:
        return await self.clear(inputs)
