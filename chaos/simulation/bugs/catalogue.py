"""The catalogue of planted bugs, by name."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from quorate.chaos.simulation.bugs import (
    agreement,
    archive,
    audit,
    batches,
    bodies,
    crowds,
    debounce,
    descendants,
    disk_quota,
    distance,
    erasing,
    flow_control,
    hosts,
    late_damage,
    lost_workers,
    maintenance,
    output,
    owners,
    queues,
    raft,
    replays,
    replica,
    retries,
    schedules,
    sizes,
    statistics,
    store,
    topics,
    trees,
    uploads,
    workflows,
)
from quorate.chaos.simulation.bugs.patching import PLANTED, Planted

SOURCES = (  # Importing these modules fills the catalogue.
    agreement,
    archive,
    audit,
    batches,
    bodies,
    crowds,
    debounce,
    descendants,
    disk_quota,
    distance,
    flow_control,
    hosts,
    late_damage,
    lost_workers,
    maintenance,
    erasing,
    output,
    owners,
    raft,
    replays,
    replica,
    queues,
    retries,
    schedules,
    sizes,
    statistics,
    store,
    topics,
    trees,
    uploads,
    workflows,
)


def bugs() -> Mapping[str, Planted]:
    """Every planted bug."""
    return PLANTED


@contextmanager
def plant(name: str | None) -> Iterator[None]:
    """Plant the bug *name* while the context is open. If *name* is None, plant no bug."""
    with ExitStack() as stack:
        if name is not None:
            PLANTED[name].patch(stack)
        yield
