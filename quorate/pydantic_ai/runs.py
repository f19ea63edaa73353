"""Tracks one run of an agent, and stops a replay whose changed code contradicts the saved steps.

A workflow replays its handler from the start, so one agent run may execute many times. A *turn* is
one request to the model, its response, and the tool calls in that response. A turn is:

- *new*, if no response is saved for it;
- *open*, if its response is saved, and the current code decides what follows;
- *past*, if the next request or the end of the agent run is saved. The current code may neither
  add a call to it, nor skip one of its saved calls.

A *legacy* turn was saved by Quorate 0.5.0, which saved no `Facts`, no ends and no timeouts.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, NoReturn

from pydantic import TypeAdapter
from pydantic_ai import ModelRequest, ModelRequestPart, RunContext, ToolReturnPart
from pydantic_ai.exceptions import RunTimedOut, UsageLimitExceeded, UserError
from pydantic_ai.messages import RetryFeedbackPart

from quorate.pydantic_ai import errors
from quorate.pydantic_ai.arguments import Arguments
from quorate.pydantic_ai.readings import TEXT, Reading, change_between
from quorate.pydantic_ai.steps import Facts, workflow_context
from quorate.worker.context import GiveUp
from quorate.worker.retry import Retry
from quorate.worker.steps.adapters import Objection, Steps
from quorate.worker.steps.errors import is_saved

_ADVICE = (
    "Keep the former agent for workflows that have begun: choose it with context.patched at the"
    " start of the handler"
)
# Only steps with these prefixes are checked. Others, such as listing the tools, have no effect.
_CALL_PREFIXES = ("model ", "tool ", "output ")
_CACHED_TURNS = 3  # The previous turn, the current one and the next.
_MODEL_STEP = re.compile(r" \d+/model \d+#")
_PART: TypeAdapter[ModelRequestPart] = TypeAdapter(ModelRequestPart)

_current: ContextVar[DurableAgentRun | None] = ContextVar("quorate.agent", default=None)


def run_of(ctx: RunContext[Any]) -> DurableAgentRun | None:
    """The agent run of *ctx*, or None if the caller is not where it can make steps."""
    run = _current.get()
    return run if run and run.id == ctx.run_id and workflow_context() else None


class _Ending(Enum):
    """How the agent run has ended in an earlier replay, according to its saved end note."""

    NONE = auto()
    SUCCESS = auto()
    FAILURE = auto()


@dataclass
class TurnCalls:
    """What is known of the tool calls in the current turn. Each turn begins with an empty one."""

    # By `tool_call_id`.
    invalid: set[str] = field(default_factory=set)  # They have failed validation.
    outdated: set[str] = field(default_factory=set)  # They fail it now, but have saved steps.
    # By `Call.name`.
    arguments: dict[str, Arguments] = field(default_factory=dict)
    approval_arguments: dict[str, dict[str, Any]] = field(default_factory=dict)  # As saved.
    # The full names of the unsaved steps that were awaited.
    new_steps: set[str] = field(default_factory=set)


class DurableAgentRun:
    """One call of `Agent.run` in a workflow, during one replay.

    Create it inside the scope of its steps, once they are loaded, and run the agent in `entered`.
    Each turn goes from `begin_turn` to `conclude_turn`, unless the agent run ends in it.
    """

    def __init__(self, steps: Steps, run_id: str | None) -> None:
        self.steps = steps
        self.id = run_id
        # The prefix of its steps' names. `scoped` joins the scope and a name with another slash.
        self.scope = steps.scoped("/").removesuffix("//")
        self.end_name = f"{self.scope}/end"  # The note that saves how it has ended.

        # The whole agent run, in this replay.
        self.has_timeout = False  # Whether it has a deadline, perhaps that of an outer agent.
        self.interrupted_tools: set[str] = set()  # Only those with steps or a child task.
        self._has_failed = False  # Whether it has raised an error. A hook may still recover.

        # The next request to the model.
        self.tool_names: set[str] = set()  # The tools that the agent has.
        self.task_tool_names: set[str] = set()  # The subset that `task_tool` has made.
        self.request_seconds: float | None = None  # Its `request_timeout`.
        self.next_facts = Facts()  # What its step will save besides the response.

        # The current turn.
        self.turn = 0  # Counted from 1. It is 0 before the first request.
        self.calls = TurnCalls()
        self.readings: dict[str, Reading] = {}  # How the current code reads the response.
        self.held_text = ""  # The response's text, if it is emitted only once it is accepted.
        self.is_verbatim = False  # Whether the validators have accepted the output unchanged.

        # What earlier replays have saved. The first three never change.
        self._end_note = end = steps.saved_note(self.end_name)
        self._success = end.result() if end and end.status == "completed" else {}
        self._ending = _Ending.NONE
        if end is not None:
            self._ending = _Ending.SUCCESS if self._success else _Ending.FAILURE
        self._saved_turns: dict[int, dict[str, Any]] = {}  # The cache of `saved_turn`.

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Check each new step of the block, and save how the agent run ends."""
        outer = _current.get()
        _current.set(self)
        try:
            with self.steps.guard(self._objection):
                yield
        except Exception as error:
            self.check_error(error)  # A hook may have raised it after `on_run_error`.
            if isinstance(error, RunTimedOut):
                for tool in sorted(self.interrupted_tools):
                    self.warn_of_timeout(tool)
            self._save_error(error)
            raise
        else:
            self._stop_if_skipped(self.steps.unreached(self.scope))
            if self._ending is _Ending.FAILURE:
                self.stop(self.model_step, "has ended its agent with an error, but would not now")
            end = {"turns": self.turn, "verbatim": self.is_verbatim, "recovered": self._has_failed}
            self.steps.note(self.end_name, end)
        finally:
            _current.set(outer)

    # What is saved.

    @property
    def model_step(self) -> str:
        """The name of the step for the current turn's request."""
        return next(iter(self._request_steps(self.turn)), f"{self.scope}/model {self.turn}#1")

    def is_past(self, turn: int) -> bool:
        """Whether an earlier replay has continued after *turn*."""
        return self._ending is not _Ending.NONE or bool(self._request_steps(turn + 1))

    def saved_turn(self, turn: int) -> dict[str, Any]:
        """The saved result of the request of *turn*. It is empty if the turn is new."""
        if turn not in self._saved_turns:
            names = self._request_steps(turn)
            completed = [name for name in names if self.steps.saved[name].status == "completed"]
            self._saved_turns[turn] = self.steps.read(completed[-1]) if completed else {}
            self._saved_turns.pop(turn - _CACHED_TURNS, None)
        return self._saved_turns[turn]

    def is_legacy(self, turn: int) -> bool:
        """Whether Quorate 0.5.0 has saved *turn*."""
        saved = self.saved_turn(turn)
        return bool(saved) and "facts" not in saved

    @property
    def saved_verdicts(self) -> Facts:
        """The next turn's saved facts, which say what was rejected in the current turn."""
        facts: Facts = self.saved_turn(self.turn + 1).get("facts", {})
        return facts

    @property
    def has_ended_verbatim(self) -> bool:
        """Whether an earlier replay has returned this turn's output as the model gave it."""
        return bool(self._success.get("verbatim") and self._success["turns"] == self.turn)

    def count_steps_in(self, scope: str) -> int:
        """How many steps, saved or new, the tool call with this *scope* has reached so far."""
        new = {name for name in self.calls.new_steps if name.startswith(f"{scope}/")}
        return len(new.union(filter(self.steps.is_reached, self.steps.in_scope(scope))))

    # The way from one turn to the next.

    def conclude_turn(self, request: ModelRequest) -> None:
        """Prepare the next *request*, whose parts may tell the model what was rejected.

        A saved rejection replaces the current wording. A new one is saved with the next request.
        """
        saved_rejections = self.saved_verdicts.get("retried", {})
        newly_invalid = self.calls.invalid - saved_rejections.keys()
        if "facts" in self.saved_turn(self.turn + 1) and newly_invalid:
            self.stop(self.model_step, "has a call that was valid, and that this code rejects")
        parts = list(request.parts)
        rejections = {}
        for index, part in enumerate(parts):
            key = _rejected_key(part)
            if key in saved_rejections:
                parts[index] = _PART.validate_python(saved_rejections[key])
            elif key is not None:
                rejections[key] = _PART.dump_python(part, mode="json", fallback=str)
        request.parts = parts
        self.next_facts = Facts()
        if rejections:
            self.next_facts = Facts(retried=rejections, refused=sorted(self.calls.invalid))
        self.calls = TurnCalls()

    def begin_turn(self, turn: int) -> None:
        """Move on to *turn*. Stop the replay if that would skip a saved call."""
        saved = self.steps.saved
        requests = self._request_steps(turn)
        if turn != self.turn and (previous := self._request_steps(self.turn)):
            start = saved[previous[0]].added
            end = saved[requests[0]].added if requests else float("inf")
            unreached = self.steps.unreached(self.scope)
            self._stop_if_skipped([name for name in unreached if start <= saved[name].added < end])
        if not requests and self._end_note is not None and self._end_note.status == "failed":
            failed = self._end_note.failure(self.end_name)
            if failed.exception_type == UsageLimitExceeded.__name__:  # The limit is higher now.
                raise UsageLimitExceeded(failed.error or "")
        self.turn = turn

    def check_reading(self, key: str, *, with_defaults: bool = False) -> None:
        """Stop the replay if the current code reads the saved call *key* differently.

        A dropped field always counts, and a changed default only *with_defaults*.
        """
        saved_turn = self.saved_turn(self.turn)
        if not saved_turn:
            return
        saved = saved_turn.get("facts", {}).get("readings", {}).get(key, {})
        current = self.readings.get(key, {})
        change = change_between(saved, current)
        for path in change.dropped:
            how = f"has the field {path!r}, which this code would drop"
            if not self.is_legacy(self.turn):
                self.stop(self.model_step, how)
            # A legacy turn has no readings, so the earlier code may have dropped the field too.
            self.steps.warn(f"the step {self.model_step!r} {how}")
        if not with_defaults:
            return
        for path in change.defaults:
            what = f"another default of {path!r}"
            if path not in current:
                what = f"{path!r}, which is now dropped or renamed, or has no fixed default"
            self.stop(self.model_step, f"has a call whose approval was asked for with {what}")

    def warn_of_timeout(self, tool: str) -> None:
        """Warn that a timed-out *tool* may still have its effect, unless the turn is past."""
        if not self.is_past(self.turn):
            self.steps.warn(
                f"a call of the tool {tool!r} has timed out, but may still have its effect: a"
                " cancel undoes nothing by itself, and cannot stop a plain function. Check the"
                " effect before the call is repeated"
            )

    def objection_to(self, name: str, how: str) -> Objection:
        """What a guard returns to keep a step from starting, with the message of `stop`."""
        return lambda: (name, f"{how}. {_ADVICE}")

    def stop(self, name: str, how: str) -> NoReturn:
        """End this replay with `steps_changed`. *how* says what is wrong with the step *name*."""
        self.steps.stop(name, f"{how}. {_ADVICE}")

    def _request_steps(self, turn: int) -> list[str]:
        return self.steps.in_scope(f"{self.scope}/model {turn}")

    def _is_call(self, name: str) -> bool:
        prefix = f"{self.scope}/"
        return name.startswith(prefix) and name.removeprefix(prefix).startswith(_CALL_PREFIXES)

    def _stop_if_skipped(self, unreached: list[str], how: str = "would go on without it") -> None:
        for name in filter(self._is_call, unreached):
            self.stop(name, f"is saved, but the agent {how}")

    def check_error(self, error: BaseException) -> None:
        """Record that the run has failed. Stop the replay if an earlier one got past this point."""
        if isinstance(error, GiveUp | Retry) or not isinstance(error, Exception):
            return
        self._has_failed = True
        unreached = self.steps.unreached(self.scope)
        kind = type(error).__name__
        if isinstance(error, RunTimedOut) or (is_saved(error) and not errors.is_final(error)):
            # The error has interrupted this turn's other calls, so their steps may be unreached.
            prefix = f"{self.scope}/tool {self.turn}."
            unreached = [name for name in unreached if not name.startswith(prefix)]
        self._stop_if_skipped(unreached, f"now fails before it, with {kind}")
        if self._ending is _Ending.SUCCESS and not self._success["recovered"]:
            self.stop(self.model_step, f"was the agent's answer, but it now fails with {kind}")

    def _save_error(self, error: Exception) -> None:
        if isinstance(error, UserError):  # Corrected code may go on.
            return
        is_past_legacy = self.is_legacy(self.turn) and self.steps.later_steps()
        ends_run = errors.is_final(error) or isinstance(error, RunTimedOut)
        if ends_run and not is_past_legacy:
            # Other messages may quote the conversation.
            text = str(error) if isinstance(error, UsageLimitExceeded) else type(error).__name__
            self.steps.note_failure(self.end_name, error, text)

    def _objection(self, name: str) -> Objection | None:
        """The guard for each unsaved step: notes it in `new_steps`, and may object to its start."""
        if not self._is_call(name):
            return None
        self.calls.new_steps.add(name)
        steps = self.steps
        # A legacy run has no saved end. It may have ended here with a timeout, or at a rejection
        # that no request has followed. Only the workflow's later steps show whether it has.
        is_legacy = self.is_legacy(self.turn) or self.is_legacy(self.turn - 1)
        has_unsent_facts = bool(self.next_facts) and not self._request_steps(self.turn)
        has_cause_to_end = self.has_timeout or has_unsent_facts
        may_have_ended = is_legacy and has_cause_to_end and not steps.was_retried
        if self.is_past(self.turn) or (may_have_ended and steps.has_waited_for_signal()):
            return self.objection_to(name, "is new, but that turn of the agent is over")
        # The new step may start only when the replay has reached these saved steps.
        call = name.removeprefix(f"{self.scope}/").partition("/")[0]
        required = steps.unreached(f"{self.scope}/{call}")
        is_retry = steps.was_retried and (steps.in_scope(self.scope) or steps.was_discarded(name))
        if not is_retry:
            later = steps.later_steps()
            required += later if may_have_ended else filter(_MODEL_STEP.search, later)

        def objection() -> tuple[str, str] | None:
            while required and steps.is_reached(required[-1]):
                required.pop()
            how = f"is saved, but the agent comes to {name!r} instead. {_ADVICE}"
            return (required[-1], how) if required else None

        return objection if required else None


def _rejected_key(part: ModelRequestPart) -> str | None:
    """The id of the call that *part* rejects, `TEXT` if it rejects a text, or else None."""
    if isinstance(part, ToolReturnPart) and part.outcome == "retried":
        return part.tool_call_id
    return TEXT if isinstance(part, RetryFeedbackPart) else None
