"""`Cancellation`: how a worker asks a handler to stop, and learns whether it has noticed."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Literal

# The last two end a run with steps: it waits or restarts, or one of its steps fails the attempt.
StopReason = Literal["cancelled", "timeout", "lease lost", "shutdown", "suspended", "failed"]

_EVENT_LOCK = threading.Lock()

# These stop the work of threads, which asyncio cannot cancel. They must neither block nor raise.
after_interrupt: set[Callable[[Cancellation], None]] = set()


class Cancellation:
    """Whether a handler should stop. Set on the worker's event loop, and readable on any thread."""

    __slots__ = ("__weakref__", "_event", "is_overdue", "reason", "was_noticed")

    def __init__(self) -> None:
        # Why the run was stopped, or None. Reading this does not count as noticing.
        self.reason: StopReason | None = None
        self.was_noticed = False  # Whether the handler has learnt that it should stop.
        self.is_overdue = False  # Whether a thread has timed out, but still has its lease.
        # Created only when `wait` is called, because few handlers call it.
        self._event: threading.Event | None = None

    @property
    def is_merely_late(self) -> bool:
        """Whether the outcome counts in spite of a timeout, which the thread has not seen."""
        return self.is_overdue and not self.was_noticed

    def set(self, reason: StopReason = "cancelled") -> None:
        """Ask the handler to stop."""
        self.reason = reason
        if self._event is not None:
            self._event.set()

    def interrupt_threads(self) -> None:
        """Call this once after `set`, at the moment at which async code gets `CancelledError`."""
        for stop in tuple(after_interrupt):
            stop(self)

    def clear(self) -> None:
        """Let the handler go on, so that it can undo its steps."""
        self.reason = None
        self.was_noticed = False
        self._event = None

    def is_set(self) -> bool:
        """Whether the handler was asked to stop. If so, it now counts as having noticed that."""
        if self.reason is None:
            return False
        self.was_noticed = True
        return True

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the handler is asked to stop, or for *timeout* seconds. Returns `is_set`."""
        with _EVENT_LOCK:
            event = self._event = self._event or threading.Event()
        if self.reason is None:  # Read after the event exists, so that no `set` is missed.
            event.wait(timeout)
        return self.is_set()
