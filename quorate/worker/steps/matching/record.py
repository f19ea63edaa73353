"""Keeps a replay on the path that earlier runs have recorded. It does no I/O.

A run gets no outcome while a step that ended earlier is *unmade*, and has no new effect while any
saved step is. A resume drops failures, but keeps the steps that reacted to them. So each step saves
how many failures the handler had got, and binds only a run that has got as many.
"""

from __future__ import annotations

import math
from collections.abc import Container, Iterator
from typing import NamedTuple

from quorate.base.values.step_values import (
    AFTER_EXCEPTION,
    BEGUN_PREFIX,
    CANCEL,
    RETRIES_FROM,
    base_of,
    signal_step,
)
from quorate.worker.steps.core.journal import Journal
from quorate.worker.steps.core.phases import Phases
from quorate.worker.steps.kinds import Single, StepsChanged

OPTIONAL = "-"  # Is saved in place of the count of failures, if no run needs to make the step.


class _Entry(NamedTuple):
    position: float  # Infinite if the step is open.
    added: int
    name: str
    failures: int = 0
    signal: tuple[str, int] | None = None  # Its name, and how many of that name were read.


class Record:
    """The saved steps that a run must make, and the signals that it must read."""

    failures = 0  # How many failures, timeouts and cancels the handler has got.
    is_holding = False  # Whether an outcome was ever held back.

    def __init__(self, journal: Journal, made_steps: dict[str, Single], phases: Phases) -> None:
        self.read: dict[str, int] = {}  # How many signals of each name the handler has read.
        self.pending: list[_Entry] = []  # The earliest is last.
        self._journal, self._made_steps, self._phases = journal, made_steps, phases

    def load(self, removed: Container[str], *, has_completed: bool) -> None:
        """Read a complete journal. The signals named in *removed* need not be read."""
        journal = self._journal
        self.pending = list(self._steps())
        # The cluster knows only that the handler had read these when it was last suspended.
        position = math.inf if has_completed else (journal.seen or 0) + 0.5
        self.pending += (
            _Entry(position, 0, signal_step(name, count), signal=(name, count))
            for name, count in journal.reads.items()
            if name not in removed
        )
        self.pending.sort(key=lambda entry: entry[:2], reverse=True)

    def unmade(self, until: float = math.inf) -> str | None:
        """The first step that the run has yet to make, of those that ended up to *until*.

        Ask only when the run is about to pass that position, because this forgets the reactions to
        the failures that it has not got by now.
        """
        pending = self.pending
        while pending and (entry := pending[-1]).position <= until:
            if entry.name not in self._made_steps and not self._is_read(entry):
                if self._may_follow_cancel(entry):
                    return None
                if entry.failures <= self.failures:
                    return entry.name
            pending.pop()
        return None

    def conflict(self) -> StepsChanged | None:
        """The error while a step is unmade."""
        if (name := self.unmade()) is None:
            return None
        signal = self.pending[-1].signal
        former = base_of(name) if signal is None else signal[0]
        last = next(reversed(self._made_steps), "")
        is_new = "#" in last and ":" not in last and not self._journal.knows(last)
        instead = f", but to {last!r}" if is_new else ""
        renamed = {former: base_of(last) if is_new else "NEW NAME"}
        if_renamed = "" if signal else f" If you have renamed it, set renamed_steps={renamed}."
        removed = {former: None}
        return StepsChanged(
            name,
            f"was {'read' if signal else 'saved'} by an earlier run, and this run has not come to"
            f" it{instead}. The code between steps must be quick, and take the same path in each"
            " run: take queries, the time and random values from a step, and sort sets."
            f"{if_renamed} If you have removed it, and no other step does its work, set"
            f" renamed_steps={removed}. Put any other change of the code behind context.patched",
        )

    def _steps(self) -> Iterator[_Entry]:
        discarded = self._journal.discarded
        for key, saved in self._journal.steps.items():
            name = key.removeprefix(BEGUN_PREFIX)
            # Only the names of our own steps have a colon: notes, timers, signals and the like.
            if ":" in name or name == CANCEL or saved.suffix == OPTIONAL:
                continue
            if (
                saved.compensates == AFTER_EXCEPTION
            ):  # `Matching` has an error of its own for these.
                continue
            # Going back may keep a later step, such as a child that a person has cancelled.
            if saved.status in ("failed", "cancelled") and RETRIES_FROM + name in discarded:
                continue
            yield _Entry(saved.position or math.inf, saved.added, name, int(saved.suffix or 0))

    def _is_read(self, entry: _Entry) -> bool:
        return entry.signal is not None and self.read.get(entry.signal[0], 0) >= entry.signal[1]

    def _may_follow_cancel(self, entry: _Entry) -> bool:
        """Whether the run may come to *entry* only through the cancel that it has yet to get."""
        request = self._journal.steps.get(CANCEL)
        if request is None or self._phases.cancellation != "cancelling":
            return False
        is_later = entry.position > (request.position or 0)
        return is_later and (entry.failures > self.failures or entry.signal is not None)
