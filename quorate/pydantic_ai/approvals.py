"""Lets an agent wait for a person. The question is a step, and the answer is a signal.

The signal's name derives from the question's `step_key`. So a repeated or late answer never
reaches another question, not even after a restart or a retry from a step.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypeAlias, cast

from pydantic import JsonValue, StrictBool
from pydantic_ai import ToolCallPart, ToolDenied
from pydantic_ai.durable_exec import ExternalEventError, ExternalEventWaiter

from quorate.pydantic_ai.arguments import with_defaults
from quorate.pydantic_ai.calls import APPROVE, Call
from quorate.pydantic_ai.steps import Saved, run_step, running_context, valid_step_name
from quorate.worker.context import SleepTime
from quorate.worker.retry import SECONDS_MAX
from quorate.worker.steps.adapters import encrypted, steps_of
from quorate.worker.steps.errors import InvalidSignal, SignalTimeout

_KEY_CHARACTERS = 12


@dataclass(frozen=True)
class Approval:
    """A call of a tool that waits for a person: `handle.signal(approval.signal, True)`.

    Attributes:
        signal: the name of the signal that answers it, with True or False.
        tool: the tool's name.
        arguments: what the model wants to call it with, and the defaults of the others.
    """

    signal: str
    tool: str
    arguments: dict[str, Any]


Output: TypeAlias = str | Approval
"""What an agent emits. Declare it as `@task(output=Output)`."""

OnApproval: TypeAlias = Callable[[Approval], object]


async def ask(
    part: ToolCallPart, call: Call | None, on_approval: OnApproval | None, *, encrypt: bool
) -> str:
    """Emit an `Approval` for *part* in a step, and return the name of its signal."""

    async def emit_approval() -> Saved:
        signal = _signal_for(APPROVE + part.tool_name)
        arguments = call.run.calls.arguments.get(call.name) if call else None
        values = arguments.saved_form() if arguments else {}
        approval = Approval(signal, part.tool_name, with_defaults(part.args_as_dict(), values))
        if on_approval is not None:
            # A plain function may block. An async one only makes its coroutine on the thread.
            result = await asyncio.to_thread(on_approval, approval)
            if inspect.isawaitable(result):
                await result
        running_context().emit(approval)
        return {"value": signal, "facts": values}

    saved = await run_step("ask", emit_approval, encrypt=encrypt, options={})
    if call is not None:
        call.run.calls.approval_arguments[call.name] = saved.get("facts", {})
    return str(saved["value"])


def saved_question(call: Call | None) -> str | None:
    """The saved approval request for *call*, if this replay has not reached it yet."""
    if call is None:
        return None
    return next((step for step in call.unreached if call.kind_of(step) == "question"), None)


async def decision(signal: str, time_limit: SleepTime | None) -> bool | ToolDenied:
    """Wait for the signal with True or False. A signal with any other data is ignored."""
    # If earlier code has waited with a timeout, the replay must reach that saved sleep again.
    if time_limit is None and steps_of(running_context()).has_timeout(signal):
        time_limit = SECONDS_MAX  # The saved sleep has its own duration.
    while True:
        try:
            with suppress(InvalidSignal):
                return await running_context().signal(signal, StrictBool, timeout=time_limit)
        except SignalTimeout:
            return ToolDenied("Nobody has approved this call in time.")


@dataclass(frozen=True)
class SignalWaiter(ExternalEventWaiter):
    """Serves `wait_for_external_event`. The token is the name of a signal."""

    encrypt: bool

    async def wait(
        self,
        name: str,
        *,
        ask: Callable[[str], Awaitable[JsonValue]],
        timeout: timedelta | None,  # noqa: ASYNC109 - Pydantic AI's name.
    ) -> JsonValue:
        async def send_question() -> Saved:
            signal = _signal_for(name)
            return {"value": [signal, await ask(signal)]}

        step_name = valid_step_name(name)
        saved = await run_step(step_name, send_question, encrypt=self.encrypt, options={})
        signal, reply = saved["value"]
        if reply is None:
            hint = encrypted(Any) if self.encrypt else Any
            try:
                reply = await running_context().signal(signal, hint, timeout=timeout)
            except SignalTimeout:
                raise ExternalEventError(f"No answer has arrived within {timeout}.") from None
        return cast("JsonValue", reply)


def _signal_for(purpose: str) -> str:
    return f"{valid_step_name(purpose)}-{running_context().step_key[:_KEY_CHARACTERS]}"
