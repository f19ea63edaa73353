"""Runs an agent's output function as a step, and replays the saved verdict on each output."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, get_type_hints

from pydantic import ValidationError
from pydantic_ai import ModelRetry, RunContext
from pydantic_ai.capabilities import WrapOutputProcessHandler
from pydantic_ai.durable_exec import JSON_CODEC
from pydantic_ai.exceptions import ToolRetryError
from pydantic_ai.output import OutputContext

from quorate.conversion.annotations import Annotation
from quorate.conversion.dropped_fields import dropped_fields
from quorate.pydantic_ai.backend import Backend
from quorate.pydantic_ai.readings import TEXT
from quorate.pydantic_ai.runs import DurableAgentRun
from quorate.pydantic_ai.steps import HasOwnSteps, Saved, run_step, running_context
from quorate.pydantic_ai.text import functions_in

_REJECTIONS = (ModelRetry, ToolRetryError, ValidationError)


class OutputProcessor:
    """Passes one output of the model through the output function and the validators."""

    def __init__(
        self,
        run: DurableAgentRun,
        backend: Backend,
        ctx: RunContext[Any],
        output_context: OutputContext,
        output: Any,
    ) -> None:
        self._run, self._backend, self._ctx = run, backend, ctx
        self._output_context, self._output = output_context, output
        call = output_context.tool_call
        self._key = TEXT if call is None else call.tool_call_id

    async def process(self, handler: WrapOutputProcessHandler) -> Any:
        """Return the run's output, or raise a rejection, which makes the model try again."""
        run = self._run
        was_rejected = self._key in run.saved_verdicts.get("retried", ())
        if not (was_rejected or (self._output_context.has_function and run.is_past(run.turn))):
            run.check_reading(self._key)
        if self._output_context.has_function and not run.has_ended_verbatim:
            result = await self._call_function(handler, was_rejected=was_rejected)
        else:
            result = await self._validate(handler)
        if was_rejected:
            raise ModelRetry("")  # `conclude_turn` puts the saved message back.
        text, run.held_text = run.held_text, ""
        if text:
            await self._emit(text)
        return result

    async def _validate(self, handler: WrapOutputProcessHandler) -> Any:
        """Run the validators. If an earlier replay took the output unchanged, that holds."""
        run, output = self._run, self._output
        if run.has_ended_verbatim:
            if self._output_context.has_function:
                run.stop(run.model_step, "was the agent's answer, before it had an output function")
            with suppress(*_REJECTIONS):
                await handler(output)  # A validator may have steps, or change `deps`.
            return output
        # Among several outputs in one turn, a replay could not tell which one was accepted.
        is_only = run.steps.count_use(f"answer {run.turn}") == 1
        before = repr(output)
        run.is_verbatim = False
        result = await handler(output)
        run.is_verbatim = is_only and result is output and repr(result) == before
        return result

    async def _call_function(self, handler: WrapOutputProcessHandler, *, was_rejected: bool) -> Any:
        """Call the output function as a step, or directly if no step can save its result."""
        run, function = self._run, self._output_context.function_name or "function"
        place = run.steps.count_use(f"output {run.turn}")
        name = f"output {run.turn}.{place}"
        results = []  # Has the function's result if the step has called it in this replay.
        if run.is_legacy(run.turn):
            self._warn(
                f"Quorate 0.5.0 has not saved the result of the output function {function!r}"
            )
            return await handler(self._output)
        if was_rejected and not run.steps.in_scope(run.steps.scoped(name)):
            return None  # The caller repeats the saved rejection.

        async def call() -> Saved:
            try:
                results.append(await handler(self._output))
            except _REJECTIONS as error:
                return {"value": {"retry": _message_of(error)}}
            return {"value": self._saved_form(results[0])}

        saved = None  # It stays None if the function makes steps of its own.
        with suppress(HasOwnSteps):
            saved = await run_step(
                name,
                call,
                encrypt=self._backend.encrypt,
                options=self._backend.tool_options,
                usage=self._ctx.usage,
                may_have_steps=True,
            )
        match saved and saved["value"]:
            case {"retry": message}:
                raise ModelRetry(message)
            case {"type": kind, "result": result, **others}:
                return self._read_saved(name, kind, result, others.get("dropped", ()))
            case {}:
                self._warn(
                    f"the result of the output function {function!r} is neither JSON nor of a type"
                    " that pydantic can read back by an annotation in the agent's own output_type"
                )
        return results[0] if results else await handler(self._output)

    def _read_saved(self, name: str, kind: str, result: Any, dropped_before: Any) -> Any:
        """Read the *result* of the step *name*. Stop the replay if this code cannot do that."""
        run, function = self._run, self._output_context.function_name or "function"
        with suppress(KeyError, ValidationError):
            hint = dict(self._types())[kind]
            read = JSON_CODEC.load(hint, result)
            for field in set(_dropped(hint, result)) - set(dropped_before):
                how = f"has the field {field}, which this code would drop"
                run.stop(run.steps.scoped(name), how)
            return read
        return run.stop(run.steps.scoped(name), f"has a result that {function!r} cannot return")

    def _types(self) -> Iterator[tuple[str, Any]]:
        """The types by which a replay may be able to read the function's result."""
        for function in functions_in(self._ctx):
            if function.__name__ == self._output_context.function_name:
                with suppress(NameError, KeyError):
                    yield "declared", get_type_hints(function)["return"]
        yield "json", Any
        yield "argument", type(self._output)

    def _saved_form(self, result: Any) -> dict[str, Any]:
        """*result* with the first of `_types` that reads it back equal. Empty if none does."""
        for kind, hint in self._types():
            with suppress(Exception):  # The user's class may raise any error.
                serialized = JSON_CODEC.dump(Any, result)
                read = JSON_CODEC.load(hint, serialized)
                if type(read) is type(result) and read == result:
                    dropped = _dropped(hint, serialized)
                    return {"type": kind, "result": serialized, "dropped": dropped}
        return {}

    def _warn(self, reason: str) -> None:
        self._run.steps.warn(f"{reason}, so it runs again in each replay")

    async def _emit(self, text: str) -> None:
        async def emit() -> Saved:
            running_context().emit(text)
            return {"value": None}

        await run_step(f"text {self._run.turn}", emit, encrypt=False, options={})


def _dropped(hint: Any, result: Any) -> list[str]:
    with suppress(TypeError, ValueError):  # Only pydantic can read this type.
        return dropped_fields(Annotation(hint, owner="an output function"), result)
    return []


def _message_of(error: ModelRetry | ToolRetryError | ValidationError) -> str:
    if isinstance(error, ToolRetryError):
        return str(error.tool_retry.content)
    return error.message if isinstance(error, ModelRetry) else str(error)
