"""Finds the waits that would get the outcome of a removed step or wait of the same name.

Code makes a step only after the outcomes that it has got. So a saved step that ended before one of
them was made at an earlier *place*: the code has moved it, or has removed it and uses its name
again. It is a move if earlier code has passed the new place, and made no further step of that name.
The same holds for a signal that an earlier run has read. This module does no I/O.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from functools import cached_property
from typing import TYPE_CHECKING

from quorate.cluster.state_machine.step_values import BEGUN_PREFIX, signal_step
from quorate.worker.steps.core.journal import (
    LATE_PREFIX,
    MARKS_SEPARATOR,
    Saved,
    base_of,
    is_explicit_step,
)
from quorate.worker.steps.kinds import Note, Single, Wait
from quorate.worker.steps.matching import callers
from quorate.worker.steps.matching.branches import Branches
from quorate.worker.steps.matching.marks import Marks

if TYPE_CHECKING:
    from quorate.worker.steps.core.replay import Replay

_OF_MOVED = (
    "was saved for an earlier place in the code, so this call may get the outcome of another. If"
    " you have removed or moved a step or a wait of this name, put that behind context.patched. If"
    ' the saved outcome is right here too, give the task match_steps="number"'
)


def note_if_late(replay: Replay, wait: Wait) -> None:
    """Save a note if the first *wait* that a run starts is new, and earlier runs came further."""
    journal, shown = replay.journal, replay.shown_position
    is_late = False
    if journal.newest is not None and journal.newest not in replay.matching.made_steps:
        is_late = (journal.steps[journal.newest].position or shown) >= shown
    if journal.reads and not is_late and shown <= (journal.seen or 0):
        is_late = any(replay.read.get(name, 0) < count for name, count in journal.reads.items())
    if is_late and not all(journal.knows(step.name) for step in wait.step.singles()):
        replay.backlog.add(Note(f"{LATE_PREFIX}{len(journal.steps)}"), {"result": None})


class Places:
    """The steps that one run has made at a later place than they were saved for."""

    def __init__(self, replay: Replay, branches: Branches) -> None:
        self._replay, self._journal, self._branches = replay, replay.journal, branches
        # A step, the saved one that must be made if it was moved, and whether its function differs.
        self._moved: list[tuple[str, str | None, bool]] = []
        replay.matching.objections.append(self._objection)

    def add_step(self, step: Single, saved: Saved) -> None:
        """Examine a step that has ended before an outcome that the handler has got."""
        # A retry keeps the reactions to a failure, and runs the step that has failed after them.
        if step.compensates or saved.compensates or step.is_alert or step.is_of_agent:
            return
        branches = self._branches
        owners = (branches.root, *branches.by_owner) if branches.has_others else ()
        if any(isinstance(owner, threading.Thread) for owner in owners):  # They have no order.
            return
        marks = (step.sent_inputs or "").partition(MARKS_SEPARATOR)[2]
        is_other = _code_of(saved.marks) not in (None, _code_of(marks))
        if self._reached(saved, is_other=is_other) > (saved.position or 0):
            last = self._last.get(base_of(step.name), step.name)
            may_be_moved = self._replay.is_replaying and not is_other
            self._add(step.name, last if may_be_moved else None, is_other=is_other)

    def add_signal(self, signal: str) -> None:
        """Examine a wait for a signal that an earlier run has read."""
        name = signal_step(signal, self._replay.read.get(signal, 0) + 1)
        saved = self._journal.steps.get(name)
        # No run waits for a branch that does I/O before it reads a signal.
        has_order = not self._branches.has_others
        if saved and has_order and self._reached(saved) > (self._journal.seen or 0):
            self._add(name, None)

    def _reached(self, saved: Saved, *, is_other: bool = False) -> int:
        """The position of the last outcome that has no good reason to come before *saved*."""
        replay = self._replay
        # A step that new code has added runs late, so it ends after the steps that follow it.
        if saved.added < self._journal.late:
            return replay.signal_position
        # Items may come in any order if each has a step name of its own.
        shown = self._journal.steps.get(replay.shown_name)
        has_siblings = shown is not None and len(self._names.get(_code_of(shown.marks), ())) > 1
        if has_siblings and not (is_other or self._is_fixed(replay.shown_name)):
            return replay.signal_position
        return replay.shown_position

    def _add(self, name: str, last: str | None, *, is_other: bool = False) -> None:
        if self._replay.phases.cancellation == "forward" and self._is_fixed(name):
            self._moved.append((name, last, is_other))

    def _is_fixed(self, name: str) -> bool:
        base = base_of(name).rpartition(":")[2]  # Without the prefix of a signal or its timeout.
        return callers.is_fixed(self._replay.matching.renamed.get(base, base))

    def _objection(self) -> tuple[str, str] | None:
        while self._moved:
            name, last, is_other = self._moved[-1]
            # A branch whose I/O has taken too long comes to its steps after later outcomes.
            is_excused = self._journal.has_skipped and not is_other
            if not (is_excused or last in self._replay.matching.made_steps):
                return name, _OF_MOVED
            self._moved.pop()
        return None

    @cached_property
    def _last(self) -> dict[str, str]:
        """For each name, the use with the highest number that earlier runs have come to."""
        known = (*self._journal.steps, *self._journal.discarded)
        names = filter(is_explicit_step, (name.removeprefix(BEGUN_PREFIX) for name in known))
        return {base_of(name): name for name in sorted(names, key=lambda name: (len(name), name))}

    @cached_property
    def _names(self) -> dict[str | None, set[str]]:
        """The names of the saved steps of each function. All children count as one function."""
        names = defaultdict(set)
        for name, saved in self._journal.steps.items():
            if saved.marks:
                names[_code_of(saved.marks)].add(base_of(name))
        return names


def _code_of(marks: str) -> str | None:
    parsed = Marks.parse(marks)
    return None if parsed is None else parsed.code
