"""Matches one tool call with its saved steps: its approval request ("question") and its outcome.

A replay keeps what is saved. The current code decides only what follows the call's last saved step.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, Literal

from pydantic import ValidationError
from pydantic_ai import ModelResponse, ModelRetry, RunContext, ToolCallPart, ToolDefinition
from pydantic_ai.capabilities import RawToolArgs, ValidatedToolArgs, WrapToolValidateHandler
from pydantic_ai.exceptions import ToolFailed

from quorate.pydantic_ai.arguments import Arguments, added_fields
from quorate.pydantic_ai.runs import DurableAgentRun, run_of
from quorate.pydantic_ai.steps import valid_step_name
from quorate.worker.steps.adapters import Objection, base_of

APPROVE = "approve-"  # The start of the signal that answers a question.

# `other` is a step of a hook, or of a tool with `durable=False`. Only their code can replay it.
Kind = Literal["question", "result", "failure", "attempt", "child", "other"]

executing: ContextVar[Call | None] = ContextVar("quorate.tool", default=None)


def call_of(ctx: RunContext[Any], part: ToolCallPart) -> Call | None:
    """The `Call` for *part*. None outside a workflow, or if another tool has made the call."""
    responses = (item for item in reversed(ctx.messages) if isinstance(item, ModelResponse))
    ids = [call.tool_call_id for call in next(responses, ModelResponse([])).tool_calls]
    if (run := run_of(ctx)) is None or part.tool_call_id not in ids:
        return None
    return Call(run, ctx.run_step, ids.index(part.tool_call_id) + 1, part)


class Call:
    """A tool call. Its name has its *place* in the response, because its id may be any text."""

    def __init__(self, run: DurableAgentRun, turn: int, place: int, part: ToolCallPart) -> None:
        self.run, self.part = run, part
        self.name = f"tool {turn}.{place}"
        self.scope = f"{run.scope}/{self.name}"

    @property
    def unreached(self) -> list[str]:
        """The call's saved steps that this replay has not reached yet."""
        return self.run.steps.unreached(self.scope)

    @property
    def next_kind(self) -> Kind | None:
        """The kind of the first unreached step."""
        return next(map(self.kind_of, self.unreached), None)

    @property
    def has_begun(self) -> bool:
        """Whether an earlier run has called the tool at this point, without a further question."""
        return self.next_kind in ("result", "failure", "attempt", "child")

    @property
    def is_outdated(self) -> bool:
        """Whether the call has saved steps, but its tool now rejects its arguments, or is gone."""
        return self.part.tool_call_id in self.run.calls.outdated

    def local_name(self, step: str) -> str:
        """The name of *step* inside this call's scope."""
        return base_of(step).removeprefix(self.scope + "/")

    def kind_of(self, step: str) -> Kind:
        """Classify one of the call's saved steps."""
        saved, name = self.run.steps.saved[step], self.local_name(step)
        if "/" in name or saved.kind == "sleep":
            return "other"
        if saved.kind == "function" and saved.status == "completed":
            match self.run.steps.read(step):
                case {"value": str(signal)} if name == "ask" and signal.startswith(APPROVE):
                    return "question"
                case {"value": {"kind": str()}} if self._is_of_tool(name):
                    return "result"
            return "other"
        if not self._is_of_tool(name):
            return "other"
        if saved.kind == "task":
            return "child"
        return "attempt" if saved.position is None else "failure"  # None: the step has not ended.

    async def validate(
        self, tool: ToolDefinition, args: RawToolArgs, handler: WrapToolValidateHandler
    ) -> ValidatedToolArgs:
        """Validate the arguments. If saved steps show an earlier verdict, that verdict holds."""
        run, key = self.run, self.part.tool_call_id
        run.calls.outdated.discard(key)
        try:
            validated = await handler(args)
        except (ValidationError, ModelRetry, ToolFailed) as error:
            if not self._has_passed():
                if not isinstance(error, ToolFailed):
                    run.calls.invalid.add(key)
                raise
            run.calls.outdated.add(key)
            return self.part.args_as_dict()
        except Exception as error:
            # If a validator asks for approval, Pydantic AI raises a private class with the values.
            if (deferred := getattr(error, "validated_args", None)) is not None:
                self._restore_arguments(deferred, tool)
            raise
        if key in run.saved_verdicts.get("refused", ()) and not self.unreached:
            raise ModelRetry("")  # `conclude_turn` puts the saved message back.
        return self._restore_arguments(validated, tool)

    def objection(self, name: str, *, is_task: bool) -> Objection | None:
        """Why *name* must not start: it would repeat a retried call under another key."""
        steps = self.run.steps
        for step in steps.uncertain(self.scope):
            if step in steps.saved or "/" in self.local_name(step):
                continue
            is_other = not (steps.is_reached(step) or steps.was_discarded(name))
            is_child_now = is_task and self._was_function()
            if self._is_of_tool(self.local_name(step)) and (is_other or is_child_now):
                how = "may have had its effect, and the changed tool would have another step_key"
                return self.run.objection_to(step, how)
        return None

    def note_task(self) -> None:
        """Note that the tool became a task before this call, as a discarded step has no kind."""
        if self._was_function() and not (self.unreached or self.run.steps.uncertain(self.scope)):
            self.run.steps.note(f"{self.scope}/task", True)

    def warn_of_retry(self) -> None:
        """Warn if the workflow has ended with this call's failure, and its tool has changed."""
        run = self.run
        has_gone_on = any(f"{run.scope}/" not in step for step in run.steps.later_steps())
        if not (run.is_past(run.turn) or has_gone_on):
            run.steps.warn(
                f"the tool {self.part.tool_name!r} has changed since its call has failed. That"
                " call may have had its effect, so a resume stops with steps_changed: keep the"
                " former tool until the task has been resumed"
            )

    def warn_unless_saved(self, tool: ToolDefinition) -> None:
        """Warn if the call has returned without a step. Built-in tools have a `tool_kind`."""
        needs_step = tool.durable is not False and not tool.tool_kind
        if needs_step and not self.run.count_steps_in(self.scope):
            self.run.steps.warn(
                f"a call of the tool {tool.name!r} is no step, so it runs again in each replay:"
                " pass its toolset to Agent(toolsets=…), without a wrapper that makes the call"
                " itself. If it has no effect, give its ToolDefinition durable=False"
            )

    def _restore_arguments(
        self, validated: ValidatedToolArgs, tool: ToolDefinition
    ) -> ValidatedToolArgs:
        """Restore the arguments of the approval request. Stop if an unfinished call differs."""
        run, raw = self.run, self.part.args_as_dict()
        names = run.steps.in_scope(self.scope)
        questions = [
            step
            for step in names
            if self.local_name(step) == "ask" and self.kind_of(step) == "question"
        ]
        saved = run.steps.read(questions[0]).get("facts") if questions else None
        arguments = Arguments(raw, validated, tool)
        if values := run.calls.approval_arguments.get(self.name, saved):
            validated = arguments.restored(values)
        run.calls.arguments[self.name] = Arguments(raw, validated, tool)
        # A call that has its outcome or its child task cannot run with other arguments any more.
        if run.is_past(run.turn) or (names and self.kind_of(names[-1]) in ("result", "child")):
            return validated
        run.check_reading(self.part.tool_call_id, with_defaults=bool(questions))
        for path in arguments.changed:
            how = f"has a call whose approval was asked for with another value of {path!r}"
            run.stop(run.model_step, how)
        for path in arguments.overruled:
            run.steps.warn(
                f"a validator of the tool {tool.name!r} now gives another value of {path!r}. The"
                " call keeps the value that it had when its approval was asked for, which is"
                " wrong if the tool now expects another unit"
            )
        if saved is None:
            return validated
        for path in added_fields(arguments.saved_form(), saved):
            run.steps.warn(
                f"the tool {tool.name!r} has got the parameter {path!r} since its approval was"
                " asked for, so an approved call runs with a default that the question did not show"
            )
        return validated

    def _was_function(self) -> bool:
        """Whether the saved steps show that the tool was no `task_tool` at this call."""
        facts = self.run.saved_turn(self.run.turn).get("facts")
        was_task = facts is None or self.part.tool_name in facts.get("tasks", ())
        return not (was_task or self.run.steps.saved_note(f"{self.scope}/task"))

    def _has_passed(self) -> bool:
        """Whether earlier code has accepted the call. Stop if only that code could finish it."""
        steps, unreached = self.run.steps, self.unreached
        blocking = [step for step in unreached if self.kind_of(step) in ("attempt", "other")]
        blocking += [step for step in steps.uncertain(self.scope) if step not in steps.saved]
        for name in blocking:
            tool = self.part.tool_name
            self.run.stop(
                name, f"has begun, but the tool {tool!r} is gone or rejects its arguments"
            )
        return bool(unreached)

    def _is_of_tool(self, name: str) -> bool:
        """Whether the step *name* calls this tool. It lacks any prefix that a toolset has added."""
        return f"_{valid_step_name(self.part.tool_name)}".endswith("_" + name.removesuffix(" call"))
