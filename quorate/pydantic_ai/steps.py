"""Runs a call of an agent as a step, and saves its value in clear or encrypted.

The names and the results of steps are stored in workflows, so they must not change. Neither may the
names `clear` and `encrypted`, because the saved digest of a step includes the name of its function.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Any, NotRequired, cast

from pydantic_ai import RunUsage
from pydantic_ai.durable_exec import durable_unit_scope, record_durable_unit
from typing_extensions import TypedDict

from quorate.conversion.encryption import envelopes
from quorate.conversion.encryption.annotation import Encrypted
from quorate.conversion.values import plain
from quorate.pydantic_ai import errors, inner
from quorate.pydantic_ai.usage import Spending
from quorate.worker.context import Context
from quorate.worker.steps import adapters
from quorate.worker.steps.adapters import is_in_step, on_nested_step, steps_of
from quorate.worker.steps.errors import StepFailed
from quorate.worker.steps.step import StepOptions

_REMEDY = (
    "Keep the former order of the agent's runs for workflows that have begun: choose it with"
    " context.patched at the start of the handler. If the order can change by itself, loop over"
    " sorted(…), or give each run a context.scope with the id of its item"
)


class _Usage(TypedDict):
    """The dashboard shows these fields of a result. They are never encrypted."""

    model: NotRequired[str]
    input_tokens: NotRequired[int]
    output_tokens: NotRequired[int]


class Facts(TypedDict, total=False):
    """What a request's step saves besides the response, to check a replay with changed code."""

    retried: dict[str, Any]  # Why the previous turn's output or calls were rejected, by their ids.
    refused: list[str]  # Those of the calls that have not passed validation.
    tools: list[str]  # The agent's tools that this response calls.
    tasks: list[str]  # Those of them that `task_tool` has made.
    held: bool  # Present if this response's text has not been emitted.
    readings: dict[str, Any]  # See `readings_of`.
    deps: str  # Their digest, if they cannot be inputs of the step.


class Saved(_Usage):
    """The result of a step."""

    value: Any
    facts: NotRequired[Any]
    # Present if the function must be called directly instead. `value` then says why: None if it
    # makes steps, and True if it raises an exception that cannot be saved.
    has_steps: NotRequired[bool]
    is_sealed: NotRequired[bool]  # Present if `_sealed` has encrypted `value` and `facts`.


class _SavedEncrypted(_Usage):
    value: Encrypted[Any]
    facts: NotRequired[Encrypted[Any]]
    has_steps: NotRequired[bool]


class HasOwnSteps(BaseException):
    """The function makes steps, so it cannot be one. Call it directly."""


class HasOwnError(HasOwnSteps):
    """The function's exception cannot be saved. Call it directly, so that it raises again."""


def valid_step_name(name: str) -> str:
    """*name* without the characters that a step's name must not have."""
    return name.replace("#", "_").replace(":", "_")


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
    inputs: tuple[object, ...] = (None,),
    usage: RunUsage | None = None,
    may_have_steps: bool = False,
    awaits_thread: bool = False,
    is_required: bool = False,
) -> Saved:
    """Return what *function* gives, or gave in an earlier run.

    A replay compares *inputs* with those of the saved step, and adds to *usage* what the function
    has added. If it *may_have_steps*, its first one raises `HasOwnSteps` here, in each replay.
    If it *awaits_thread*, it is not cancelled, and the rules for plain functions apply to it.
    If it *is_required*, a replay that passes it by stops, also one that leaves out the whole agent.
    """
    context = running_context()
    call = _Call(function, encrypt=encrypt, is_trial=may_have_steps)
    step = context.step(name, call.encrypted if encrypt else call.clear, *inputs)
    call.name = step.name
    # New code must know of a tool that a crash has cut off. Otherwise it could use another key.
    adapters.prepare(
        step,
        is_announced=usage is not None,
        awaits_thread=awaits_thread,
        remedy=_REMEDY,
        is_required=is_required,
    )
    if usage is not None:
        steps = steps_of(context)
        call.spending = Spending(steps, step.name, usage)
        # A step that has not ended may run again, and must see what its earlier attempts have used.
        if step.name not in steps.saved or steps.saved[step.name].position is None:
            call.spending.recall()
    try:
        saved: Saved = await step.using(**options)
    except StepFailed as failed:
        raise errors.restored(failed) from None
    finally:
        record_durable_unit(executed=call.has_run)
        if call.spending is not None:
            call.spending.recall()
    if not encrypt and "is_sealed" in saved:
        saved = steps_of(context).read(step.name)
    if "has_steps" in saved and saved["value"]:
        steps_of(context).warn(
            f"the step {adapters.base_of(step.name)!r} has raised an exception that cannot be"
            " saved, so its function runs again in each replay: raise one whose class is at the top"
            " of a module, and whose arguments and attributes are short JSON values"
        )
        raise HasOwnError
    if "has_steps" in saved:
        raise HasOwnSteps
    return saved


def _sealed(saved: Saved) -> Saved:
    """Encrypt what `_Call.encrypted` would, whose name a replay may not choose again."""
    content = {name: part for name, part in saved.items() if name in ("value", "facts")}
    parts = {name: envelopes.encrypt(plain(part)) for name, part in content.items()}
    return cast("Saved", {**saved, **parts, "is_sealed": True})


class _Call:
    """The function of a step. A closure would make each replay digest the whole conversation."""

    name = ""
    has_run = _has_steps = False
    spending: Spending | None = None  # Only for a tool or an output function.

    def __init__(
        self, function: Callable[[], Awaitable[Saved]], *, encrypt: bool, is_trial: bool
    ) -> None:
        self._function = function
        self._encrypt = encrypt
        self._is_trial = is_trial  # Whether the function may turn out to make steps itself.

    async def clear(self, *_inputs: object) -> Saved:
        self.has_run = True
        inner.step_name.set(self.name)
        outer = on_nested_step.get()  # With a test's own `Context`, the caller shares it.
        if self._is_trial:
            on_nested_step.set(self._on_nested_step)
        try:
            with (
                durable_unit_scope(),
                errors.translated(running_context(), encrypt=self._is_secret),
                self.spending.attempt() if self.spending else nullcontext(),
            ):
                saved = await self._attempt()
        except BaseException:  # The function may have wrapped or swallowed `HasOwnSteps`.
            if not self._has_steps:
                raise
        finally:
            on_nested_step.set(outer)
        if self._has_steps:
            return {"value": None, "has_steps": True}
        return _sealed(saved) if self._is_secret and not self._encrypt else saved

    @property
    def _is_secret(self) -> bool:
        return self._encrypt or adapters.encrypts_untyped(running_context())

    async def encrypted(self, *inputs: object) -> _SavedEncrypted:
        return await self.clear(*inputs)

    async def _attempt(self) -> Saved:
        keys: list[str] = []  # Not empty once the function has read its `step_key`.
        try:
            with adapters.watching_key(keys.append):
                return await self._function()
        except Exception as error:
            if self.spending:
                inner.amend_advice(error)
            is_last = errors.is_last(error, running_context())
            if not (self._is_trial and is_last and errors.is_user_error(error)):
                raise
            if saved := errors.saved_user_error(error, encrypt=self._is_secret):
                raise saved from error
            if keys:  # It has read its `step_key`, so it must stay a step.
                raise
            return {"value": True, "has_steps": True}

    def _on_nested_step(self) -> None:
        self._has_steps = True
        raise HasOwnSteps
