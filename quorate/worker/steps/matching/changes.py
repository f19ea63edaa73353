"""Finds the steps whose values have changed, and those that were saved under another name.

It compares their marks (`marks.py`), and does no I/O.
"""

from __future__ import annotations

import re
from collections import defaultdict
from functools import cached_property

from quorate.cluster.state_machine.step_values import CLEANUP
from quorate.worker.steps.core.journal import Journal, Saved, base_of, is_explicit_step
from quorate.worker.steps.kinds import Single, StepsChanged
from quorate.worker.steps.matching.marks import Marked, Marks

_OF_CHANGED = (
    "has other inputs than it was saved with, so it would get the result of another call. Take what"
    " differs between runs, such as the rows of a query or a fresh id, from a step. If the saved"
    ' result is right for these inputs too, give the task match_steps="number"'
)
_OF_SWAPPED = (
    "Loop in the same order in each run. If you have added or removed a step of this name, put that"
    " change behind context.patched"
)
_DIGITS = re.compile(r"\d+")


def family_of(name: str) -> str:
    """What the names of one loop have in common, even if they count its turns."""
    return _DIGITS.sub("", base_of(name))


class Changes:
    """The differences between the steps of one run and the saved ones."""

    changed: StepsChanged | None = None  # For the first step that has other values.
    _has_other_marks = False  # Whether any step has.

    def __init__(self, journal: Journal, made_steps: dict[str, Single]) -> None:
        self._journal = journal
        self._made_steps = made_steps
        self._given: set[int] = set()  # The ids of the changeable values that functions have got.
        self._new: list[tuple[str, str]] = []  # A new step, and the saved one that it may repeat.
        self._swapped: list[tuple[Single, str]] = []  # A step, and a saved one with its marks.

    def add(self, step: Single, marked: Marked, text: str, *, may_differ: bool) -> None:
        """Compare a step that has got its name and its digest. *text* is its marks as saved."""
        saved = self._journal.steps.get(step.name)
        if saved is None:
            if marked.is_identified and not self._journal.knows(step.name):
                self._note_new(step, marked)
        elif not (may_differ or self.changed) and self._differs(marked, saved.inputs, saved.marks):
            self.changed = StepsChanged(step.name, _OF_CHANGED)
        if step.kind == "function":
            if not may_differ and (self._has_other_marks or (saved and saved.marks != text)):
                self._note_swap(step, saved, text)
            self._given.update(map(id, marked.changeable))

    def repetition(self) -> StepsChanged | None:
        """The error while a new step equals a saved one to which the run has not come."""
        while self._new:
            new, former = self._new[-1]
            if former not in self._made_steps:
                renamed = {base_of(former): base_of(new)}
                return StepsChanged(
                    new,
                    f"would repeat the saved step {base_of(former)!r}, which has the same function"
                    f" and inputs. If it is that step, give the task renamed_steps={renamed}."
                    " Otherwise, put the change behind context.patched",
                )
            self._new.pop()
        return None

    def mix_up(self) -> StepsChanged | None:
        """The error while a step has all marks of a saved one whose own call lacks them."""
        while self._swapped:
            step, name = self._swapped[-1]
            if self._is_swap(step, self._made_steps.get(name)):
                how = f"is the call that was saved as {name!r}, so the order has changed"
                return StepsChanged(step.name, f"{how}. {_OF_SWAPPED}")
            self._swapped.pop()
        return None

    def _is_swap(self, step: Single, other: Single | None) -> bool:
        """*other* is this run's call of the saved step that has the marks of *step*."""
        if other is None:
            return step.has_other_marks
        if step.has_other_marks or not other.has_other_marks:
            return other.has_other_marks
        # Marks that several calls share may follow a counter, which the replay has not advanced.
        return sum(made.sent_inputs == other.sent_inputs for made in self._made_steps.values()) == 1

    def _note_swap(self, step: Single, saved: Saved | None, marks: str) -> None:
        if saved is not None and (old := Marks.parse(saved.marks)):
            # Other rules judge the values, so only the function and its object count here.
            step.has_other_marks = marks.split(".")[-2:] != [old.code, old.owner]
        self._has_other_marks |= step.has_other_marks
        may_be_swapped = self._has_other_marks and (saved is None or step.has_other_marks)
        if may_be_swapped and (name := self._by_marks.get((family_of(step.name), marks))):
            self._swapped.append((step, name))

    def _note_new(self, step: Single, marked: Marked) -> None:
        if not self._unmade:
            return
        key = _key(step.kind, step.inputs, marked.marks.beside(step.inputs or ""))
        unmade = self._unmade.get((key, step.undoes), [])
        while unmade and unmade[-1][0] in self._made_steps:
            unmade.pop()
        for name, marks in unmade:
            is_other = base_of(name) != base_of(step.name) and name not in self._made_steps
            if is_other and not self._differs(marked, step.inputs, marks):
                self._new.append((step.name, name))
                return

    def _differs(self, marked: Marked, digest: str | None, saved_marks: str) -> bool:
        """Whether as many values as were saved are not the saved ones."""
        saved = Marks.parse(saved_marks)
        if saved is None or digest is None or saved.number != marked.marks.number:
            return False
        marks = marked.marks.beside(digest)
        # 1. Two steps get the same list, and the function of the first one fills it.
        # 2. A replay skips that function, so the second step gets the list without those items.
        is_shared = not self._given.isdisjoint(map(id, marked.changeable))
        return marks.fixed != saved.fixed or not (is_shared or marks.changeable == saved.changeable)

    @cached_property
    def _by_marks(self) -> dict[tuple[str, str], str]:
        steps = self._journal.steps.items()
        return {(family_of(name), saved.marks): name for name, saved in steps if saved.marks}

    @cached_property
    def _unmade(self) -> dict[tuple[str | None, bool], list[tuple[str, str]]]:
        """The names and marks of the steps that may have had an effect."""
        journal = self._journal
        unmade = defaultdict(list)
        for name, saved in journal.steps.items():
            if name in self._made_steps or saved.status == "cancelled":
                continue
            if is_explicit_step(name) and (marks := Marks.parse(saved.marks)):
                undoes = saved.compensates not in (None, CLEANUP)
                unmade[_key(saved.kind, saved.inputs, marks), undoes].append((name, saved.marks))
        for name, digest in journal.resumable.items():
            unmade[digest, False].append((name, journal.marks[name]))
        return unmade


def _key(kind: str, digest: str | None, marks: Marks) -> str | None:
    """What a step keeps when it is renamed. A child's digest also knows its former types."""
    return digest if kind == "task" else f"{marks.number}.{marks.fixed}.{marks.code}"
