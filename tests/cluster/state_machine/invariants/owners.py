"""The invariants of the owners of limits, queues and schedules."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.owners.part import owned_items
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    for kind, item in owned_items(state):
        is_unset = isinstance(item, Queue) and item.settings == NO_SETTINGS
        if item.owners != (() if is_unset else tuple(sorted(dict.fromkeys(item.owners)))):
            yield f"{kind} {item.name} has the owners {item.owners}"
