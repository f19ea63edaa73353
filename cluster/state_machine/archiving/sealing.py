"""Moves ended tasks and idempotency keys out of the memory, a block at a time.

Tasks are *staged* in the order in which they ended, each for the section of its retention. When a
section has enough of them, they are *sealed*: written as a block, indexed, and dropped from memory.

A row repeats what its task shares with others in memory, such as the `meta` of its type. So the
memory of the staged tasks only says when to seal. The size of their rows says where a block ends.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.rule_versions import (
    ARCHIVE_FROM,
    BOUNDED_BLOCKS_FROM,
    SYMPTOMS_FROM,
)
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.archive import blocks, rows, summaries, terms
from quorate.cluster.state_machine.archive.records import (
    DEAD,
    KEPT,
    KEYS,
    NEVER,
    Archive,
    Block,
    Staged,
    TaskClass,
    section_of_retention,
)
from quorate.cluster.state_machine.idempotency.records import KEYS_MAX, Keys
from quorate.cluster.state_machine.memory import disk_quota, quota
from quorate.cluster.state_machine.model import FAILED, by_sort_key
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.steps import children_of
from quorate.cluster.state_machine.records.task_index import PAGE_BITS
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter, steps_of
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.steps import family

TASK_BYTES_MAX: Final = 3 << 20  # A larger record would take too long to read, and stays in memory.
ROW_BYTES: Final = 1_500  # A block of larger tasks has fewer rows.
BLOCK_PARTS: Final = 2  # A block ends with the row that takes it to this many times its usual size.
# The next three are divisors. Ended tasks are archived early if they and the archive's summaries
# take more than this fraction of the memory quota. So the memory stays level as the history grows.
HISTORY_DIVISOR: Final = 4
RECENT_DIVISOR: Final = 16  # But ended tasks may always take this fraction, and so may keys.
SMALLEST_DIVISOR: Final = 8  # Even if memory is short, a block has this fraction of its usual size.
# On a full disk, rows may outgrow their tasks by the quota, or by this much, within this time.
_PAUSE_BYTES_MAX: Final = 512 << 20
_PAUSE_MS: Final = 16_000
_UNITS_MIN: Final = 500  # A block is sealed only if the entry has this much work left.
_STAGED_PER_UNIT: Final = 16
_WAKEUPS: Final = 10  # How often tasks are staged within `after_ms`.


def next_ms(state: State) -> int | None:
    """The wall time at which the next task is staged or the next keys are sealed."""
    if state.now.wall_ms < state.of(Archive).paused_until_ms:
        return state.of(Archive).paused_until_ms
    if not _is_enabled(state):
        return None
    times = [_due_ms(state, tasks[0]) for tasks in _unstaged(state, 1) if tasks]
    keys_ms = _keys_due_ms(state)
    if keys_ms is not None:
        times.append(keys_ms)
    return min(times) if times else None


def run_due(state: State) -> bool:
    """Stage some tasks or seal some keys, if the entry has little other work."""
    return state.units_left >= _UNITS_MIN and _is_enabled(state) and _advance(state)


def next_urgent_ms(state: State) -> int | None:
    """The current cluster time, if a block must be sealed before it is full."""
    is_urgent = quota.is_memory_short(state) and _is_enabled(state)
    return state.now.cluster_ms if is_urgent and _fullest_section(state) is not None else None


def run_urgent(state: State) -> bool:
    """If memory is short, archive what would otherwise be evicted."""
    if not (quota.is_memory_short(state) and _is_enabled(state)):
        return False
    if _advance(state):
        return True
    section = _fullest_section(state)
    if section is not None:
        _seal(state, section)
    return section is not None


def next_keys_end_ms(state: State) -> int | None:
    """The wall time at which all keys of the oldest block have expired."""
    block = _oldest_keys(state)
    return None if block is None else state.of(Keys).expiry_ms(block.created[1])


def drop_keys(state: State) -> bool:
    """Drop a block of keys that have all expired."""
    block = _oldest_keys(state)
    if block is None or state.of(Keys).expiry_ms(block.created[1]) > state.now.wall_ms:
        return False
    summaries.drop(state, block)
    _spend(state, block.count // 8)
    return True


def _oldest_keys(state: State) -> Block | None:
    section = state.of(Archive).sections.get(KEYS)
    return None if section is None else section.blocks.first


def _is_enabled(state: State) -> bool:
    """A small state has nothing to archive, and a tiny quota is too small for the indexes."""
    settings = state.of(Archive).settings
    # The quota must hold two indexes with full buckets, at 8 bytes a posting.
    return (
        0 < settings.block_rows * sizes.KEY_BYTES <= state.bytes_used
        and state.machine_version >= ARCHIVE_FROM
        and state.memory_bytes_max >= 16 * settings.buckets * settings.page_postings
        and not _waits_for_eviction(state)
    )


def _waits_for_eviction(state: State) -> bool:
    """Rows can take far more disk space than their tasks did, so they must not outrun eviction.

    Before `PROTECTED_FROM`, dead letters must not be evicted from a full memory while the archive
    has other tasks.
    """
    is_paused = state.now.wall_ms < state.of(Archive).paused_until_ms
    if state.machine_version < BOUNDED_BLOCKS_FROM:
        return False
    if not is_paused and disk_quota.used(state) <= state.disk.capacity:
        return False
    has_other_history = not all(is_dead for is_dead, _ in state.of(Archive).sizes)
    return not (_evicts_dead_next(state) and has_other_history and quota.is_memory_short(state))


def _evicts_dead_next(state: State) -> bool:
    return state.tables.ended.first is None and not state.protected.is_on


def _advance(state: State) -> bool:
    """Seal the keys or stage some tasks that are due. Return whether any were due."""
    now_ms = state.now.wall_ms
    keys_ms = _keys_due_ms(state)
    if keys_ms is not None and keys_ms <= now_ms:
        _seal_keys(state)
        return True
    for at, first in enumerate(_unstaged(state, 1)):
        if first and _due_ms(state, first[0]) <= now_ms:
            for task in _unstaged(state, _STAGED_PER_UNIT)[at]:
                if _due_ms(state, task) > now_ms:
                    break
                state.of(Archive).cursors[at] = task.sort_key
                if stage(state, task):
                    break
            return True
    return False


def _unstaged(state: State, count: int) -> list[list[Task]]:
    """The next tasks after each of `Archive.cursors`."""
    tables, cursors = state.tables, state.of(Archive).cursors
    ended = list(islice(tables.ended.after(cursors[0]), count))
    kept = state.protected.kept_tasks
    if kept.first is not None:
        ended.extend(islice(kept.after(cursors[0]), count))
        ended = sorted(ended, key=by_sort_key)[:count]
    if tables.dead.first() is None:
        return [ended]
    return [ended, list(islice(tables.dead.after(cursors[1]), count))]


def _due_ms(state: State, task: Task) -> int:
    """When to stage *task*: at once if ended tasks take too much memory, else after `after_ms`."""
    archive = state.of(Archive)
    ended_bytes = state.bytes_ended - archive.task_memory - state.of(Store).evictable.memory
    allowance = state.memory_bytes_max // HISTORY_DIVISOR - archive.task_memory
    allowance = max(allowance, state.memory_bytes_max // RECENT_DIVISOR)
    if ended_bytes > allowance or quota.is_memory_short(state):
        return state.now.wall_ms
    due_ms = blocks.finished_ms(task) + archive.settings.after_ms
    interval_ms = max(1, archive.settings.after_ms // _WAKEUPS)
    return due_ms + -due_ms % interval_ms  # Rounded up.


def _keys_due_ms(state: State) -> int | None:
    keys, settings = state.of(Keys), state.of(Archive).settings
    if len(keys) < settings.block_rows:
        return None
    if len(keys) > min(KEYS_MAX // 4, state.memory_bytes_max // RECENT_DIVISOR // sizes.KEY_BYTES):
        return state.now.wall_ms
    return keys.in_order[settings.block_rows - 1].created_ms + settings.after_ms


def stage(state: State, task: Task) -> bool:
    """Stage *task*, unless other tasks depend on its record. Return whether a block was sealed."""
    steps, size = steps_of(task), sizes.task_bytes(task)
    if task.has_key or (steps is not None and steps.open) or size > TASK_BYTES_MAX:
        return False
    if steps is not None and (steps.source or steps.dormant_at is not None):
        return False
    if steps is not None and task.spec.is_child and _has_unfinished_descendant(state, task):
        return False
    archive, section = state.of(Archive), _section_of(task)
    is_full = _add(archive, section, task, size) >= archive.settings.block_rows * ROW_BYTES
    if is_full:
        _seal(state, section)
    return is_full


def _section_of(task: Task) -> int:
    if is_dead_letter(task):
        return DEAD
    expiry_ms = blocks.expiry_of(task)
    if expiry_ms == NEVER:
        return KEPT
    return section_of_retention(expiry_ms - blocks.finished_ms(task))


def _add(archive: Archive, section: int, task: Task, size: int) -> int:
    """Add *task* to the staged tasks of a section, and return the size of them all."""
    staged = archive.staged.get(section)
    if staged is None:
        staged = archive.staged[section] = Staged()
    staged.sort_keys.pop(task.id, None)  # A task that has ended again moves to the end.
    staged.sort_keys[task.id] = task.sort_key
    staged.size += max(size, ROW_BYTES)
    return staged.size


def _is_misplaced(state: State, section: int, task: Task) -> bool:
    """Whether a task has become kept since it was staged, or is no longer kept.

    The section `KEPT` is not evicted, and `read_only/symptoms.py` counts its failed children.
    """
    if state.protected.is_on:
        return (section == KEPT) != (task.run is not None and task.run.is_kept)
    is_counted = task.status is FAILED and state.machine_version >= SYMPTOMS_FROM
    return is_counted and (section == KEPT) != (_section_of(task) == KEPT)


def _has_unfinished_descendant(state: State, task: Task) -> bool:
    """A forced cancellation reaches such a task only through ancestors that are in memory."""
    parents = [task]
    while parents:
        parent = parents.pop()
        steps = steps_of(parent)
        if steps is None:
            continue
        discarded = family.discarded_children(state, parent)
        for task_id in [*discarded, *children_of(steps.by_name.values())]:
            child = state.task(task_id)
            if child is not None and child.number > parent.number:
                if not child.status.is_final:
                    return True
                parents.append(child)
    return False


def _fullest_section(state: State) -> int | None:
    """The section with most staged tasks, if they are worth a block."""
    archive = state.of(Archive)
    size, section = max([(0, 0), *[(staged.size, at) for at, staged in archive.staged.items()]])
    if size * SMALLEST_DIVISOR >= archive.settings.block_rows * ROW_BYTES:
        return section
    return DEAD if _evicts_dead_next(state) and DEAD in archive.staged else None


def _seal(state: State, section: int) -> None:
    """Make a block of the first staged tasks. Those that do not fit stay staged."""
    archive, tasks, rest = state.of(Archive), [], Staged()
    bytes_left = BLOCK_PARTS * archive.settings.block_rows * ROW_BYTES
    for task_id, sort_key in archive.staged.pop(section).sort_keys.items():
        task = state.task(task_id)
        if task is None or task.sort_key != sort_key or not task.status.is_final:
            continue  # It was removed or retried after it was staged.
        if _is_misplaced(state, section, task):
            _add(archive, _section_of(task), task, sizes.task_bytes(task))
            continue
        if bytes_left <= 0:
            archive.staged[section] = rest
            rest.sort_keys[task_id] = sort_key
            rest.size += max(sizes.task_bytes(task), ROW_BYTES)
            continue
        tasks.append(task)
        _note_last_run(state, task)
        transitions.leave_memory(state, task)
        _store_large_bodies(state, task)
        if state.machine_version >= BOUNDED_BLOCKS_FROM:
            bytes_left -= len(rows.pack(Packer(), task, rows.pack_spec(task.spec.plain)))
    if tasks:
        block = _block_of(state, section, tasks)
        summaries.add(state, block)
        _index(state, block, [task.id for task in tasks], terms.of_tasks(tasks))
        _spend(state, state.of(Archive).settings.block_rows * 3 // 4)
        _pause(state, block, tasks)


def _pause(state: State, block: Block, tasks: list[Task]) -> None:
    """On a full disk, pause after a block that is larger than its tasks were.

    The space of an evicted block is freed only after a snapshot. The extra bytes come from no
    submission, so nothing else limits how fast the disk fills.
    """
    if state.machine_version >= BOUNDED_BLOCKS_FROM and disk_quota.excess(state) > 0:
        growth = block.body.size - sum([sizes.task_bytes(task) for task in tasks])
        bytes_per_ms = max(1, min(state.disk.capacity, _PAUSE_BYTES_MAX) // _PAUSE_MS)
        if growth > 0:
            state.of(Archive).paused_until_ms = state.now.wall_ms + growth // bytes_per_ms


def _note_last_run(state: State, task: Task) -> None:
    name = task.spec.schedule
    if name is not None:
        schedule = state.of(Schedules).by_key.get(name)
        if schedule is not None and schedule.last_task_id == task.id:
            state.of(Archive).last_runs[name] = (task.id, task.status)


def _store_large_bodies(state: State, task: Task) -> None:
    """Move a large payload or result out of the row. Older rules kept these inline."""
    run = task.run
    if payloads.inline_size(task.payload) > payloads.INLINE_BYTES_MAX:
        task.payload = state.store(state.read(task.payload))
    if run is None or run.result is None:
        return
    if payloads.inline_size(run.result) > payloads.INLINE_BYTES_MAX:
        run.result = state.store(state.read(run.result))


def _block_of(state: State, section: int, tasks: list[Task]) -> Block:
    classes: dict[TaskClass, int] = {}
    for task in tasks:
        task_class = rows.class_of(task)
        classes[task_class] = classes.get(task_class, 0) + 1
    packed, created = blocks.write(tasks), [task.created.wall_ms for task in tasks]
    first, last = min(tasks, key=by_sort_key), max(tasks, key=by_sort_key)
    state.of(Archive).newest_block += 1
    return Block(
        number=state.of(Archive).newest_block,
        section=section,
        body=state.store_outside(packed.content),
        manifest=summaries.store_manifest(state, packed),
        sizes=dict(packed.sizes),
        count=len(tasks),
        classes=classes,
        created=(min(created), max(created)),
        finished=(blocks.finished_ms(first), blocks.finished_ms(last)),
        sort_keys=(first.sort_key, last.sort_key),
        pages=tuple(dict.fromkeys([task.number >> PAGE_BITS for task in tasks])),
        expires_ms=min([blocks.expiry_of(task) for task in tasks]),
    )


def _seal_keys(state: State) -> None:
    archive = state.of(Archive)
    state.open_tables()  # A snapshot has the blocks among their sections.
    keys = [state.of(Keys).pop_oldest() for _ in range(archive.settings.block_rows)]
    state.bytes_used -= sizes.KEY_BYTES * len(keys)
    archive.newest_block += 1
    body = state.store_outside(blocks.write_keys(keys))
    created = keys[0].created_ms, keys[-1].created_ms
    block = Block(
        archive.newest_block, KEYS, body,
        manifest=None, sizes={}, count=len(keys), classes={}, created=created,
    )  # fmt: skip
    summaries.add(state, block)
    _index(state, block, [terms.KEY_PREFIX + key.slot for key in keys], [])
    _spend(state, len(keys) // 4)


def _index(state: State, block: Block, names: list[str], search_terms: list[str]) -> None:
    archive = state.of(Archive)
    section = archive.sections[block.section]
    # An id from a clock that is ahead would make new ids look old, so it is indexed like others.
    now = terms.highest_id_at(calendar.date_ms(state, state.now.wall_ms))
    dated = [name for name in names if terms.is_dated(name)]
    past = [name for name in dated if name < now]
    others = [name for name in names if not (name < now and terms.is_dated(name))]
    archive.highest_dated_id = max([archive.highest_dated_id, *dated])
    section.dated_ids.highest = max([section.dated_ids.highest, *past])
    summaries.count_indexes(state, block.section, -1)
    for index, added in zip(section.indexes, (past, others, search_terms), strict=True):
        index.add(added, block.number, archive.settings.page_postings, state.store_outside)
    summaries.count_indexes(state, block.section, 1)


def _spend(state: State, units: int) -> None:
    """Charge the entry's budget of work. The callers' *units* are rough costs by row count."""
    state.units_left = max(state.units_left - units, 1)  # The timer takes the last unit itself.
