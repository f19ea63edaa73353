"""Decides what a run with steps does next: which waits end, what starts, and what is saved.

It has no I/O, clock or lock. Its owner calls a method for each event, and then empties the lists
of things to do.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Any, NamedTuple

from quorate.cluster.state_machine.step_values import BATCH_STEPS_MAX, CANCEL
from quorate.node.worker.actions import Object
from quorate.node.worker.steps.errors import INVALID_PREFIX, SavedError
from quorate.node.worker.steps.journal import Journal
from quorate.node.worker.steps.kinds import Part, Single, StepsChanged, Until

BATCH_BYTES_MAX = 1 << 20  # A larger step is sent alone.
AT_ONCE: Until = [[]]


class Wait:
    """One branch's wait for a step."""

    is_started = False
    is_remote = False  # Whether it includes a step that the cluster ends.
    is_cancelled = False  # Whether the task's cancellation has hit it.
    # Whether saving its steps tells nothing new about how the handler reacted to a failure. If it
    # does, a retry keeps that failure, because the steps may be a compensation.
    continues = True

    def __init__(self, step: Part) -> None:
        self.step = step


class Unsaved(NamedTuple):
    """A step to send with `add_steps`."""

    step: Single
    fields: Object
    size: int = 0
    wait: Wait | None = None  # The wait that has started it.


class Replay:
    """The state of one run."""

    def __init__(self, journal: Journal, *, is_loaded: bool = True) -> None:
        self.journal = journal
        self.saved = journal.steps
        self.is_loaded = is_loaded  # Whether the journal has all steps of earlier runs.
        self.read: dict[str, int] = {}  # How many signals of each name the handler has read.
        self.waits: dict[Wait, None] = {}
        self.running: dict[Single, Wait] = {}  # The functions whose outcome matters.
        self.failure: BaseException | None = None  # It fails the attempt once nothing runs.
        self.has_shown_failure = False
        self.unhandled: list[SavedError] = []  # The failures shown since the last new step.
        self.is_cancelling = CANCEL in self.saved  # Whether the handler has yet to learn of it.
        self.has_shown_cancel = False
        self.is_leaving = False  # Whether further steps are left to the next run.
        self.is_frozen = False  # Whether the results of steps are left to it too.
        # The things to do.
        self.to_run: deque[tuple[Single, Wait]] = deque()
        self.to_interrupt: list[Single] = []
        self.to_wake: list[Wait] = []
        self.unsaved: dict[str, Unsaved] = {}
        self._held: list[Unsaved] = []  # Final failures, until the functions beside them end.
        self._needless: list[Single] = []  # Sleeps to cancel with the next request.
        self._has_news = False

    @property
    def may_start(self) -> bool:
        """Whether further steps may start."""
        is_ending = self.failure is not None or self.is_cancelling or self.is_leaving
        return self.is_loaded and not is_ending and not self._held

    def may_show(self, position: int | None) -> bool:
        """Whether a step has ended, and no cancellation comes before it."""
        if position is None or not self.is_cancelling:
            return position is not None
        request = self.saved.get(CANCEL)
        return request is None or position < (request.position or 0)

    # Waits.

    def settle(self, step: Part) -> bool:
        """Give *step* its outcome, if the handler may have it now."""
        if step.is_settled or not self.is_loaded:
            return step.is_settled
        try:
            if self.may_show(step.look(self, {})) and not self.is_frozen:
                step.settle(self)
        except StepsChanged as error:
            self.fail(error)
        return step.is_settled

    def begin(self, wait: Wait) -> None:
        """Add a wait for a step that `settle` has just left open."""
        self.waits[wait] = None
        wait.continues = not self.has_shown_failure
        self._start(wait)

    def abandon(self, wait: Wait) -> None:
        """Remove a wait whose asyncio task was cancelled, and interrupt its functions."""
        del self.waits[wait]
        own = [each for each in wait.step.singles() if self.running.get(each) is wait]
        self.to_interrupt += own

    def review(self) -> None:
        """End or start the waits for which something has changed."""
        if self._held and not self.running:
            self.unsaved |= {each.step.name: each for each in self._held}
            self._held.clear()
        while self._has_news:
            self._has_news = False
            for wait in [each for each in self.waits if not each.is_cancelled]:
                if self.settle(wait.step):
                    del self.waits[wait]
                    self.to_wake.append(wait)
                elif not wait.is_started:
                    self._start(wait)

    def until(self) -> Until:
        """What the task must wait for, now that the run can do nothing more."""
        if self.is_cancelling:
            # A task without steps gets the step `cancel` when it is suspended.
            return [self.journal.cancelled_children()] if CANCEL in self.saved else AT_ONCE
        if self.is_leaving:
            return AT_ONCE
        return [names for wait in self.waits for names in wait.step.until()]

    def _start(self, wait: Wait) -> None:
        if not self.may_start:
            return
        wait.is_started = True
        if not wait.continues:  # An earlier run may have saved a part of these steps.
            own = (each for each in wait.step.singles() if not (each.is_settled or each.is_started))
            wait.continues = any(each.name in self.saved for each in own)
        for step in wait.step.unended():
            wait.is_remote |= type(step) is not Single or step.kind != "function"
            if type(step) is not Single or step.is_started or step.name in self.saved:
                continue
            step.is_started = True
            if step.kind == "function":
                self.to_run.append((step, wait))
            else:
                self.unsaved[step.name] = Unsaved(step, step.request, step.request_bytes, wait)

    # Failures.

    def show_failure(self, error: SavedError) -> None:
        """Note that the handler gets *error*, so its further steps may be a compensation."""
        self.has_shown_failure = True
        self.unhandled.append(error)

    def reject(self, step: Single, error: SavedError) -> None:
        """Save that a signal does not fit, as the failure of *step*."""
        self.unsaved[step.name] = Unsaved(step, {"error": str(error)})
        self.show_failure(error)

    def keep_failures(self) -> None:
        """Note that the handler adds a step, so a plain retry keeps the failures so far."""
        while self.unhandled:
            self.unhandled.pop().advise("the first step that must run again")

    # Functions.

    def next_function(self) -> tuple[Single, Wait] | None:
        """Take a function that must run now."""
        while self.to_run and self.may_start:
            step, wait = self.to_run.popleft()
            if wait not in self.waits or wait.is_cancelled:
                self._start_again(step)
            elif not step.is_settled:
                self.running[step] = wait
                return step, wait
        return None

    def returned(self, step: Single, result: Any, size: int) -> None:
        """A running function has returned."""
        self.unsaved[step.name] = Unsaved(step, {"result": result}, size, self.running.pop(step))

    def gave_up(self, step: Single, fields: Object, size: int) -> None:
        """A running function has failed for good."""
        failed = Unsaved(step, fields, size, self.running.pop(step))
        if step.is_racing:
            self.unsaved[step.name] = failed
        else:  # A compensation must not overtake a function that is still running.
            self._held.append(failed)

    def raised(self, step: Single, error: BaseException) -> None:
        """A running function has failed, and the next attempt runs it again."""
        del self.running[step]
        self.fail(error)

    def interrupted(self, step: Single) -> None:
        """A running function has stopped, because it was told to."""
        del self.running[step]
        if self.is_cancelling:
            self.unsaved[step.name] = Unsaved(step, {"cancel": True})
        else:
            self._start_again(step)

    def fail(self, error: BaseException) -> None:
        """Fail the attempt when the running functions are saved. The first error counts."""
        if self.failure is None:
            self.failure = error

    def _start_again(self, step: Single) -> None:
        """Let another wait for *step*, if there is one, start it."""
        step.is_started = False
        self._has_news = True
        for wait in self.waits:
            wait.is_started = False

    # Cancelling.

    def cancel(self, step: Single) -> None:
        """Cancel a step that is no longer needed, unless it has ended."""
        saved = self.saved.get(step.name)
        if step.is_settled or (saved is not None and saved.position is not None):
            return
        if self.running.pop(step, None) is not None:
            self.to_interrupt.append(step)
        elif saved is None and (not step.is_started or self._withdraw(step)):
            step.drop()
            self._has_news = True
            return
        if step.kind == "sleep":
            self._needless.append(step)
        else:
            self.unsaved.setdefault(step.name, Unsaved(step, {"cancel": True}))

    def request_cancel(self) -> bool:
        """Note that the task is cancelled. Returns False if that was known."""
        if self.is_cancelling or self.has_shown_cancel:
            return False
        self.is_cancelling = True
        self.to_interrupt += self.running
        for each in list(self.unsaved.values()):
            if each.step.kind != "function" and each.wait is not None:
                del self.unsaved[each.step.name]
                each.step.is_started = False
        return True

    def show_cancel(self) -> bool:
        """Let the cancellation hit the open waits, if its time has come. Later steps run."""
        if not self.is_cancelling or CANCEL not in self.saved or self.is_frozen:
            return False
        if self.journal.cancelled_children():
            return False
        self.is_cancelling = False
        self.has_shown_cancel = self.has_shown_failure = True
        for wait in self.waits:
            wait.is_cancelled = True
        return True

    def _withdraw(self, step: Single) -> bool:
        """Take back a started step, if it has had no effect yet."""
        if step.kind == "function":
            return any(each is step for each, _wait in self.to_run)
        unsaved = self.unsaved.get(step.name)
        if unsaved is None or unsaved.wait is None:
            return False
        del self.unsaved[step.name]
        return True

    # The cluster.

    def cancel_needless(self) -> bool:
        """Queue the cancellations that were not worth a request. Returns whether there are any."""
        needless, self._needless = self._needless, []
        self.unsaved |= {each.name: Unsaved(each, {"cancel": True}) for each in needless}
        return bool(needless)

    def take_batch(self) -> tuple[list[Unsaved], bool]:
        """Take the steps for the next request, and return them with its field `continues`."""
        self.cancel_needless()
        batch: list[Unsaved] = []
        size, continues = 0, True
        for each in self.unsaved.values():
            size += each.size
            if batch and (size > BATCH_BYTES_MAX or len(batch) == BATCH_STEPS_MAX):
                break
            batch.append(each)
            if each.wait is None and each.step.name.startswith(INVALID_PREFIX):
                break  # Only a later request counts as the reaction to a failure.
        for each in batch:
            del self.unsaved[each.step.name]
            if each.wait is not None and not each.wait.continues:
                each.wait.continues, continues = True, False
        return batch, continues

    def refused(self, batch: list[Unsaved], error: BaseException, *, continues: bool) -> None:
        """Fail the attempt. Functions have had their effect, so try to save them on their own."""
        self.fail(error)
        has_others = any(each.step.kind != "function" for each in batch)
        left = [*(batch if has_others else ()), *self.unsaved.values()]
        self.unsaved = {each.step.name: each for each in left if each.step.kind == "function"}
        self._needless.clear()
        for each in batch:
            if each.wait is not None:
                each.wait.continues = continues

    def load(self, pages: Iterable[Object]) -> None:
        """Add pages to the journal. The last one must have no `more`."""
        for page in pages:
            self.journal.read(page)
        if not self.is_loaded:
            self.is_cancelling |= CANCEL in self.saved
        self.is_loaded = self._has_news = True
