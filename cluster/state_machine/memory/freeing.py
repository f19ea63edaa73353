"""Frees a replaced state in small steps, because it may be large.

This module breaks the state's reference cycles explicitly. The garbage collector would not free
them, because a running node excludes old objects from collection (`gc.freeze`). The state must not
be in use any more.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.records.dead_letters import DeadLetters
from quorate.cluster.state_machine.records.gates import Waiter
from quorate.cluster.state_machine.records.sub_queues import LimitedSubQueue
from quorate.cluster.state_machine.records.task_index import Listing
from quorate.cluster.state_machine.sharded_dict import Table
from quorate.cluster.state_machine.sorted_records import Ordered
from quorate.cluster.state_machine.state import Space, State

_STATE_PARTS = (
    *("events", "ring", "keys", "operations", "sessions", "lost", "timeouts", "timers", "dated"),
    *("type_options", "schedules", "unique_tasks", "flow"),
    *("ready", "groups", "kinds", "spaces", "now"),
)
KEYS_A_STEP = 1_000
# `listing` is freed last, so that it holds the last reference to each task. It has the tasks in the
# order in which they were allocated. Freeing them in that order returns memory gradually instead of
# all at the end.
_SPACE_PARTS = (
    "dead",
    "queues",
    "rested",
    "roster",
    "tally",
    "tasks",
    "workers",
    "durations",
    "listing",
)


def let_go(state: State) -> Iterator[None]:
    """Free *state*; each step takes a few milliseconds at most."""
    spaces = list(state.spaces.values())
    yield from _untie(state)
    yield from _drop(state, _STATE_PARTS)
    for space in spaces:
        yield from _drop(space, _SPACE_PARTS)


def _untie(state: State) -> Iterator[None]:
    """Break the reference cycles between sub-queues, worker groups, queue partitions and kinds."""
    for node in state.groups.nodes.values():
        node.groups.clear()
    for partition in state.ready.partitions.values():
        for place in (*partition.places(), *partition.every(), *partition.suspects.values()):
            yield from place.tasks.drain()
            _open(place)
            place.share = None
            if isinstance(place, LimitedSubQueue):
                place.lanes.clear()
                yield from place.heads.drain()
        _open(partition)
        yield from partition.heads.drain()
        partition.sub_queues.clear()
        partition.limited.clear()
        partition.suspects.clear()
        partition.groups.clear()
    for space in state.spaces.values():
        for queue in space.queues:
            queue.tenants = queue.gate = queue.tenant_gates = None
            while queue.keys:
                for _ in range(min(KEYS_A_STEP, len(queue.keys))):
                    queue.keys.popitem()
                yield
    for kind in state.kinds.shared.values():
        yield from kind.level.drain()


def _open(waiter: Waiter) -> None:
    """Break the reference cycles between a waiter and its gates."""
    for gate, _ in waiter.gates:
        gate.waiters.clear()
        gate.siblings = None
    waiter.gates = ()


def _drop(record: State | Space, names: tuple[str, ...]) -> Iterator[None]:
    """Delete each attribute. Large collections are first emptied in small steps."""
    for name in names:
        part = getattr(record, name)
        delattr(record, name)
        if isinstance(part, (DeadLetters, Listing, Ordered, Table)):
            yield from part.drain()
        del part
        yield
