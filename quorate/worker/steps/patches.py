"""The answers of `context.patched`, and the checks that keep a workflow on one path.

Code that does not ask for a saved patch is older than it, or has had it removed. It may go on only
if it makes all the steps that followed the patch. The answer is then *unconfirmed*, until code
that asks has found the one with which it makes all saved steps. This module does no I/O.

A patch has no position: its answer returns at once, so adding one changes neither the order of
branches nor the names of timers. Instead, no step starts until the answer is saved. A new answer is
false if the run has not come to a saved step that ended after the last outcome that it got, or is
still open. It is also false if an earlier run has reacted to that outcome (`seen`), because a wait
for a signal saves no step.

These checks need a trace of each effect. So in a workflow with a patch, each function saves its
start, and a resume leaves a step `begun:…` for each one that it discards. Other code knows of no
patch. It saves its running functions when its worker stops, a resume leaves traces of those that
may have had an effect, and after a crash the lease says `other_code_was_cut_off`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

from quorate.base.values.step_values import BEGUN_PREFIX, NOTE_PREFIX, PATCH_PREFIX
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import Journal, Saved, is_explicit_step, is_handler_step
from quorate.worker.steps.core.unsaved import Backlog
from quorate.worker.steps.kinds import Note, Part, Single, StepsChanged
from quorate.worker.steps.versions import rules_of

if TYPE_CHECKING:
    from quorate.worker.steps.core.replay import Replay

# Code without a patch may be older or newer than it. If such a run was cut off at the patch, code
# that has it refuses this many starts, in 15 s, so that the other code can go on if it still runs.
CUT_OFF_STARTS_MAX = 4


class OtherPath(StepsChanged):
    """A patch is unconfirmed, and the answer of this run does not lead to the saved steps."""


class PatchAnswers:
    """What `context.patched` returns in one run. *made_steps* has the steps of that run."""

    is_used = False  # Whether this run or an earlier one has asked for a patch.
    saved: Patches | None = None  # Set if earlier runs have saved any.
    guesses: Guesses | None = None  # Set while this run has answers that may be wrong.
    unsaved: str | None = None  # No step may start before this answer is saved.

    def __init__(self, journal: Journal, made_steps: dict[str, Single], lease: Object) -> None:
        self._journal, self._made_steps, self._lease = journal, made_steps, lease
        self._failed_starts: int = lease.get("failed_starts", 0)

    def load(self) -> None:
        """Read the answers of a complete journal that has some."""
        kind = Patches if rules_of(self._lease).keeps_one_path else FormerPatches
        self.saved = kind(self._journal, self._made_steps, self._failed_starts)
        self.is_used = True

    def answer(self, replay: Replay, note: Single) -> bool:
        """The saved answer, or else a new one: False if an earlier run has come further."""
        self._made_steps[note.name] = note
        self.is_used = True
        if self.saved is not None and note.name in self.saved.by_name:
            note.value = self.saved.by_name[note.name].answer
        elif (has_steps := self._has_later_steps(replay)) and replay.rules.keeps_one_path:
            # The low bits of the count choose the answers of the unconfirmed patches.
            tries = self._failed_starts >> (len(self.saved.unconfirmed) if self.saved else 0)
            self.guesses = self.guesses or Guesses(
                self._journal, self._made_steps, replay.shown_position, tries
            )
            self.guesses.notes.append(note)
            note.value = self.guesses.answer
        else:
            note.value = not (has_steps or self._may_have_passed(replay, note.name))
            if replay.failure is None:
                self._save(note, replay.backlog)
        return bool(note.value)

    def conflict(self) -> StepsChanged | None:
        """Why the run may be on another path of a patch than earlier runs."""
        conflict = self.saved.conflict() if self.saved else None
        return conflict or (self.guesses.conflict() if self.guesses else None)

    def save_guesses(self, backlog: Backlog) -> None:
        """Save the answers with which the run has come to the end of the saved steps."""
        guesses, self.guesses = self.guesses, None
        assert guesses is not None, "the caller has checked that"
        if step := guesses.unmade():
            backlog.warn(
                f"neither answer of the patch {guesses.notes[0].name.removeprefix(PATCH_PREFIX)!r}"
                f" leads to the saved step {step!r}, so it is false. That is right if the code has"
                " dropped that step"
            )
        for note in guesses.notes:
            self._save(note, backlog)

    def note_alert(self, step: Single, backlog: Backlog) -> None:
        """Save that runs need not come to *step* after a retry."""
        if self.is_used:
            backlog.add(Note(_alert_note(step.name)), {"result": None})

    def _save(self, note: Single, backlog: Backlog) -> None:
        backlog.add(note, {"result": note.value})
        self.unsaved = note.name

    def _has_later_steps(self, replay: Replay) -> bool:
        """Whether the handler has yet to wait for a saved step that follows its last outcome."""
        parts = (step for step in replay.unawaited if isinstance(step, Part))
        unawaited = {single.name for part in parts for single in part.singles()}
        later = self._journal.after(replay.shown_position)
        if replay.rules.keeps_one_path:  # Another branch may wait for a retried step already.
            later = [name.removeprefix(BEGUN_PREFIX) for name in later]
        handler_steps = (name for name in later if is_handler_step(name.removeprefix(BEGUN_PREFIX)))
        return any(name not in self._made_steps or name in unawaited for name in handler_steps)

    def _may_have_passed(self, replay: Replay, patch: str) -> bool:
        """Whether an earlier run may have gone past *patch* without saving a step after it.

        If that is only a suspicion, this also fails the run, or warns once `CUT_OFF_STARTS_MAX`
        starts have failed.
        """
        seen, was_cut_off = self._journal.seen, self._lease.get("other_code_was_cut_off")
        if seen is not None and replay.shown_position <= seen:
            return True
        if replay.phases.steps == "live" or not (was_cut_off and replay.rules.keeps_one_path):
            return False
        if self._failed_starts < CUT_OFF_STARTS_MAX:
            how = "has no answer yet, and a run that may have had other code was cut off there"
            replay.fail(OtherPath(patch, how))
            replay.phases.take("freeze")
        else:
            replay.backlog.warn(
                f"the patch {patch.removeprefix(PATCH_PREFIX)!r} is false, because a run with other"
                " code, or without a --code-version, was cut off there, and may have begun the old"
                " path"
            )
        return True


@dataclass(slots=True)
class _Patch:
    """A patch with a saved answer. Its later notes are the steps `patch:NAME:2` and so on."""

    answer: bool
    since: int  # The steps that were added after this depend on it.
    noted: bool | None  # The newest note. None says that code has gone on without asking.
    notes: int = 1
    is_unconfirmed: bool = False


class Patches:
    """The patches that earlier runs have saved. *made_steps* has the steps of this run."""

    def __init__(
        self, journal: Journal, made_steps: Mapping[str, Single], failed_starts: int
    ) -> None:
        self._made_steps = made_steps
        self._steps = sorted(journal.steps.items(), key=lambda item: item[1].added)
        # A retry has discarded the failures that the alerts before it were for.
        retried = max(
            (step.added for name, step in self._steps if name.startswith(BEGUN_PREFIX)), default=0
        )
        self._before_retry = {name for name, step in self._steps if step.added < retried}
        self.by_name: dict[str, _Patch] = {}
        for name, saved in self._steps:
            if name.startswith(PATCH_PREFIX):
                self._read(name, saved)
        # Each run that is refused for its answers tries the next combination of them.
        self.unconfirmed = [patch for patch in self.by_name.values() if patch.is_unconfirmed]
        for place, patch in enumerate(self.unconfirmed):
            if (failed_starts >> place) & 1:  # Each patch has one bit of the count.
                patch.answer = not patch.answer

    def conflict(self) -> StepsChanged | None:
        """Why the run may be on another path than earlier ones, unless it makes further steps."""
        for name, patch in self.by_name.items():
            is_asked = name in self._made_steps
            if (patch.is_unconfirmed or not is_asked) and (step := self._unmade(after=patch.since)):
                if is_asked:
                    return _other_path(step, name, patch.answer)
                return _lacking(step, name, patch.answer)
        return None

    def take_notes(self) -> list[tuple[Note, bool | None]]:
        """The steps to save, with their results, before the run starts a step."""
        notes = []
        for name, patch in self.by_name.items():
            answer = patch.answer if name in self._made_steps else None
            if answer is not patch.noted:
                patch.noted = answer
                patch.notes += 1
                notes.append((Note(f"{name}:{patch.notes}"), answer))
        return notes

    def _read(self, name: str, saved: Saved) -> None:
        """Add a saved step of a patch: its answer `patch:NAME`, or a later note `patch:NAME:2`."""
        noted = saved.result()
        first = PATCH_PREFIX + name.split(":")[1]
        patch = self.by_name.get(first)
        if patch is None:
            # A patch is false because of steps that were saved before it, so all depend on it.
            since = saved.added if noted else 0
            self.by_name[first] = _Patch(answer=noted is True, since=since, noted=noted)
            return
        patch.noted = noted
        patch.notes += 1
        patch.is_unconfirmed = noted is None
        patch.answer = patch.answer if noted is None else noted

    def _unmade(self, *, after: int) -> str | None:
        """The newest step added *after* that the run has not made. Newer ones leave `_steps`."""
        while self._steps and self._steps[-1][1].added > after:
            name, saved = self._steps[-1]
            name = name.removeprefix(BEGUN_PREFIX)
            step = self._made_steps.get(name)
            # Both paths may have a step of this name, each with another function.
            is_made = step is not None and step.inputs in (None, saved.inputs or step.inputs)
            if is_explicit_step(name) and not (is_made or _alert_note(name) in self._before_retry):
                return name
            self._steps.pop()
        return None


class FormerPatches(Patches):
    """Before the third version of replays, only the step that followed a true patch counts."""

    def conflict(self) -> StepsChanged | None:
        for name, step in self._first_steps:
            if name not in self._made_steps and step not in self._made_steps:
                return _lacking(step, name, answer=True)
        return None

    def take_notes(self) -> list[tuple[Note, bool | None]]:
        return []

    @cached_property
    def _first_steps(self) -> list[tuple[str, str]]:
        first_steps = []
        for name, patch in self.by_name.items():
            later = (other for other, saved in self._steps if saved.added > patch.since)
            if patch.answer and (step := next(filter(is_explicit_step, later), None)):
                first_steps.append((name, step))
        return first_steps


class Guesses:
    """The answers for patches that an earlier run may have passed without asking.

    Its code was older than the patches, or has had them removed. So a first try answers False, and
    a second True. If neither makes all the steps that ended after *position*, the code has dropped
    one of them, and the third try goes on with False.
    """

    def __init__(
        self, journal: Journal, made_steps: Mapping[str, Single], position: int, tries: int
    ) -> None:
        self.notes: list[Single] = []  # They are saved when no conflict is left.
        turn = tries % 3  # Which of the three tries this is, from 0.
        self.answer = turn == 1
        self._is_last = turn == 2
        self._made_steps = made_steps
        later = (name.removeprefix(BEGUN_PREFIX) for name in journal.after(position))
        self._later = [*filter(is_explicit_step, later)]

    def conflict(self) -> StepsChanged | None:
        """Why the answer may be wrong, unless the run makes further steps."""
        step = None if self._is_last else self.unmade()
        return None if step is None else _other_path(step, self.notes[0].name, self.answer)

    def unmade(self) -> str | None:
        """A later saved step that the run has not made."""
        while self._later and self._later[-1] in self._made_steps:
            self._later.pop()
        return self._later[-1] if self._later else None


def _alert_note(step: str) -> str:
    """The name of the note which says that *step* handles an exception, and undoes nothing."""
    return f"{NOTE_PREFIX}alert:{step.replace('#', ':')}"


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
