"""Loads a student's function, and simulates nodes that follow it.

A grade comes only from what the cluster does. No verdict is compared with a model answer.
"""

from __future__ import annotations

import inspect
import runpy
import traceback
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from quorate.chaos.exercises import adapters, runs
from quorate.chaos.simulation.replay.recording import Recording
from quorate.chaos.simulation.runner import Report, Simulation
from quorate.cluster.errors import QuorateError

Rule = Callable[[Any, Any], object]
PROGRESS = "a connected majority commits entries"
ANSWERS = "your function must return True or False"


class Exercise(NamedTuple):
    """One rule to write."""

    function: str
    adapter: adapters.Adapter
    kept: tuple[runs.Run, ...]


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
}


class UnusableAnswer(QuorateError):
    """The student's file cannot be run, or lacks the function."""


def load(exercise: Exercise, file: Path) -> Rule:
    """Run *file*, and return its function.

    Raises:
        UnusableAnswer: the message says why, and shows the line of an exception.
    """
    try:
        rule: Rule | None = runpy.run_path(str(file)).get(exercise.function)
    except (Exception, SystemExit) as error:
        raise UnusableAnswer(_traceback(error)) from error
    try:
        inspect.signature(rule).bind(None, None)  # type: ignore[arg-type]  # None raises too.
    except TypeError:
        wanted = f"a function {exercise.function} with two parameters"
        raise UnusableAnswer(f"{file} must define {wanted}") from None
    assert rule is not None
    return rule


class Trial:
    """One run, in which all nodes follow the student's rule."""

    def __init__(self, exercise: Exercise, rule: Rule, run: runs.Run) -> None:
        self._exercise, self._rule, self._run = exercise, rule, run
        self._simulation = Simulation(run.plan)
        self.recording = Recording(self._simulation)
        self.traceback = ""  # Of an exception in the rule.

    def run(self) -> Report:
        """Run it up to the first violation."""
        if self._run.ends_with_majority:
            # A rule that always refuses breaks no other promise while the faults last.
            since = self._run.plan.seconds - runs.RECOVERY_SECONDS
            self._simulation.world.at(since + 0.5, self._expect_progress)
        with ExitStack() as stack:
            self._exercise.adapter(stack, self._ask, self._simulation.judge)
            return self.recording.run()

    def _expect_progress(self) -> None:
        judge, world = self._simulation.judge, self._simulation.world
        count, since = len(judge.ledger), world.now

        def check() -> None:
            if len(judge.ledger) == count:
                what = f"nothing was committed from {since:.1f} s to {world.now:.1f} s"
                judge.broken(PROGRESS, f"{what}. What did your function refuse, and why?")

        world.at(self._run.plan.seconds, check)

    def _ask(self, node: str, own: object, other: object) -> bool:
        judge = self._simulation.judge
        if judge.violations:
            return False
        call = f"{node}: {self._exercise.function}({own}, {other})"
        try:
            verdict = self._rule(own, other)
        except BaseException as error:  # noqa: BLE001 - Ctrl-C shows the line of an endless loop.
            self.traceback = _traceback(error)
            judge.broken(ANSWERS, f"{call} raised {error!r:.200}")
            return False
        if not isinstance(verdict, bool):
            judge.broken(ANSWERS, f"{call} returned {verdict!r:.200}")
            return False
        self.recording.note(f"{call} returned {verdict}")
        return verdict


def _traceback(error: BaseException) -> str:
    """Format *error* without the frames that have called the student's code."""
    frames = error.__traceback__
    while frames and frames.tb_frame.f_globals.get("__name__") in (__name__, "runpy"):
        frames = frames.tb_next
    return "".join(traceback.format_exception(type(error), error, frames)).rstrip()
