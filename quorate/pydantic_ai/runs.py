"""One run of an agent beside what earlier replays have saved of it. It keeps the past as it was.

A *turn* is one answer of the model with the calls in it. A turn is *past* once the next request or
the run's end is saved. Today's code may neither add a call to a past turn, nor pass a saved one by.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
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
_CALLS = ("model ", "tool ", "output ")  # Other steps, such as a list of tools, have no effect.
_OF_MODEL = re.compile(r" \d+/model \d+#")
_PART: TypeAdapter[ModelRequestPart] = TypeAdapter(ModelRequestPart)

_current: ContextVar[Run | None] = ContextVar("quorate.agent", default=None)


def run_of(ctx: RunContext[Any]) -> Run | None:
    """The run to which *ctx* belongs, if the caller can make its steps."""
    run = _current.get()
    return run if run and run.id == ctx.run_id and workflow_context() else None


class Run:
    """Create it inside the scope of its steps, once these are loaded."""

    turn = 0
    has_timeout = _has_failed = False
    request_seconds: float | None = None  # The `request_timeout` of the next request.
    held_text = ""  # Of the newest answer. It is emitted if that is accepted.
    is_verbatim = False  # Whether the validators have accepted the answer without a change.

    def __init__(self, steps: Steps, run_id: str | None) -> None:
        self.steps, self.id = steps, run_id
        self.scope = steps.scoped("/").removesuffix("//")
        self.end_name = f"{self.scope}/end"
        self.offered: set[str] = set()  # The names of the tools in this turn.
        self.tasks: set[str] = set()  # Those of them that `task_tool` has made.
        self.refused: set[str] = set()  # The calls of this turn that have not passed validation.
        self.unfit: set[str] = set()  # The saved ones that today's code would not let pass.
        self.readings: dict[str, Reading] = {}  # Of this turn's answer, by today's code.
        self.arguments: dict[str, Arguments] = {}  # Of this turn's calls, by their names.
        self.asked: dict[str, dict[str, Any]] = {}  # Likewise, as their questions have saved them.
        self.cut_off: set[str] = set()  # The tools with steps or a child that were interrupted.
        self.news = Facts()  # About the previous turn, for the step of the next request.
        self._end = end = steps.noted(self.end_name)
        self._success = end.result() if end and end.status == "completed" else {}
        self._answers: dict[int, dict[str, Any]] = {}
        self._awaited: set[str] = set()

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Guard the steps of the block, and save how it ends."""
        outer = _current.get()
        _current.set(self)
        try:
            with self.steps.guard(self._objection):
                yield
        except Exception as error:
            self.check_error(error)  # A hook may have raised it after `on_run_error`.
            for tool in sorted(self.cut_off) if isinstance(error, RunTimedOut) else ():
                self.warn_of_timeout(tool)
            self._save_error(error)
            raise
        else:
            self._check_made(self.steps.unmade(self.scope))
            if self._end and not self._success:
                self.stop(self.last_answer, "has ended its agent with an error, but would not now")
            ended = {"turns": self.turn, "verbatim": self.is_verbatim}
            self.steps.note(self.end_name, {**ended, "recovered": self._has_failed})
        finally:
            _current.set(outer)

    # What is saved.

    @property
    def last_answer(self) -> str:
        """The step of this turn's request."""
        return next(iter(self._requests(self.turn)), f"{self.scope}/model {self.turn}#1")

    def is_past(self, turn: int) -> bool:
        """Whether an earlier run has gone on after this *turn*."""
        return self._end is not None or bool(self._requests(turn + 1))

    def answer(self, turn: int) -> dict[str, Any]:
        """What an earlier run has saved for the request of this *turn*, if anything."""
        if turn not in self._answers:
            done = [e for e in self._requests(turn) if self.steps.saved[e].status == "completed"]
            self._answers[turn] = self.steps.read(done[-1]) if done else {}
            self._answers.pop(turn - 3, None)
        return self._answers[turn]

    def lacks_facts(self, turn: int) -> bool:
        """Whether Quorate 0.5.0 has saved this *turn*. It saved no ends and timeouts either."""
        return bool(answer := self.answer(turn)) and "facts" not in answer

    @property
    def verdicts(self) -> Facts:
        """What the model was told about this turn, if it has answered again since."""
        facts: Facts = self.answer(self.turn + 1).get("facts", {})
        return facts

    @property
    def has_ended_verbatim(self) -> bool:
        """Whether an earlier run has returned this turn's answer as the model gave it."""
        return bool(self._success.get("verbatim") and self._success["turns"] == self.turn)

    def count_steps_in(self, scope: str) -> int:
        """How many steps the call of this *scope* has made so far."""
        new = {each for each in self._awaited if each.startswith(f"{scope}/")}
        return len(new.union(filter(self.steps.is_made, self.steps.under(scope))))

    # The way from one turn to the next.

    def conclude_turn(self, request: ModelRequest) -> None:
        """Give *request* the former words for what was rejected, and note them for a new step."""
        verdicts, parts, retried = self.verdicts, list(request.parts), {}
        told = verdicts.get("retried", {})
        if "facts" in self.answer(self.turn + 1) and self.refused - told.keys():
            self.stop(self.last_answer, "has a call that was valid, and that this code rejects")
        for place, part in enumerate(parts):
            if (key := _key_if_retried(part)) in told:
                parts[place] = _PART.validate_python(told[key])
            elif key is not None:
                retried[key] = _PART.dump_python(part, mode="json", fallback=str)
        request.parts = parts
        self.news = Facts(retried=retried, refused=sorted(self.refused)) if retried else Facts()
        self.refused, self.unfit = set(), set()
        self.arguments, self.asked = {}, {}
        self._awaited.clear()

    def begin_turn(self, turn: int) -> None:
        """Stop if the request of this *turn* would leave a saved call behind."""
        steps, requests = self.steps, self._requests(turn)
        if turn != self.turn and (earlier := self._requests(self.turn)):
            first = steps.saved[earlier[0]].added
            last = steps.saved[requests[0]].added if requests else float("inf")
            names = (e for e in steps.under(self.scope) if first <= steps.saved[e].added < last)
            self._check_made([each for each in names if not steps.is_made(each)])
        if not requests and self._end is not None and self._end.status == "failed":
            failed = self._end.failure(self.end_name)
            if failed.exception_type == UsageLimitExceeded.__name__:  # The limit is higher now.
                raise UsageLimitExceeded(failed.error or "")
        self.turn = turn

    def check_reading(self, key: str, *, with_defaults: bool = False) -> None:
        """Stop if today's code gives the call *key* of a saved answer another meaning."""
        if not (answer := self.answer(self.turn)):
            return
        saved = answer.get("facts", {}).get("readings", {}).get(key, {})
        change = change_between(saved, self.readings.get(key, {}))
        for path in change.dropped:
            how = f"has the field {path!r}, which this code would drop"
            if not self.lacks_facts(self.turn):
                self.stop(self.last_answer, how)
            self.steps.warn(f"the step {self.last_answer!r} {how}")  # Perhaps it always has.
        for path in change.defaults if with_defaults else ():
            what = f"another default of {path!r}"
            if path not in self.readings.get(key, {}):
                what = f"{path!r}, which is now dropped or renamed, or has no fixed default"
            self.stop(self.last_answer, f"has a call whose approval was asked for with {what}")

    def warn_of_timeout(self, tool: str) -> None:
        """Say what a timeout of this turn means for a *tool* that has steps or a child."""
        if not self.is_past(self.turn):
            self.steps.warn(
                f"a call of the tool {tool!r} has timed out, but may still have its effect: a"
                " cancel undoes nothing by itself, and cannot stop a plain function. Check the"
                " effect before the call is repeated"
            )

    def objection_to(self, name: str, how: str) -> Objection:
        """Like `stop`, for a guard."""
        return lambda: (name, f"{how}. {_ADVICE}")

    def stop(self, name: str, how: str) -> NoReturn:
        """End the workflow's run with `steps_changed`."""
        self.steps.stop(name, f"{how}. {_ADVICE}")

    def _requests(self, turn: int) -> list[str]:
        return self.steps.under(f"{self.scope}/model {turn}")

    def _is_call(self, name: str) -> bool:
        return name.startswith(self.scope + "/") and name[len(self.scope) + 1 :].startswith(_CALLS)

    def _check_made(self, unmade: list[str], how: str = "would go on without it") -> None:
        for name in filter(self._is_call, unmade):
            self.stop(name, f"is saved, but the agent {how}")

    def check_error(self, error: BaseException) -> None:
        """Stop if earlier runs have come further than this one, which fails with *error*."""
        if isinstance(error, GiveUp | Retry) or not isinstance(error, Exception):
            return
        self._has_failed = True
        unmade, kind = self.steps.unmade(self.scope), type(error).__name__
        if isinstance(error, RunTimedOut) or (is_saved(error) and not errors.is_final(error)):
            # It has cut the other calls of this turn off, wherever they were.
            unmade = [e for e in unmade if not e.startswith(f"{self.scope}/tool {self.turn}.")]
        self._check_made(unmade, f"now fails before it, with {kind}")
        if self._success and not self._success["recovered"]:
            self.stop(self.last_answer, f"was the agent's answer, but it now fails with {kind}")

    def _save_error(self, error: Exception) -> None:
        if isinstance(error, UserError):  # Corrected code may go on.
            return
        is_old = self.lacks_facts(self.turn) and self.steps.later()
        if (errors.is_final(error) or isinstance(error, RunTimedOut)) and not is_old:
            # Other messages may quote the conversation.
            text = str(error) if isinstance(error, UsageLimitExceeded) else type(error).__name__
            self.steps.note_failure(self.end_name, error, text)

    def _objection(self, name: str) -> Objection | None:
        """Why the unsaved step *name* must not start."""
        if not self._is_call(name):
            return None
        self._awaited.add(name)
        steps = self.steps
        # Without a saved end, only what has followed shows that the run was over.
        is_unsure = self.lacks_facts(self.turn) or self.lacks_facts(self.turn - 1)
        is_unsure &= self.has_timeout or (bool(self.news) and not self._requests(self.turn))
        is_unsure &= not steps.was_retried
        if self.is_past(self.turn) or (is_unsure and steps.has_waited_for_signal()):
            return self.objection_to(name, "is new, but that turn of the agent is over")
        call = name[len(self.scope) + 1 :].partition("/")[0]
        owed = steps.unmade(f"{self.scope}/{call}")
        if not (steps.was_retried and (steps.under(self.scope) or steps.was_discarded(name))):
            owed += [each for each in steps.later() if is_unsure or _OF_MODEL.search(each)]

        def objection() -> tuple[str, str] | None:
            while owed and steps.is_made(owed[-1]):
                owed.pop()
            how = f"is saved, but the agent comes to {name!r} instead. {_ADVICE}"
            return (owed[-1], how) if owed else None

        return objection if owed else None


def _key_if_retried(part: ModelRequestPart) -> str | None:
    if isinstance(part, ToolReturnPart) and part.outcome == "retried":
        return part.tool_call_id
    return TEXT if isinstance(part, RetryFeedbackPart) else None
