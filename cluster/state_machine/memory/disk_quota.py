"""The disk quota of tasks: how much is left, and what is evicted when it is used up.

Like the memory, `DiskUse.capacity` is divided into `PARTS` equal parts, and each threshold is a
number of these parts. `quota.py` explains the thresholds, and applies both limits.
"""

from __future__ import annotations

from typing import Final

from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import Store

PARTS: Final = 8
PARTS_KEPT: Final = 7  # If more parts than this are in use, ended tasks are evicted.
EVICTED: Final = "evicted_from_disk"  # The reason in the event of an evicted task.
TRY_AGAIN: Final = "try again when some tasks have ended"
# What is in memory is on the disk too: in the last snapshot, and in the one being written.
_SNAPSHOTS: Final = 2


def used(state: State) -> int:
    """How much of `DiskUse.capacity` is in use."""
    return stored_bytes(state) + _SNAPSHOTS * state.bytes_used


def stored_bytes(state: State) -> int:
    """The size of all stored bodies, with the archive."""
    archive = state.of(Archive)
    return state.disk.bytes_used + archive.task_bytes + archive.key_bytes


def excess(state: State) -> int:
    """How many bytes must be evicted. It may be negative."""
    return used(state) - state.disk.capacity // PARTS * PARTS_KEPT


def unended(state: State) -> int:
    """The part of `used` that unfinished tasks take, and other records that are never evicted."""
    ended = state.disk.bytes_ended + state.of(Archive).task_bytes
    return used(state) - ended - _SNAPSHOTS * state.bytes_ended


def protected(state: State) -> int:
    """The part of `used` that protected tasks take."""
    return state.protected.stored + _SNAPSHOTS * state.protected.memory


def need_of(memory: int, stored: int) -> int:
    """By how much `used` grows with these bytes of memory and of stored bodies."""
    return stored + _SNAPSHOTS * memory


def left(state: State, parts: int, ignored: int = 0) -> int:
    """By how much unfinished tasks may grow within this many parts. It may be negative.

    Ended tasks matter only once all the space is used, and *ignored* bytes of them not even then.
    """
    capacity = state.disk.capacity
    within = capacity // PARTS * parts - unended(state)
    return within if used(state) - ignored <= capacity else min(within, 0)


def refusal(state: State, need: int, free: int, what: str, advice: str) -> Refused:
    """The refusal of *need* bytes, if only *free* are left. *what* begins its message."""
    return Refused(
        Refusal.CLUSTER_FULL,
        f"{what} {need:,} bytes of disk space, and {max(0, free):,} are left; "
        f"{limit_text(state)}: {advice}",
    )


def refuse(
    state: State, memory: int, stored: int, parts: int, what: str, ignored: int = 0
) -> Refused | None:
    """A refusal unless unfinished tasks may grow by these bytes. See `left` and `refusal`."""
    need = need_of(memory, stored)
    if need <= 0 or not state.disk.quotas:
        return None
    free = left(state, parts, ignored)
    return None if need <= free else refusal(state, need, free, what, TRY_AGAIN)


def limit_text(state: State) -> str:
    """A text that names the limit and the node that sets it. A task's error may contain it."""
    bytes_max, node = min([(size, node) for node, size in state.disk.quotas.items()])
    return (
        f"all tasks may take {state.disk.capacity:,} of the {bytes_max:,} that {node} allows "
        "(disk_bytes_max)"
    )


def evicted_archive(state: State) -> tuple[bool, str] | None:
    """The key in `Archive.sizes` whose tasks the leader must evict before any in memory.

    Queues are ranked as in `disk_use.rank_of`, by their ended tasks in the archive and in memory
    together. The archived tasks are older, so they are evicted first.
    """
    if not state.of(Archive).sizes or excess(state) <= 0:
        return None
    disk, ranks = state.disk, []
    for (is_dead, queue), size in state.of(Archive).sizes.items():
        recent = disk.histories.get((is_dead, queue))
        ranks.append((is_dead, -size - (0 if recent is None else recent.size), queue))
    is_dead, rank, queue = min(ranks)  # The largest queue; dead letters sort last.
    largest = disk.ranking.first  # Its key is (is_dead, queue) too.
    if largest is not None and (largest.key[0], -largest.size) < (is_dead, rank):
        return None  # The tasks of another queue, in memory, go first.
    has_others = state.tables.ended.first is not None
    if is_dead and (has_others or state.of(Store).evictable.count > 0):
        return None  # Dead letters are evicted last.
    return is_dead, queue


def next_evicted(state: State, oldest: Task) -> Task | None:
    """The task to evict for disk space: the first of the largest `History`, or else *oldest*.

    *oldest* is the task that would be evicted to free memory. Ended tasks that are in no history
    are not counted by queue, so together they compete as if they were one queue.
    """
    disk = state.disk
    largest = disk.ranking.first
    if largest is None or (largest.key[0] and not is_dead_letter(oldest)):
        return oldest  # `key[0]` means dead letters, which are evicted last.
    archive, values = state.of(Archive), state.of(Store).evictable
    ended = sum([n for status, n in state.tables.tally.by_status.items() if status.is_final])
    ended = len(state.tables.ended) if state.protected.is_on else ended - archive.tasks
    memory = state.bytes_ended - values.memory - archive.task_memory
    average_memory = (memory - state.protected.memory + state.protected.archived.memory) // ended
    stored = disk.bytes_ended - values.stored - disk.history_bytes
    stored -= state.protected.stored - state.protected.archived.stored
    outside_histories = need_of(average_memory * (ended - disk.history_tasks), stored)
    in_largest = need_of(average_memory * largest.count, largest.size)
    return oldest if outside_histories > in_largest else largest.tasks.first
