"""Predicts what a program would do to one saved task, by converting its data and by a dry run.

It has no rules of its own for data or for replays: it compares what the worker's code has done with
what the cluster has saved. It does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from quorate.base.values.step_values import (
    AFTER_FAILURE,
    BEGUN_PREFIX,
    DEPENDENCY_PREFIX,
    PATCH_PREFIX,
    REJECTION_PREFIX,
    RESUME,
    SIGNAL_PREFIX,
    TIMER_PREFIX,
    StepKind,
    StepStatus,
    base_of,
)
from quorate.cli.checking.findings import Finding
from quorate.cli.checking.local_run import LocalRun, Program, Start
from quorate.cli.checking.saved_tasks import SavedTask
from quorate.cli.checking.step_use import may_use_steps
from quorate.conversion.annotations import Annotation
from quorate.conversion.dropped_fields import dropped_fields
from quorate.conversion.step_results import without_types
from quorate.worker.context import NotStarted
from quorate.worker.outcomes import CANCELLED, Completed, Failed, Suspended
from quorate.worker.progress import Progress
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import Saved, is_explicit_step, is_handler_step
from quorate.worker.steps.errors import is_saved

RUN_SECONDS_MAX = 30.0
_NAMES_MAX = 3
_TIMEOUT_PREFIX = "timeout:"  # Of the sleep that limits a wait for a signal.
_NOT_RENAMED = (_TIMEOUT_PREFIX, PATCH_PREFIX, BEGUN_PREFIX)
_KINDS = {"function": "step", "task": "child", "sleep": "sleep"}  # Their names in messages.


def judge_data(program: Program, task: Object) -> list[Finding]:
    """Check the type and the data of a task, or of a schedule's task, as a worker would."""
    handler = program.handlers.get(task["type"])
    if handler is None:
        return [Finding("no_handler", "no handler has this type, so no worker would take it")]
    try:
        arguments = handler.bind(task["data"], task.get("argument"))
        handler.read(arguments)
        handler.read_checkpoint(Progress.read(task.get("progress")).checkpoint)
    except NotStarted as error:
        return [Finding("misfit", f"workers would refuse the data: {error}")]
    return [
        finding
        for name, value in arguments.items()
        for finding in _dropped(handler.annotations[name], value, "the data")
    ]


def can_start(findings: Iterable[Finding]) -> bool:
    """Whether a worker would call the handler, given the findings of `judge_data`."""
    return all(finding.kind not in ("no_handler", "misfit") for finding in findings)


async def judge_steps(program: Program, saved: SavedTask) -> tuple[list[Finding], LocalRun | None]:
    """Replay a workflow whose handler can start. Returns the findings, and the dry run."""
    handler = program.handlers[saved.task["type"]]
    if not may_use_steps(handler, saved):
        text = (
            "the handler takes no context now, so it would do all its work again. If it still"
            " uses steps, give it the parameter `context`, so that it can be checked"
        )
        return [Finding("repeats", text)], None
    run = LocalRun(program, saved)
    await run.run(RUN_SECONDS_MAX)
    is_plain = not (handler.has_context or run.made)
    if is_plain and isinstance(run.outcome, Completed) and any(map(_is_work, saved.steps)):
        text = "the handler makes no steps now, so it repeats its work"
        return [Finding("repeats", f"{text}: put the change behind context.patched")], run
    return judge_run(saved, run), run


def judge_run(saved: SavedTask, run: LocalRun) -> list[Finding]:
    """The findings of a dry run that has ended."""
    if reason := why_unchecked(run):
        return [Finding("unchecked", reason)]
    return list(dict.fromkeys(_Comparison(saved, run).findings()))


def why_unchecked(run: LocalRun) -> str | None:
    """Why a dry run says nothing about a real one, if that is so."""
    if run.missing_resources:
        name = run.missing_resources[0]
        return f"the code between steps needs the resource {name}: use --with-resources"
    if run.refused_calls:
        return f"the code between steps calls {run.refused_calls[0]!r}: move that into a step"
    if run.outcome is None:
        return f"the code between steps took more than {RUN_SECONDS_MAX:g} s"
    return None


def waits_of(run: LocalRun) -> list[str]:
    """The steps for which the task would be blocked after the run."""
    lists = run.outcome.fields.get("until", ()) if isinstance(run.outcome, Suspended) else ()
    return list(dict.fromkeys(name for names in lists for name in names))


def format_names(names: Iterable[str]) -> str:
    """The first few *names*, for a message."""
    first = list(islice(names, _NAMES_MAX + 1))
    is_cut = len(first) > _NAMES_MAX
    return ", ".join(map(repr, first[:_NAMES_MAX])) + (" and more" if is_cut else "")


def _format_bases(names: Iterable[str]) -> str:
    return format_names(dict.fromkeys(map(base_of, names)))


def _dropped(annotation: Annotation, value: object, place: str) -> Iterator[Finding]:
    for name in dropped_fields(annotation, value):
        yield Finding("dropped_field", f"the saved field {name} in {place} would be dropped")


def _is_work(step: Object) -> bool:
    return is_explicit_step(step["name"]) and step["kind"] != StepKind.SLEEP


def _has_effect(step: Object) -> bool:
    is_running = step["status"] == StepStatus.OPEN and step["kind"] == StepKind.TASK
    return bool(is_running or step["status"] == StepStatus.COMPLETED)


class _Comparison:
    """Compares the saved steps of a workflow with those that a dry run has made."""

    def __init__(self, saved: SavedTask, run: LocalRun) -> None:
        self._task = saved.task
        self._run = run
        self._steps = {step["name"]: step for step in saved.steps}
        self._unused = [  # The saved steps that the run has not made.
            step
            for name, step in self._steps.items()
            if is_handler_step(name) and name not in run.made and not name.startswith(TIMER_PREFIX)
        ]
        self._new = [start for start in run.starts if start.step.name not in self._steps]
        may_go_further = self._waits_for_dependencies() or self._has_timed_out()
        may_go_further |= RESUME in self._task["blocked_on"]  # A paused child has stopped anywhere.
        # Whether the earlier code had run as far as the saved steps allow.
        self._was_at_rest = self._task["status"] in ("blocked", "completed") and not may_go_further

    def findings(self) -> Iterator[Finding]:
        """Yield the findings. One that would stop the run hides those about its steps."""
        outcome = self._run.outcome
        yield from self._dropped_fields()
        for name, step in self._run.steps.added.items():
            if name.startswith(REJECTION_PREFIX):  # All that follows is a consequence.
                yield Finding("misfit", f"would reject a saved signal: {step['error']}")
                return
        if (unpatched := self._unpatched()) is not None:
            yield unpatched
            return
        if isinstance(outcome, Failed) and outcome != CANCELLED:
            failures = list(self._failure(outcome))
            yield from failures
            only_fails = all(failure.kind == "fails" for failure in failures)
            if self._task["status"] == "failed" and only_fails:
                yield from self._warnings()  # They may be about its retry.
            return
        if self._run.conflict is not None:  # The run only waits for its compensating children.
            yield Finding("stops", f"would stop: {self._run.conflict}")
            return
        yield from self._changed_steps()
        yield from self._warnings()

    def _changed_steps(self) -> Iterator[Finding]:
        """Report new steps in the wrong place and changed waits, or else ignored saved steps."""
        problems = [finding for finding in map(self._misplaced, self._new) if finding is not None]
        only_waits = all(start.step.name.startswith(_TIMEOUT_PREFIX) for start in self._new)
        # A wait for another signal brings a new timeout step. Report the wait, not that step.
        if self._was_at_rest and only_waits:
            problems = list(self._other_waits()) or problems
        yield from problems
        if self._unused and not problems:
            names = _format_bases(step["name"] for step in self._unused)
            warning = next(filter(None, map(self._rename_warning, self._new)), "")
            yield Finding("skips", f"would ignore the saved step {names}{warning}")

    def _warnings(self) -> Iterator[Finding]:
        for text in self._run.steps.warnings:
            yield Finding("warning", f"would get the warning: {text}")

    def _unpatched(self) -> Finding | None:
        """Report an unreached compensation. Unlike the worker's error, this advises a patch."""
        run = self._run
        missed = self._steps.get(run.unreached or "")
        if missed is None or (run.error is not None and str(run.error) != str(run.conflict)):
            return None
        if missed["compensates"] != AFTER_FAILURE:  # Fixed code may no longer raise the error.
            return None
        new = (name for name in run.made if is_explicit_step(name) and name not in self._steps)
        names = _format_bases(new)
        how = f"comes to the new step {names} before" if names else "does not come to"
        return Finding(
            "stops",
            f"would stop: the code {how} the saved compensation {base_of(missed['name'])!r}."
            " Put the change behind context.patched",
        )

    def _waits_for_dependencies(self) -> bool:
        """After a retry, the cluster may block a workflow for them before it runs."""
        return any(name.startswith(DEPENDENCY_PREFIX) for name in self._task["blocked_on"])

    def _has_timed_out(self) -> bool:
        """Whether an asyncio timeout has fired by this host's clock, and so opened a new path."""
        sleeps = (step for step in self._run.steps.added.values() if step["kind"] == StepKind.SLEEP)
        return any(sleep["status"] == "completed" for sleep in sleeps)

    def _dropped_fields(self) -> Iterator[Finding]:
        for name, returns in self._run.results.items():
            if name in self._steps:
                place = f"the step {base_of(name)!r}"
                result = without_types(self._steps[name]["result"])
                yield from _dropped(returns.annotation, result, place)

    def _failure(self, failed: Failed) -> Iterator[Finding]:
        """Report a failed run, unless it only snoozes or raises the saved error of a step."""
        run = self._run
        # Whether the earlier code got past the place where this run failed.
        has_passed = self._was_at_rest or self._unused_after(run.seen) is not None
        is_conflict = run.conflict is not None and str(run.conflict) == str(run.error)
        if has_passed or is_conflict or not failed.started:
            yield Finding("stops", f"would stop: {failed.error}")
        elif not (failed.is_snooze or (run.error is not None and is_saved(run.error))):
            yield Finding("fails", f"would fail after its saved steps: {failed.error}")

    def _unused_after(self, seen: int) -> Object | None:
        """The first unused step that was saved after the outcomes up to position *seen*."""
        if not self._unused:
            return None
        ended = (step for step in self._steps.values() if 0 < (step["position"] or 0) <= seen)
        latest = max((step["added"] for step in ended), default=0)
        return next((step for step in self._unused if step["added"] > latest), None)

    def _misplaced(self, start: Start) -> Finding | None:
        """The finding if earlier code has done the work of a new step, or has passed its place."""
        step = start.step
        new = f"{_KINDS[step.kind]} {base_of(step.name)!r}"
        # A new step without a digest of its inputs must not match a saved one that has None.
        same = (old for old in self._unused if Saved(old).inputs == (step.inputs or ""))
        if (former := next(filter(_has_effect, same), None)) is not None:
            name = base_of(former["name"])
            text = f"would repeat the saved step {name!r} as the {new}: add it to renamed_steps"
            return Finding("repeats", text)
        if (later := self._unused_after(start.seen)) is not None:
            place = f" where earlier code came to {base_of(later['name'])!r}"
        elif not self._was_at_rest:
            return None
        elif waits := _format_bases(self._task["blocked_on"]):
            place = f", only after the wait for {waits}"
        else:
            place = ", which the saved run did not have"
        warning = self._rename_warning(start)
        return Finding("late_step", f"would start the new {new}{place}{warning}")

    def _rename_warning(self, start: Start) -> str:
        """The warning for a new step that may be an unused one with another name and other inputs.

        A dry run ends at the new step, so it cannot tell whether the code asks for the other later.
        """
        step = start.step
        alike = [
            old
            for old in self._unused
            if old["kind"] == step.kind
            and old["status"] in (StepStatus.COMPLETED, StepStatus.OPEN)
            and not old["name"].startswith(_NOT_RENAMED)
        ]
        if not alike or step.name.startswith(_NOT_RENAMED):
            return ""
        later = self._unused_after(start.seen)
        former = base_of((later if later is not None and later in alike else alike[0])["name"])
        return (
            f". If {base_of(step.name)!r} is a new name for {former!r}, it would run twice:"
            " add that to renamed_steps"
        )

    def _other_waits(self) -> Iterator[Finding]:
        """Report a changed wait. Dropping a sleep or a child is harmless: both end on their own."""
        now = waits_of(self._run)
        lost = [name for name in self._task["blocked_on"] if name not in now]
        if not lost:
            return
        signals = [name for name in lost if name.startswith(SIGNAL_PREFIX)]
        new_waits = (name for name in now if name not in self._task["blocked_on"])
        is_replaced = any(map(self._is_unended, new_waits))
        if signals or is_replaced:
            other = _format_bases(now) or "nothing"
            before = _format_bases(lost)
            yield Finding("other_wait", f"waits for {before}, but the code waits for {other}")

    def _is_unended(self, name: str) -> bool:
        step = self._steps.get(name)
        return step is None or step["status"] == StepStatus.OPEN
