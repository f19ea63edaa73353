"""Loads a student's function, and simulates nodes that follow it.

A grade comes only from what the cluster does. No verdict is compared with a model answer.
"""

from __future__ import annotations

import inspect
import runpy
import traceback
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from quorate.base.errors import QuorateError
from quorate.chaos.exercises import adapters, follower_log, runs
from quorate.chaos.simulation.invariants.raft import engine_of
from quorate.chaos.simulation.replay.recording import Detail, Recording, Step
from quorate.chaos.simulation.runner import CONVERGES, RECOVERS, Report, Simulation

Rule = Callable[[Any, Any], object]
PROGRESS = "a connected majority commits entries"
CATCHES_UP = "a connected node catches up"
_STANDSTILLS = (PROGRESS, CATCHES_UP, RECOVERS, CONVERGES)
REFUSALS_MAX = 5


def _read_verdict(result: object) -> bool:
    if not isinstance(result, bool):
        raise TypeError
    return result


class Exercise(NamedTuple):
    """One rule to write."""

    function: str
    adapter: adapters.Adapter
    scripted: tuple[runs.GradingRun, ...]
    returns: str = "True or False"
    read: Callable[[object], object] = _read_verdict  # Raises TypeError for any other result.


_BASICS = (runs.NO_FAULT, runs.LEADER_DIES)
EXERCISES = {
    "vote": Exercise(
        "grants_vote",
        adapters.impose_votes,
        (
            *_BASICS,
            runs.LAGGING_NODE,
            runs.ONE_ENTRY_BEHIND,
            runs.LONG_OLD_LOG,
            runs.TWO_CANDIDATES,
            runs.TWO_NEWER_CANDIDATES,
        ),
    ),
    "append": Exercise(
        "accepts_entries",
        adapters.impose_appends,
        (*_BASICS, runs.LAGGING_NODE, runs.CONFLICTING_LOG, runs.LATE_ENTRIES, runs.FIGURE_8),
    ),
    "commit": Exercise(
        "is_committed",
        adapters.impose_commits,
        (*_BASICS, runs.TWO_OF_FIVE_DIE, runs.LEADER_IN_MINORITY, runs.FIGURE_8),
    ),
    "log": Exercise(
        "append_entries",
        follower_log.impose_logs,
        (*_BASICS, runs.SLOW_CATCH_UP, runs.SLOW_REFUSAL, runs.LAGGING_NODE, runs.FIGURE_8),
        "a list of terms and a commit index, or None",
        follower_log.read_result,
    ),
}


class UnusableSolution(QuorateError):
    """The student's file cannot be run, or lacks the function."""


def load(exercise: Exercise, file: Path) -> Rule:
    """Run *file*, and return its function.

    Raises:
        UnusableSolution: the message says why, and shows the line of an exception.
    """
    try:
        rule: Rule | None = runpy.run_path(str(file)).get(exercise.function)
    except (Exception, SystemExit) as error:
        raise UnusableSolution(_traceback(error)) from error
    try:
        inspect.signature(rule).bind(None, None)  # type: ignore[arg-type]  # None raises too.
    except TypeError:
        required = f"a function {exercise.function} with two parameters"
        raise UnusableSolution(f"{file} must define {required}") from None
    assert rule is not None
    return rule


class Trial:
    """One run, in which all nodes follow the student's rule."""

    def __init__(self, exercise: Exercise, rule: Rule, run: runs.GradingRun) -> None:
        self._exercise, self._rule, self._run = exercise, rule, run
        self._simulation = Simulation(run.plan)
        self.recording = Recording(self._simulation)
        self.explanation = ""  # The traceback of an exception in the rule, or its last refusals.
        # For each node, the calls that were refused since it last accepted one.
        self._refused: defaultdict[str, dict[str, Step]] = defaultdict(dict)

    def run(self) -> Report:
        """Run the simulation until it ends or a promise is broken."""
        if self._run.ends_with_majority:
            # A rule that always refuses breaks no other promise while the faults last.
            since = self._run.plan.seconds - runs.RECOVERY_SECONDS
            self._simulation.world.at(since + 0.5, self._expect_progress)
        with ExitStack() as stack:
            self._exercise.adapter(stack, self._ask, self._simulation.judge)
            report = self.recording.run()
        if report.violations and report.violations[0].rule in _STANDSTILLS:
            self._explain_standstill()
        return report

    def _explain_standstill(self) -> None:
        """Highlight the rule's last refusals. They change no log, so the replay would skip them."""
        refused = [(call, step) for calls in self._refused.values() for call, step in calls.items()]
        newest = sorted(refused, key=lambda refusal: refusal[1].at)[-REFUSALS_MAX:]
        if not newest:
            return
        for call, step in newest:
            step.notes.remove(call)
            step.lines.append(call)
            step.detail = Detail.MAIN
        lines = [
            "Your function may be too strict. Which of these last refusals was not necessary?",
            *(f"At {step.at:.2f} s, {call}" for call, step in newest),
        ]
        self.recording.steps[-1].notes += lines
        self.explanation = "\n".join(lines)

    def _expect_progress(self) -> None:
        judge, world = self._simulation.judge, self._simulation.world
        count, since = len(judge.ledger), world.now

        def check() -> None:
            if len(judge.ledger) == count:
                what = f"nothing was committed from {since:.1f} s to {world.now:.1f} s"
                judge.broken(PROGRESS, what)
            world.after(runs.CATCH_UP_SECONDS, self._check_caught_up, max(judge.ledger, default=0))

        world.at(self._run.plan.seconds, check)

    def _check_caught_up(self, index: int) -> None:
        """Report nodes behind *index*. The simulation would need thousands of refusals to do so."""
        judge = self._simulation.judge
        for node in judge.nodes:
            engine = engine_of(node)
            if engine is not None and engine.commit_index < index:
                what = f"{node.name} has not committed entry {index}, although it has been"
                judge.broken(CATCHES_UP, f"{what} connected for {runs.CATCH_UP_SECONDS:g} s")

    def _ask(self, node: str, state: object, argument: object) -> object:
        judge, exercise = self._simulation.judge, self._exercise
        if judge.violations:
            return None
        call = f"{node}: {exercise.function}({state}, {argument})"
        promise = f"your function must return {exercise.returns}"
        try:
            returned = self._rule(state, argument)
        except BaseException as error:  # noqa: BLE001 - Ctrl-C shows the line of an endless loop.
            self.explanation = _traceback(error)
            judge.broken(promise, f"{call} raised {error!r:.200}")
            return None
        try:
            result = exercise.read(returned)
        except TypeError:
            judge.broken(promise, f"{call} returned {returned!r:.200}")
            return None
        note = f"{call} returned {result}"
        step = self.recording.note(note)
        if result:
            self._refused.pop(node, None)
        elif step is not None:
            self._refused[node][note] = step
        return result


def _traceback(error: BaseException) -> str:
    """Format *error* without the frames that have called the student's code."""
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__name__") in (__name__, "runpy"):
        frames = frames.tb_next
    return "".join(traceback.format_exception(type(error), error, frames)).rstrip()
