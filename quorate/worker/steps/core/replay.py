"""Decides what a run with steps does next: which waits end, what starts, and what is saved.

It has no I/O, clock or lock. `Engine` calls a method for each event, and then empties the lists of
things to do. `phases.py` has the phases. To *show* an outcome is to pass it to the handler.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from typing import Any

from quorate.base.errors import EncryptionError
from quorate.base.values.step_values import AFTER_FAILURE, CANCEL, STEPS_MAX, base_of
from quorate.conversion.results import ResultType
from quorate.conversion.scrubbing import NO_RUN
from quorate.worker.context import GiveUp, NotStarted, found_mistake
from quorate.worker.session.actions import Object
from quorate.worker.steps.core import saved_results
from quorate.worker.steps.core.journal import Journal, is_due
from quorate.worker.steps.core.phases import Event, Phases
from quorate.worker.steps.core.unsaved import Backlog, Unsaved
from quorate.worker.steps.errors import SavedError, StepFailed
from quorate.worker.steps.kinds import (
    Group,
    Loading,
    Part,
    Patch,
    Signal,
    Single,
    StepsChanged,
    Until,
    Wait,
)
from quorate.worker.steps.matching.matching import Matching
from quorate.worker.steps.step import Step
from quorate.worker.steps.versions import rules_of

AT_ONCE: Until = [[]]  # All steps of an empty list have ended, so the task wakes at once.
_IF_FALLBACK = ". If that block undoes nothing, put it inside `with context.compensating(False):`"


class Replay:
    """The state of one run."""

    # Defaults of the class, because most runs change few of them.
    failure: BaseException | None = None  # It fails the attempt once nothing runs.
    restart: Object | None = None  # Has the checkpoint, once the handler has asked to restart.
    effect: GiveUp | None = None  # The error if a step follows: see `effects.py`.
    ends_at_errors = False  # Whether a function's error ends the run, and is not saved.
    has_shown_failure = False  # Whether the handler's further steps may be a reaction to one.
    has_changes = False  # Whether any wait may have ended since all waits were last checked.
    shown_position = 0  # The highest position whose outcome the handler has got.
    latest = ""  # The name of the step whose outcome it got last.
    copied_bytes = 0  # Of the values of the functions that have not ended.
    # These three describe the latest call of `find_end`.
    _limit: float = math.inf
    _is_protected = False
    next_race: float = math.inf  # The position of the first race that the limit has left open.

    def __init__(self, journal: Journal, lease: Object, *, is_loaded: bool = True) -> None:
        """*is_loaded* says that the *journal* has all steps of earlier runs."""
        self.phases = Phases()
        self.journal = journal
        self.secrets = NO_RUN  # The workflow sets those of its run.
        self.saved = journal.steps
        self.rules = rules_of(lease)
        self.pauses = "pauses" in lease  # Whether the task itself does, after its last attempt.
        self.steps_pause = self.rules.pauses_steps and "attempts_stated" not in lease
        self.backlog = Backlog(journal)
        self.matching = Matching(journal, lease, self.rules, self.phases, self.backlog.warn)
        self.patches, self.record = self.matching.patches, self.matching.record
        self.unawaited: dict[Step[Any], None] = {}  # Made by the handler, but not waited for yet.
        self.read = self.record.read  # How many signals of each name the handler has read.
        self.waits: dict[Wait, None] = {}
        self.running: dict[Single, Wait] = {}  # The functions whose outcome matters.
        self.unhandled: list[SavedError] = []  # The failures shown since the last new step.
        # The things to do.
        self.to_run: deque[tuple[Single, Wait]] = deque()
        self.to_interrupt: list[Single] = []
        self.to_begin: list[Single] = []  # Running functions whose beginning is saved now.
        self._held: list[Unsaved] = []  # Final failures, until the functions beside them end.
        self._backing_off: dict[str, Single] = {}
        # The children that this run has cancelled. `_awaits_children` drops those that have ended.
        self._stopping: list[str] = []
        if CANCEL in self.saved:
            self.phases.take("request cancel")
        if "cluster_full" in lease:
            self.phases.take("leave")
        if is_loaded:
            self._load()

    def _load(self) -> None:
        self.phases.take("load")
        try:
            self.matching.load()
        except EncryptionError as error:
            self.phases.take("freeze")
            self.fail(NotStarted(f"the saved steps cannot be matched: {error}"))

    @property
    def is_replaying(self) -> bool:
        """Whether an earlier run has come further than this one has so far."""
        journal = self.journal
        if self.phases.steps != "replaying":
            return self.phases.steps == "loading"
        if journal.seen is not None and self.shown_position <= journal.seen:
            return True
        # Otherwise, it replays until it has made the newest saved step, or is past that one's end.
        if journal.newest is None or journal.newest in self.matching.made_steps:
            return False
        return self.shown_position < (self.saved[journal.newest].position or math.inf)

    def release(self) -> None:
        """Forget the steps of the run, which has ended."""
        self.matching.release()

    # Outcomes.

    def find_end(self, step: Part, limit: float = math.inf) -> int | None:
        """The position at which *step* has ended, if the handler may have its outcome.

        This decides the races in it that have ended up to the position *limit*.
        """
        self._limit = limit
        self._is_protected = step.is_protected
        self.next_race = math.inf
        try:
            position = None if self.matching.lacks_key else step.find_end(self, {})
        except StepsChanged as error:
            self.fail(error)
            return None
        except EncryptionError as error:
            self.refuse(step, error)
            return None
        return position if position is not None and self.may_have(step, position) else None

    def may_have(self, step: Part, position: int) -> bool:
        """Like `may_show`. A step that has completed in spite of the request shows that too."""
        if self.may_show(position):
            return True
        return self.rules.shows_late_results and step.has_outlasted_cancel(self)

    def may_show(self, position: int) -> bool:
        """Whether the handler may get an outcome at *position* despite a request to cancel."""
        if self.phases.cancellation != "cancelling" or self._is_protected:
            return True
        # 1. The task is cancelled while the handler waits for a step, so that wait raises.
        # 2. The step ends afterwards, and a replay finds both its outcome and the request.
        # 3. The replay must raise at the same wait, so it gets only what came before the request.
        request = self.saved.get(CANCEL)
        return request is None or position < (request.position or 0)

    def may_decide(self, position: int) -> bool:
        """Whether a race that has ended at *position* may cancel its losers now."""
        # 1. A replay knows the winner of a race, but another branch has an earlier outcome.
        # 2. In the first run, that branch went on while the race was still open.
        # 3. So the losers stay until the order of the waits has come to the winner's position.
        if position > self._limit:
            self.next_race = min(self.next_race, position)
        return position <= self._limit

    def settle(self, step: Part, limit: float = math.inf) -> bool:
        """Give *step* its outcome, if the handler may have it now."""
        if step.is_settled or self.phases.steps == "loading":
            return step.is_settled
        position = self.find_end(step, limit)
        if position is None or position > limit or self.phases.lease == "frozen":
            return False
        if self.record.pending and self.matching.holds_back(position):
            return False
        try:
            step.settle(self)
        except StepsChanged as error:
            self.fail(self.matching.mix_up() or error)
        except EncryptionError as error:
            self.refuse(step, error)
        # Adding a patch must not rename the timers after it.
        if type(step) not in (Patch, Loading):
            self.latest = step.name
        self.shown_position = max(self.shown_position, position)
        return step.is_settled

    def result_of(self, name: str, returns: ResultType) -> Any:
        """The saved result of a completed step, converted. Raises `Misfit` if it does not fit."""
        return saved_results.converted(self.saved[name], returns, self.rules, self.secrets)

    def review(self) -> list[Wait]:
        """Remove and return all waits that have ended, and start the others."""
        ended = []
        self.has_changes |= self.record.is_holding
        while self.has_changes:
            self.has_changes = False
            for wait in [candidate for candidate in self.waits if not candidate.is_cancelled]:
                if self.settle(wait.step):
                    del self.waits[wait]
                    ended.append(wait)
        self.start_all()
        return ended

    # Waits.

    def begin(self, wait: Wait) -> None:
        """Add a wait. It starts nothing yet."""
        self.waits[wait] = None
        wait.continues = not self.has_shown_failure or wait.is_harmless

    def abandon(self, wait: Wait) -> None:
        """Remove a wait whose asyncio task was cancelled, and interrupt its functions."""
        del self.waits[wait]
        functions = [step for step in wait.step.singles() if self.running.get(step) is wait]
        self.to_interrupt += functions

    def start_all(self) -> None:
        """Start the waits that have not started."""
        for wait in self.waits:
            if not (wait.is_started or wait.is_cancelled):
                self.start(wait)

    def start(self, wait: Wait) -> None:
        """Start the steps of a wait that `find_end` has left open, if they may start."""
        if not self._may_start or self.matching.conflict():
            return
        if self.matching.accepted:  # Until now, the old digests could have proved a mix-up.
            self.backlog.accepted |= self.matching.accepted
            self.matching.accepted.clear()
        if self.effect is not None:
            self.fail(self.effect)
            return
        if self.patches.guesses is not None:
            self.patches.save_guesses(self.backlog)
            return
        is_ending = self.phases.cancellation == "cancelling" or self.phases.handler == "closing"
        if is_ending and not self._owes(wait):
            return
        # 1. A branch is cancelled, so its wait is gone, but its function has not stopped yet.
        # 2. A compensation that started now could end before the effect that it must undo.
        if wait.step.is_protected and any(old not in self.waits for old in self.running.values()):
            return
        if wait.is_held or (self._stopping and self._awaits_children(wait)):
            return
        if isinstance(wait.step, Group) and (excess := self._excess(wait)):
            self.fail(excess)
            return
        wait.is_started = True
        self.phases.take("start")
        if not wait.continues:  # An earlier run may have saved a part of these steps.
            singles = wait.step.singles()
            unstarted = (part for part in singles if not (part.is_settled or part.is_started))
            wait.continues = any(single.name in self.saved for single in unstarted)
        for step in wait.step.unended():
            wait.is_remote |= type(step) is not Single or step.kind != "function"
            if type(step) is Single and not step.is_started and self._is_needed(step, wait):
                self._start_step(step, wait)

    def until(self) -> Until:
        """What the task must wait for, now that the run can do nothing more."""
        # A task without steps gets the step `cancel` when it is suspended.
        is_cancelling = self.phases.cancellation == "cancelling"
        if self.phases.lease != "working" or (is_cancelling and CANCEL not in self.saved):
            return AT_ONCE
        until = [list(self._stopping)] if any(map(self._awaits_children, self.waits)) else []
        if not (is_cancelling or self.phases.handler == "closing"):
            return until + [names for wait in self.waits for names in self._until_of(wait)]
        # The run is ending, so only cancelled children and the steps that must finish matter.
        children = self.journal.cancelled_children() if is_cancelling else []
        until += [children] if children else []
        for wait in filter(self._owes, self.waits):
            if wait.step.is_protected:
                until += self._until_of(wait)
            else:
                until += [[step.name] for step in wait.step.unended() if self._may_end(step, wait)]
        return until or AT_ONCE

    @property
    def has_work_left(self) -> bool:
        """Whether another run would go on, even if no step changed."""
        if self.phases.cancellation == "cancelling" and CANCEL not in self.saved:
            return True
        has_unstarted = bool(self.to_run) or not all(wait.is_started for wait in self.waits)
        return self.phases.lease == "frozen" or (self.phases.lease == "leaving" and has_unstarted)

    @property
    def owes_steps(self) -> bool:
        """Whether steps must still finish before a cancellation is shown, or the task ends."""
        return any(map(self._owes, self.waits))

    @property
    def waits_for_cluster(self) -> bool:
        """Whether the cluster may end a step or a backoff that the run waits for."""
        if self._backing_off or any(wait.is_remote for wait in self.waits):
            return True
        return bool(self._stopping) and any(map(self._awaits_children, self.waits))

    @property
    def _may_start(self) -> bool:
        is_held = self._held or self.patches.unsaved or self.phases.steps == "loading"
        return self.phases.lease == "working" and not is_held

    def _excess(self, wait: Wait) -> GiveUp | None:
        """The error for a group that cannot fit. The cluster would refuse only its last batch."""
        new = {
            step.name
            for step in wait.step.unended()
            if type(step) is Single and self._is_needed(step, wait)
            if not (step.is_racing and step.kind == "function")  # It may never start.
        }
        # The sum may count a step twice, but spares most groups the costly union.
        if len(self.saved) + len(self.backlog.steps) + len(new) <= STEPS_MAX:
            return None
        if (count := len(new.union(self.saved, self.backlog.steps))) <= STEPS_MAX:
            return None
        return found_mistake(
            f"steps_full: the task would have {count:,} steps, the limit is {STEPS_MAX:,}, so"
            f" {wait.step.name} starts none; submit independent items as separate tasks, or use"
            " restart between smaller groups"
        )

    def _until_of(self, wait: Wait) -> Until:
        return [] if wait.is_held or self._awaits_children(wait) else wait.step.until()

    def _awaits_children(self, wait: Wait) -> bool:
        """Whether cancelled children must stop before *wait* starts a compensation."""
        # 1. A child loses a race, or its branch is cancelled. That only asks the child to stop.
        # 2. The handler comes to a compensation, while the child may still have its effect.
        stopping = self._stopping
        while stopping and self._has_ended(stopping[-1]):
            stopping.pop()
        if wait.is_started or not stopping:
            return False
        new = (step for step in wait.step.singles() if step.name not in self.saved)
        return any(step.is_protected and step.undoes for step in new)

    def _has_ended(self, name: str) -> bool:
        return name in self.saved and self.saved[name].position is not None

    def _owes(self, wait: Wait) -> bool:
        """Whether *wait* has steps that must finish although the run is ending."""
        finishes = wait.must_finish and self.phases.cancellation != "cancelling"
        return wait.step.is_protected or any(
            step.is_protected or (finishes and step.kind == "function")
            for step in wait.step.unended()
            if type(step) is Single and step.position is None
        )

    def _may_end(self, step: Single | Signal, wait: Wait) -> bool:
        return isinstance(step, Signal) or (step.name in self.saved and self._is_needed(step, wait))

    def _is_needed(self, step: Single, wait: Wait) -> bool:
        """Whether *step* may run: a compensation always, others unless the run is ending."""
        is_owed = wait.must_finish or self.phases.handler != "closing"
        return bool(step.compensates) or (is_owed and self.phases.cancellation != "cancelling")

    def _start_step(self, step: Single, wait: Wait) -> None:
        saved = self.saved.get(step.name)
        if self.patches.saved and saved is None:
            for note, is_patched in self.patches.saved.take_notes():
                self.backlog.add(note, {"result": is_patched})
        if step.is_alert and saved is None:
            self.patches.note_alert(step, self.backlog)
        if step.kind != "function":
            if saved is None:
                step.is_started = True
                self.backlog.add(step, step.request, step.request_bytes, wait)
        elif saved is None or saved.position is None:
            step.is_started = True
            if saved is not None and saved.is_backing_off:
                self._backing_off[step.name] = step
            else:
                self.to_run.append((step, wait))

    # Failures.

    def show_failure(self, error: SavedError) -> None:
        """Note that the handler gets *error*, so its further steps may be a compensation."""
        self.has_shown_failure = True
        self.record.failures += 1
        self.unhandled.append(error)

    def reject(self, step: Single, error: SavedError) -> None:
        """Save that a signal does not fit, as the failure of *step*."""
        # Without an exception, the cluster would not count that a retry has discarded it.
        self.backlog.add(step, {"error": str(error), "exception": {"type": "ValueError"}})
        self.show_failure(error)

    def keep_failures(self) -> None:
        """Note that the handler adds a step, so a plain retry keeps the failures so far."""
        while self.unhandled:
            error = self.unhandled.pop()
            name = error.step if isinstance(error, StepFailed) else ""
            step = self.matching.made_steps.get(name)
            error.advise_after_reaction(name, undoes=step is not None and step.undoes)

    def refuse(self, step: Part, error: EncryptionError) -> None:
        """Leave the task to another worker. A handler that saw *error* might compensate for it."""
        self.fail(NotStarted(f"step {step.name!r}: {error}"))

    def fail(self, error: BaseException) -> None:
        """Fail the attempt when the running functions are saved. The first error counts."""
        if self.failure is None:
            self.failure = error
            self.phases.take("leave")

    # Functions.

    def next_function(self) -> tuple[Single, Wait] | None:
        """The function that must run next. `run_next` takes it."""
        while self.to_run and self._may_start:
            step, wait = self.to_run[0]
            if wait not in self.waits or wait.is_cancelled or not self._is_needed(step, wait):
                self._start_again([step])
            elif not (step.is_settled or step.is_needless):
                return step, wait
            self.to_run.popleft()
        return None

    def run_next(self) -> None:
        """Note that the next function is running."""
        step, wait = self.to_run.popleft()
        self.running[step] = wait

    def returned(self, step: Single, result: Any, size: int) -> None:
        """A running function has returned."""
        self.backlog.add(step, {"result": result}, size, self.running.pop(step))

    def gave_up(self, step: Single, fields: Object, size: int) -> None:
        """A running function has failed for good."""
        failed = Unsaved(step, fields, size, self.running.pop(step))
        # 1. A function fails for good while another one is still running.
        # 2. Once the failure is saved, the handler gets it, and may compensate for both.
        # 3. That must not overtake the other function, so the failure is held. A race cannot wait.
        if step.is_racing:
            self.backlog.steps[step.name] = failed
        else:
            self._held.append(failed)

    def release_held(self) -> None:
        """Save the final failures, if no function runs beside them any more."""
        while self._held and not self.running:
            failed = self._held.pop(0)
            self.backlog.steps[failed.step.name] = failed

    def backs_off(self, step: Single, fields: Object) -> None:
        """A running function has failed, and runs again when the cluster says so."""
        self.backlog.add(step, fields, len(fields["error"]), self.running.pop(step))
        self._backing_off[step.name] = step

    def waits_for_turn(self, step: Single) -> None:
        """The limits have not admitted a function. It begins anew when the cluster says so."""
        del self.running[step]
        if self.saved[step.name].is_backing_off:
            self._backing_off[step.name] = step
        else:
            self._start_again([step])

    def raised(self, step: Single, error: BaseException) -> None:
        """A running function has failed, and the task's next attempt runs it again."""
        del self.running[step]
        self.fail(error)

    def interrupted(self, step: Single) -> None:
        """A running function has stopped, because it was interrupted."""
        del self.running[step]
        if self.phases.cancellation == "cancelling" and not step.compensates:
            self.backlog.add(step, {"cancel": True})
        else:
            self._start_again([step])

    def _start_again(self, steps: list[Single]) -> None:
        """Let a wait for one of *steps*, if there is one, start it."""
        for step in steps:
            step.is_started = False
        for wait in self.waits:
            wait.is_started = False

    # Cancelling.

    def cancel(self, step: Single) -> None:
        """Cancel a step that is no longer needed, unless it has ended."""
        if step.is_settled or self._has_ended(step.name):
            return
        step.is_needless = True
        if step.copies is not None:
            step.copies.release()
        self._backing_off.pop(step.name, None)
        if self.running.pop(step, None) is not None:
            self.to_interrupt.append(step)
        elif step.name not in self.saved and (not step.is_started or self._withdraw(step)):
            # The cluster has never heard of the step, so there is nothing to save.
            step.drop()
            self.has_changes = True
            return
        queued = self.backlog.steps.get(step.name)
        if step.kind == "task" and self.rules.awaits_children:
            self._stopping.append(step.name)
        if step.kind == "sleep":
            self.backlog.needless.append(step)
        elif queued is None or "attempt" in queued.fields:  # A queued outcome is not replaced.
            self.backlog.add(step, {"cancel": True})

    def request_cancel(self) -> bool:
        """Note that the task is cancelled. Returns False if that was known."""
        if not self.phases.take("request cancel"):
            return False
        self.has_changes = True
        self.to_interrupt += [step for step in self.running if not step.compensates]
        self._withdraw_queued()
        return True

    def _withdraw_queued(self) -> None:
        """Take back the ordinary children and sleeps that are not sent yet."""
        for step, _fields, _size, wait, _ in list(self.backlog.steps.values()):
            if step.kind != "function" and wait is not None and not step.compensates:
                del self.backlog.steps[step.name]
                step.is_started = False

    def show_cancel(self) -> bool:
        """Let the cancellation hit the open waits, if its time has come. Later steps run."""
        if self.phases.cancellation != "cancelling" or CANCEL not in self.saved:
            return False
        if self.phases.lease == "frozen" or self.journal.cancelled_children() or self.owes_steps:
            return False
        if self.matching.holds_back(math.inf):  # The cancel has hit the open steps too.
            return False
        self.shown_position = max(self.shown_position, self.saved[CANCEL].position or 0)
        self._cancel_waits("show cancel", "a request to cancel")
        # 1. A wait raises before its step has started. The handler waits for that step again.
        # 2. If it ran now, a replay would get its result at the first wait. So it is cancelled.
        if self.rules.shows_late_results:
            for step in [single for wait in self.waits for single in wait.step.singles()]:
                if step.kind != "sleep" and not step.compensates:
                    self.cancel(step)
        return True

    def show_handler_failure(self) -> None:
        """Let the handler's failure hit the open waits as a cancellation does."""
        self._cancel_waits("show failure", "the failure of the handler")

    def _cancel_waits(self, event: Event, cause: str) -> None:
        self.phases.take(event)
        self.has_shown_failure = self.has_changes = True
        self.record.failures += 1
        self.warn_of_cut_compensations(cause, self.waits)
        for wait in self.waits:
            wait.is_cancelled = True

    def warn_of_cut_compensations(self, cause: str, waits: Iterable[Wait]) -> None:
        """Warn if one of the *waits* that *cause* ends is part of a compensation."""
        for wait in waits:
            for step in wait.step.unended():
                if step.undoes and not step.name.startswith("timeout:"):  # Its signal is named.
                    name = base_of(step.name)
                    text = f"{cause} has ended a compensation that waited for {name!r}"
                    may_be_fallback = step.compensates == AFTER_FAILURE and not step.is_protected
                    self.backlog.warn(text + _IF_FALLBACK if may_be_fallback else text)

    def _withdraw(self, step: Single) -> bool:
        """Take back a started step, if it has had no effect yet."""
        if step.kind == "function":
            # It may stay in `to_run`, because `next_function` skips a needless step.
            return any(queued_step is step for queued_step, _wait in self.to_run)
        queued = self.backlog.steps.get(step.name)
        if queued is None or queued.wait is None:
            return False
        del self.backlog.steps[step.name]
        return True

    # The cluster.

    def refused(self, batch: list[Unsaved], error: BaseException, *, continues: bool) -> None:
        """Fail the child or the sleep that is invalid. Any other refusal fails the attempt."""
        has_others = any(
            entry.step.kind != "function" and "error" not in entry.fields for entry in batch
        )
        # 1. The cluster refuses a whole batch because one child or sleep in it is invalid.
        # 2. The batch may also have results of functions, which must not run again.
        # 3. So it is sent again in halves, until the invalid step is alone and can fail by itself.
        if has_others:
            self.backlog.put_back(batch, continues=continues)
        if not (self.rules.fails_invalid_step and has_others and isinstance(error, GiveUp)):
            self.fail(error)
            queued = (*batch, *self.backlog.steps.values())
            self.to_interrupt += [entry.step for entry in queued if entry.is_beginning]
            self.backlog.keep_only_outcomes()
        elif len(batch) == 1:
            self.backlog.add(batch[0].step, {"error": str(error)}, wait=batch[0].wait)

    def put_off_unsaved(self, batch: list[Unsaved], *, continues: bool) -> list[Unsaved]:
        """Queue again what the cluster has left out of a request with `more`. Returns the rest."""
        saved = [entry for entry in batch if entry.step.name in self.saved]
        left_out = [entry for entry in batch if entry.step.name not in self.saved]
        self.backlog.put_off(left_out, continues=continues or bool(saved))
        # 1. The task is cancelled while these children are in a request, and not in the backlog.
        # 2. `request_cancel` has missed them, so the next request would start them.
        if self.phases.cancellation == "cancelling":
            self._withdraw_queued()
        return saved

    def load(self, pages: Iterable[Object]) -> None:
        """Add pages to the journal. The last one must have no `more`."""
        for page in pages:
            self.journal.read(page)
            if "cluster_full" in page:
                self.phases.take("leave")
            if self._backing_off:
                names = [step["name"] for step in page["steps"] if is_due(step)]
                due = [self._backing_off.pop(name) for name in names if name in self._backing_off]
                if due:
                    self._start_again(due)
        if self.patches.unsaved in self.saved:
            self.patches.unsaved = None
        if self.phases.steps == "loading":
            if CANCEL in self.saved:
                self.phases.take("request cancel")
            self._load()
        self.has_changes = True
