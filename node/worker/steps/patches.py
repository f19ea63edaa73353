"""The answers of `context.patched`, and the objections that keep a workflow on one path.

Code that does not ask for a saved patch is older than it, or has had it removed. It may go on only
if it makes all the steps that followed the patch. The answer is then *in doubt*, until code that
asks has found the one with which it makes all saved steps. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property

from quorate.cluster.state_machine.step_values import BEGUN_PREFIX, PATCH_PREFIX, TIMER_PREFIX
from quorate.node.worker.steps.journal import Journal, Saved, is_asked_for
from quorate.node.worker.steps.kinds import Single, StepsChanged


class OtherPath(StepsChanged):
    """A patch is in doubt, and the answer of this run does not lead to the saved steps."""


@dataclass(slots=True)
class _Patch:
    """A patch with a saved answer. Its later notes are the steps `patch:NAME:2` and so on."""

    answer: bool
    since: int  # The steps that were added after this depend on it.
    noted: bool | None  # The newest note. None says that code has gone on without asking.
    notes: int = 1
    is_in_doubt: bool = False


class Patches:
    """The patches that earlier runs have saved. *asked* has the steps that this run has made."""

    def __init__(self, journal: Journal, asked: Mapping[str, Single], failed_starts: int) -> None:
        self._saved = journal.steps
        self._asked = asked
        self._steps = sorted(journal.steps.items(), key=lambda item: item[1].added)
        self._by_name: dict[str, _Patch] = {}
        for name, saved in self._steps:
            if name.startswith(PATCH_PREFIX):
                self._read(name, saved)
        # Each run that is refused for its answers tries the next combination of them.
        doubted = (each for each in self._by_name.values() if each.is_in_doubt)
        for place, patch in enumerate(doubted):
            patch.answer ^= bool(failed_starts >> place & 1)
        self.doubts = sum(each.is_in_doubt for each in self._by_name.values())

    def answer(self, name: str) -> bool | None:
        """The answer for the step *name*, if an earlier run has saved one."""
        patch = self._by_name.get(name)
        return None if patch is None else patch.answer

    def objection(self) -> StepsChanged | None:
        """Why the run may be on another path than earlier ones, unless it makes further steps."""
        for name, patch in self._by_name.items():
            is_asked = name in self._asked
            if (patch.is_in_doubt or not is_asked) and (step := self._unmade(after=patch.since)):
                return (_other_path if is_asked else _lacking)(step, name, patch.answer)
        return None

    def take_notes(self) -> list[tuple[str, bool | None]]:
        """The steps to save, with their results, before the run starts a step."""
        notes = []
        for name, patch in self._by_name.items():
            answer = patch.answer if name in self._asked else None
            if answer is not patch.noted:
                patch.noted, patch.notes = answer, patch.notes + 1
                notes.append((f"{name}:{patch.notes}", answer))
        return notes

    def _read(self, name: str, saved: Saved) -> None:
        noted, first = saved.result(), PATCH_PREFIX + name.split(":")[1]
        patch = self._by_name.get(first)
        if patch is None:  # A patch is false because of steps that were saved before it.
            self._by_name[first] = _Patch(noted is True, saved.added if noted else 0, noted)
            return
        patch.noted, patch.notes, patch.is_in_doubt = noted, patch.notes + 1, noted is None
        patch.answer = patch.answer if noted is None else noted

    def _unmade(self, *, after: int) -> str | None:
        while self._steps and self._steps[-1][1].added > after:
            name, saved = self._steps[-1]
            name = name.removeprefix(BEGUN_PREFIX)
            step = self._asked.get(name)
            # Both paths may have a step of this name, each with another function.
            is_made = step is not None and step.inputs in (None, saved.inputs or step.inputs)
            if _is_of_code(name) and not is_made:
                return name
            self._steps.pop()
        return None


class FormerPatches(Patches):
    """Before the third version of replays, only the step that followed a true patch counts."""

    def objection(self) -> StepsChanged | None:
        for name, step in self._first_steps:
            if name not in self._asked and step not in self._asked:
                return _lacking(step, name, answer=True)
        return None

    def take_notes(self) -> list[tuple[str, bool | None]]:
        return []

    @cached_property
    def _first_steps(self) -> list[tuple[str, str]]:
        found = []
        for name, patch in self._by_name.items():
            later = (each for each, saved in self._steps if saved.added > patch.since)
            if patch.answer and (step := next(filter(_is_of_code, later), None)):
                found.append((name, step))
        return found


class Guesses:
    """The answers for patches that an earlier run may have passed without asking.

    Its code was older than the patches, or has had them removed. So a first try answers False, and
    a second True. If neither makes all the steps that ended after *position*, the code has dropped
    one of them, and the third try goes on with False.
    """

    def __init__(
        self, journal: Journal, asked: Mapping[str, Single], position: int, tries: int
    ) -> None:
        self.notes: list[Single] = []  # They are saved when nothing objects any more.
        self.answer, self._is_last = tries % 3 == 1, tries % 3 == 2
        self._asked = asked
        later = (
            name.removeprefix(BEGUN_PREFIX)
            for name, saved in journal.steps.items()
            if saved.position is None or saved.position > position
        )
        self._later = [*filter(_is_of_code, later)]

    def objection(self) -> StepsChanged | None:
        """Why the answer may be wrong, unless the run makes further steps."""
        step = None if self._is_last else self._unmade()
        return None if step is None else _other_path(step, self.notes[0].name, self.answer)

    def warn_of_unmade(self, warn: Callable[[str], None]) -> None:
        """Say so if the run goes on although it has not made all saved steps."""
        if step := self._unmade():
            warn(
                f"neither answer of the patch {self.notes[0].name.removeprefix(PATCH_PREFIX)!r}"
                f" leads to the saved step {step!r}, so it is false. That is right if the code has"
                " dropped that step"
            )

    def _unmade(self) -> str | None:
        while self._later and self._later[-1] in self._asked:
            self._later.pop()
        return self._later[-1] if self._later else None


def _is_of_code(name: str) -> bool:
    return is_asked_for(name) and not name.startswith(TIMER_PREFIX)


def _lacking(step: str, patch: str, answer: bool) -> StepsChanged:
    path, change = "new" if answer else "old", patch.removeprefix(PATCH_PREFIX)
    return StepsChanged(
        step,
        f"was saved on the {path} path of the patch {change!r}, which this code lacks. Newer"
        " workers can go on. If you have removed the patch, put the call of context.patched back",
    )


def _other_path(step: str, patch: str, answer: bool) -> StepsChanged:
    return OtherPath(
        step,
        f"was saved after code without the patch {patch.removeprefix(PATCH_PREFIX)!r} had gone on,"
        f" and the answer {answer} does not lead to it. The next run tries the other answer",
    )
