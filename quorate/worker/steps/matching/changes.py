"""Finds the steps whose values have changed, and the new steps that would repeat a saved one.

It compares their marks (`marks.py`), and does no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from functools import cached_property

from quorate.cluster.state_machine.step_values import BEGUN_PREFIX, CLEANUP
from quorate.worker.steps.core.journal import Journal, base_of, is_explicit_step
from quorate.worker.steps.kinds import Single, StepsChanged
from quorate.worker.steps.matching.marks import Marked, Marks

_OF_CHANGED = (
    "has other inputs than it was saved with, so it would get the result of another call. Take what"
    " differs between runs, such as the rows of a query or a fresh id, from a step. If the saved"
    ' result is right for these inputs too, give the task match_steps="number"'
)


class Changes:
    """The differences between the steps of one run and the saved ones."""

    changed: StepsChanged | None = None  # For the first step that has other values.

    def __init__(self, journal: Journal, made_steps: dict[str, Single]) -> None:
        self._journal = journal
        self._made_steps = made_steps
        self._given: set[int] = set()  # The ids of the changeable values that functions have got.
        self._new: list[tuple[str, str]] = []  # A new step, and the saved one that it may repeat.

    def add(self, step: Single, marked: Marked, *, may_differ: bool) -> None:
        """Compare a step that has got its name and its digest."""
        saved = self._journal.steps.get(step.name)
        if saved is None:
            if marked.is_identified and not self._is_known(step.name):
                self._note_new(step, marked)
        elif not (may_differ or self.changed) and self._differs(marked, saved.inputs, saved.marks):
            self.changed = StepsChanged(step.name, _OF_CHANGED)
        if step.kind == "function":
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

    def _is_known(self, name: str) -> bool:
        """Whether a retry has discarded a step of this name, which is thus no new name."""
        journal = self._journal
        is_begun = BEGUN_PREFIX + name in journal.steps
        return is_begun or name in journal.discarded or name in journal.resumable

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
