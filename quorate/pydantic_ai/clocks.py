"""Turns the `timeout` of an agent run into a saved sleep, so it lasts across replays.

Pydantic AI also sets a timer of its own in each replay. That timer is delayed by `SPARE_SECONDS`,
so it only ends code that hangs outside steps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta

from pydantic_ai.exceptions import RunTimedOut

from quorate.pydantic_ai.runs import DurableAgentRun
from quorate.pydantic_ai.steps import workflow_context

SPARE_SECONDS = 30

# Pydantic AI asks for a run's clock before the run exists.
starting: ContextVar[Clock | None] = ContextVar("quorate.clock", default=None)
_running: ContextVar[Clock | None] = ContextVar("quorate.running_clock", default=None)


class Clock:
    """An agent run's clock. It stands still between steps, so all replays see the same time."""

    has_timeout = False  # Otherwise the run has at most the deadline of an outer one.
    _has_begun = False  # Set by `limiting`.
    _deadline: datetime | None = None  # On this clock, which counts from `start`.

    def __init__(self) -> None:
        self._outer = _running.get()
        self.start: datetime = self._outer.start if self._outer else datetime.now(UTC)
        self._created = datetime.now(UTC)
        self._end: Callable[[], float | None] = lambda: None  # The saved sleep's end, in Unix time.

    def __call__(self) -> datetime:
        if not self._has_begun:  # Pydantic AI sets its timer now, and this makes that fire later.
            return self.start - timedelta(seconds=SPARE_SECONDS)
        if workflow_context() is not None or self._deadline is None:
            return self.start
        return self._deadline - self._time_left()  # Inside a step, the real time passes.

    @contextmanager
    def limiting(self, run: DurableAgentRun, deadline: datetime | None) -> Iterator[None]:
        """Limit the waits of the block. A retry after a timeout gives the run its time again."""
        self._has_begun = True
        self._deadline = deadline
        run.has_timeout = deadline is not None
        seconds = (deadline - self.start).total_seconds() if deadline and self.has_timeout else None
        retries = run.steps.retries_of(run.end_name)
        _running.set(self)
        try:
            with run.steps.deadline(seconds, _timed_out, retries=retries) as self._end:
                yield
        finally:
            _running.set(self._outer)

    def _time_left(self) -> timedelta:
        if self._deadline is None:
            return timedelta.max
        end = self._created + (self._deadline - self.start)
        if (saved := self._end()) is not None:
            end = min(end, datetime.fromtimestamp(saved, UTC))
        left = end - datetime.now(UTC)
        return min(left, self._outer._time_left()) if self._outer else left


def _timed_out() -> RunTimedOut:
    return RunTimedOut("The agent run timed out.")
