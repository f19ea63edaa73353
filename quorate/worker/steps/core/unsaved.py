"""What a run has yet to send with `add_steps`, in batches. This module does no I/O."""

from __future__ import annotations

from typing import NamedTuple

from quorate.base.values.step_values import (
    BATCH_STEPS_MAX,
    REJECTION_PREFIX,
    WARNING_CHARACTERS_MAX,
    WARNINGS_MAX,
)
from quorate.worker.session.actions import Object
from quorate.worker.steps.core.journal import Journal
from quorate.worker.steps.kinds import Single, Wait

BATCH_BYTES_MAX = 1 << 20  # A larger step is sent alone.


class Unsaved(NamedTuple):
    """A step to send."""

    step: Single
    fields: Object
    size: int = 0
    wait: Wait | None = None  # The wait that has started it.
    is_put_off: bool = False  # Whether it is a child that would stop a retry, and so comes last.

    @property
    def is_beginning(self) -> bool:
        """Whether it says that a function is about to start."""
        return "attempt" in self.fields and "error" not in self.fields


class Backlog:
    """The steps and the warnings for the next requests."""

    _batch_max = BATCH_STEPS_MAX  # `put_back` halves it, and each batch doubles it again.

    def __init__(self, journal: Journal) -> None:
        self.steps: dict[str, Unsaved] = {}
        self.needless: list[Single] = []  # Sleeps to cancel with the next request.
        self.warnings: list[str] = []
        self.accepted: dict[str, str] = {}  # See `Matching.accepted`.
        self._journal = journal

    def add(self, step: Single, fields: Object, size: int = 0, wait: Wait | None = None) -> None:
        """Queue a step, in place of what was queued for it."""
        self.steps[step.name] = Unsaved(step, fields, size, wait)

    def warn(self, text: str) -> None:
        """Queue a warning, unless the task has it already."""
        known = self._journal.warnings
        text = text[:WARNING_CHARACTERS_MAX]
        if text not in known and len(known) < WARNINGS_MAX:
            known.add(text)
            self.warnings.append(text)

    def cancel_needless(self) -> bool:
        """Queue the cancellations that were not worth a request. Returns whether there are any."""
        needless, self.needless = self.needless, []
        for sleep in needless:
            self.add(sleep, {"cancel": True})
        return bool(needless)

    def take_batch(self) -> tuple[list[Unsaved], bool]:
        """Take the steps for the next request, and return them with its field `continues`."""
        if self.needless:
            self.cancel_needless()
        batch: list[Unsaved] = []
        size, continues = 0, True
        for entry in self.steps.values():
            size += entry.size
            if batch and (size > BATCH_BYTES_MAX or len(batch) == self._batch_max):
                break
            batch.append(entry)
            # 1. A signal does not fit. The handler gets that failure before it is saved.
            # 2. It compensates, so the failure and the new step are queued together.
            # 3. Only a later request counts as a reaction, which makes a retry keep the failure.
            if entry.wait is None and entry.step.name.startswith(REJECTION_PREFIX):
                break
        self._batch_max = min(2 * self._batch_max, BATCH_STEPS_MAX)
        for entry in batch:
            del self.steps[entry.step.name]
            if entry.wait is not None and not entry.wait.continues:
                entry.wait.continues = True  # Only a wait's first request reacts to the failure.
                continues = False
        return batch, continues

    def put_back(self, batch: list[Unsaved], *, continues: bool) -> None:
        """Queue a refused batch again, to be sent in halves."""
        self.steps = {entry.step.name: entry for entry in batch} | self.steps
        self._batch_max = max(len(batch) // 2, 1)
        for entry in batch:
            if entry.wait is not None:
                entry.wait.continues = continues

    @property
    def has_children_to_resume(self) -> bool:
        """Whether the stop of a retry would keep queued children back."""
        queued = self.steps.values() if self._journal.resumable else ()
        return any("task" in entry.fields and not entry.is_put_off for entry in queued)

    def put_off(self, left_out: list[Unsaved], *, continues: bool) -> None:
        """Queue these children again, behind all others."""
        for entry in left_out:
            self.steps.setdefault(entry.step.name, entry._replace(is_put_off=True))
            if entry.wait is not None:
                entry.wait.continues = continues

    def keep_only_outcomes(self) -> None:
        """Drop all but the outcomes of functions, which have had their effect."""
        functions = (entry for entry in self.steps.values() if entry.step.kind == "function")
        self.steps = {entry.step.name: entry for entry in functions if not entry.is_beginning}
        self.needless.clear()
