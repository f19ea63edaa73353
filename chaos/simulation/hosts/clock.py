"""Virtual time and random numbers of a simulation.

All future events are in one heap, ordered by time. An event belongs to a process (a
`SimulatedLoop`) or to the simulation itself. Events of a dead process never run; events of
a paused process run when it resumes. Times are seconds since the start.

Simulation code takes random numbers only from generators that `seeded_rng` creates, and never reads
the real clock. Each component, such as the network or a disk, has its own generator. So if a fault
is removed to shrink a failing plan, the components that it did not affect get the same random
numbers as before.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from contextvars import Context
from hashlib import blake2b
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from quorate.chaos.simulation.hosts.event_loop import SimulatedLoop


Rng = random.Random


def seeded_rng(seed: int, purpose: str) -> Rng:
    """A random generator for *purpose*. The same seed gives the same numbers in every process."""
    # `Random` hashes a string seed with SHA-512, not with `hash()`, which differs between
    # processes.
    return random.Random(f"{seed}/{purpose}")


# Each read of the clock advances it by this much. Otherwise a loop that polls the clock would never
# end.
READ_SECONDS = 1e-5


class Died(BaseException):
    """The process was killed while its own code ran. The product must not catch this."""


class Event(asyncio.TimerHandle):
    """A scheduled call that can be cancelled."""

    __slots__ = ("args", "call", "context", "due_at", "is_timer", "process")

    # Compare by identity: the base class compares fields that this class never sets.
    __eq__ = object.__eq__
    __hash__ = object.__hash__

    def __init__(
        self,
        process: SimulatedLoop | None,
        call: Callable[..., object],
        args: tuple[Any, ...],
        context: Context | None,
    ) -> None:
        # The base class's constructor is not called, for speed: a run creates millions of events.
        self.process = process
        self.call: Callable[..., object] | None = call
        self.args = args
        self.context = context
        self.is_timer = False
        self.due_at = 0.0

    def when(self) -> float:
        return self.due_at

    def cancel(self) -> None:
        self.call = None
        self.args = ()

    def cancelled(self) -> bool:
        return self.call is None

    def __repr__(self) -> str:
        return f"<Event {self.call} of {self.process}>"


class World:
    """The clock, the scheduled events, and a running hash of everything that happened."""

    def __init__(self) -> None:
        self.now = 0.0
        self.slept_ms = 0  # Real time that passed while all hosts slept. `now` does not include it.
        self.events = 0  # How many events of processes have run.
        self.processes: list[SimulatedLoop] = []  # All processes, dead ones included.
        self.acting: SimulatedLoop | None = None  # The process whose code runs now, if any.
        self._heap: list[tuple[float, int, Event]] = []
        self._count = 0  # Numbers the events in the heap, to order those with the same time.
        self._is_halted = False
        self._hash = blake2b(digest_size=16)

    def at(self, when: float, call: Callable[..., object], *args: Any) -> Event:
        """Schedule *call* at the time *when*. It belongs to no process, so it always runs."""
        event = Event(None, call, args, None)
        self.push(when, event)
        return event

    def after(self, seconds: float, call: Callable[..., object], *args: Any) -> Event:
        """Like `at`, but schedule *call* for *seconds* from now."""
        return self.at(self.now + seconds, call, *args)

    def push(self, when: float, event: Event) -> None:
        """Add *event*. Events that are due at the same time run in the order they were added."""
        self._count += 1
        heappush(self._heap, (when, self._count, event))

    def read_clock(self) -> float:
        """Advance the clock by READ_SECONDS, and return the new time."""
        self.now += READ_SECONDS
        return self.now

    @property
    def real_ms(self) -> int:
        """The real time since the start."""
        return int(self.now * 1_000) + self.slept_ms

    def halt(self) -> None:
        """End the current `run` after the current event."""
        self._is_halted = True

    @property
    def is_halted(self) -> bool:
        return self._is_halted

    def run(self, until: float) -> None:
        """Run all events that are due up to *until*."""
        heap = self._heap
        outside = asyncio._get_running_loop()
        inside: SimulatedLoop | None = None  # The loop that asyncio now takes for the running one.
        asyncio._set_running_loop(None)
        try:
            while heap and heap[0][0] <= until and not self._is_halted:
                when, _, event = heappop(heap)
                call = event.call
                if call is None:  # Cancelled.
                    continue
                if when > self.now:
                    self.now = when
                self.acting = process = event.process
                if process is None:
                    call(*event.args)
                    continue
                if not process.can_run:
                    process.postpone(event)
                    continue
                if process is not inside:
                    inside = process
                    asyncio._set_running_loop(process.as_asyncio)
                self.events += 1
                try:
                    if event.context is None:
                        call(*event.args)
                    else:
                        event.context.run(call, *event.args)
                except Died:
                    continue  # The process was killed while this callback ran.
                except Exception as error:  # noqa: BLE001 - reported by the loop's handler.
                    process.call_exception_handler(
                        {"message": f"exception in {call!r}", "exception": error}
                    )
        finally:
            asyncio._set_running_loop(outside)
        if not self._is_halted:
            self.now = max(self.now, until)

    def end(self) -> None:
        """Discard all events and kill all processes."""
        self._heap.clear()
        for process in self.processes:
            process.kill()

    # The hash of the run.

    def record(self, *facts: bytes) -> None:
        """Add *facts* and the current time to the hash."""
        self._hash.update(b"%.6f" % self.now)
        for fact in facts:
            self._hash.update(fact)

    @property
    def trace_hash(self) -> str:
        """The hash so far. Runs of one seed have the same hash on every host."""
        return self._hash.hexdigest()
