"""The invariants of listings, timelines and the newest events, for `invariants.py`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.records.task_index import PAGE_BITS, Page
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    for space in state.spaces.values():
        for page in space.listing.pages():
            yield from _page(page)
    yield from _timelines(state)
    yield from _ring(state)


def _page(page: Page) -> Iterator[str]:
    """A page contains only tasks with numbers in its range, and its counts match these tasks."""
    if any(task.number >> PAGE_BITS != page.number for task in page.tasks):
        yield f"page {page.number} of the listing has a task of another page"
    if (
        +Counter(page.statuses) != Counter(task.status for task in page.tasks)
        or page.queues != Counter(task.kind.queue for task in page.tasks)
        or page.types != Counter(task.kind.type for task in page.tasks)
    ):
        yield f"page {page.number} of the listing has wrong counts"


def _timelines(state: State) -> Iterator[str]:
    """Each timeline is sorted and not too long, and its last entry has the task's status."""
    for task in (task for space in state.spaces.values() for task in space.listing):
        if task.run is None:
            continue
        entries = list(event_history.entries(task.run.timeline))
        if len(entries) >= event_history.ENTRIES_MAX:
            yield (
                f"the timeline of task {task.id} has {len(entries)} entries, "
                f"expected fewer than {event_history.ENTRIES_MAX}"
            )
        places = [task.created.index, *(entry.index for entry in entries), state.now.index]
        if places != sorted(places):
            yield f"the timeline of task {task.id} is not in order"
        if entries and entries[-1].status is not task.status:
            yield f"task {task.id} is {task.status}, but its timeline ends with {entries[-1].kind}"


def _ring(state: State) -> Iterator[str]:
    """The stored events are sorted, and their number and total size are within the limits."""
    kept = list(state.ring)
    if len(kept) > event_history.EVENTS_MAX or state.ring.bytes_used > event_history.BYTES_MAX:
        yield (
            f"{len(kept)} events of {state.ring.bytes_used} bytes are kept; the limits are "
            f"{event_history.EVENTS_MAX} events and {event_history.BYTES_MAX} bytes"
        )
    if state.ring.bytes_used != sum(map(event_history.bytes_of, kept)):
        yield f"the events are wrongly counted as {state.ring.bytes_used} bytes"
    places = [state.ring.dropped, *(event.position for event in kept)]
    if any(before >= after for before, after in pairwise(places)):
        yield "the events are not in order"
    if places[-1].index > state.now.index:
        yield f"an event has index {places[-1].index}, above the newest entry {state.now.index}"
