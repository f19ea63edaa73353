"""The invariants of the stored events."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """The stored events are sorted, and their number and total size are within the limits."""
    kept = list(state.ring)
    if len(kept) > event_history.EVENTS_MAX or state.ring.bytes_used > event_history.BYTES_MAX:
        yield (
            f"{len(kept)} events of {state.ring.bytes_used} bytes are kept; the limits are "
            f"{event_history.EVENTS_MAX} events and {event_history.BYTES_MAX} bytes"
        )
    if state.ring.bytes_used != sum(map(event_history.bytes_of, kept)):
        yield f"the events are wrongly counted as {state.ring.bytes_used} bytes"
    positions = [state.ring.dropped, *(event.position for event in kept)]
    if any(before >= after for before, after in pairwise(positions)):
        yield "the events are not in order"
    if positions[-1].index > state.now.index:
        yield f"an event has index {positions[-1].index}, above the newest entry {state.now.index}"
