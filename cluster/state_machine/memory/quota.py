"""The quotas of tasks: what is refused and what is evicted when memory or disk is used up.

Tasks that have not ended may use six eighths of `memory_bytes_max`; beyond that, submissions are
refused. When total use exceeds seven eighths, ended tasks are evicted, starting with those that
ended first. The eighth between these two thresholds is therefore available for recently ended tasks
and their results. The last eighth is headroom for data that is never refused: leases, results,
errors and workers. `workflows/steps/headroom.py` lets workflows use it to get to their end.

Dead letters and the tasks that are kept for them are *protected* (`records/protected.py`). They are
never evicted, and count with the unfinished tasks towards the six eighths. They hold up no work
that has begun, because only that work's end can free their space after a resume.

The same holds for the disk (`disk_quota.py`). *stored* is always the size of new stored bodies.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values import payloads
from quorate.base.values.new_task import NewTask, TaskSpec
from quorate.base.values.rule_versions import (
    BOUNDED_BLOCKS_FROM,
    HEADROOM_FROM,
    KEY_RETENTION_FROM,
)
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.unique.records import UniqueTasks

_PARTS: Final = disk_quota.PARTS  # `memory_bytes_max` is divided into this many parts.
_PARTS_UNENDED: Final = 6  # Unfinished tasks may use this many parts.
# If unfinished tasks use more parts than this, the exceptions of further failed attempts are not
# stored.
_PARTS_DETAILED: Final = 4
_PARTS_KEPT: Final = disk_quota.PARTS_KEPT
# A refusal names keys or protected tasks if they take more than 1/_NAMED_PARTS of what it counts.
_NAMED_PARTS: Final = 4
# A resume may take unfinished tasks to this many 32nds. That is more than submissions may, so a
# full cluster can be repaired, and leaves space for notifications and steps.
_RESUME_32NDS: Final = 25
EVICTED: Final = "evicted"  # The reason in the event of a task that is evicted to free memory.


def claim(
    state: State,
    tasks: list[NewTask],
    *,
    keys: int,
    later: int = 0,
    stored: int = 0,
    is_of_step: bool = False,
) -> Refused | None:
    """Reserve memory for new tasks and their idempotency keys, or return a refusal.

    *keys* is the number of new keys. The records that tasks share (`TaskSpec` and `EntryStamp`) are
    not reserved. The function `share` accounts for them later. *later* more bytes must be free,
    but are not reserved either, and so must the memory of new specs with `meta`. The disk needs
    space for *stored* more bytes. A task that *is_of_step* may use the whole quota.
    """
    need = sizes.KEY_BYTES * keys
    with_meta: dict[TaskSpec, None] = {}
    for new in tasks:
        need += sizes.new_task_bytes(new, state.machine_version)
        if len(new.payload) > payloads.INLINE_BYTES_MAX:
            stored += len(new.payload)
        if new.spec.meta:
            with_meta[new.spec] = None
    if with_meta and state.machine_version >= BOUNDED_BLOCKS_FROM:
        # A small request can make many specs, each with all the metadata of its type.
        later += sum([sizes.spec_bytes(spec) for spec in with_meta if not state.specs.find(spec)])
    # The run of a schedule may be the one that deletes dead letters.
    schedule = tasks[0].spec.schedule if tasks and state.machine_version >= HEADROOM_FROM else None
    is_only_run = schedule is not None and not state.of(Schedules).has_runs(schedule)
    refused = claim_bytes(
        state,
        need + later,
        what="tasks to come need",
        cause=("no_memory_for_tasks",),
        stored=stored,
        parts=_PARTS if is_of_step else (_PARTS_KEPT if is_only_run else _PARTS_UNENDED),
    )
    if refused is None:
        state.bytes_used -= later  # `claim_bytes` has reserved these too.
    return refused


def claim_bytes(
    state: State,
    need: int,
    *,
    what: str,
    cause: tuple[str, ...],
    stored: int = 0,
    parts: int = _PARTS_UNENDED,
) -> Refused | None:
    """Reserve *need* bytes for new tasks or their data, or return a refusal.

    *what* is the beginning of the refusal's message, and *cause* that of `Refused.cause`.
    *stored* bytes must fit on the disk, but are not reserved.
    """
    bytes_max, protected = state.memory_bytes_max, state.protected
    taken = state.bytes_used - state.bytes_ended + protected.memory
    left = min(bytes_max // _PARTS * parts - taken, bytes_max - state.bytes_used)
    if need > left and need > 0:
        advice = _protected_advice(protected.dead.memory, protected.kept.memory, taken)
        return _refusal(state, need, left, what, advice or _advice(state), cause)
    on_disk = disk_quota.need_of(need, stored)
    if on_disk > 0 and state.disk.quotas:
        left = disk_quota.left(state, parts) - disk_quota.protected(state)
        if on_disk > left:
            return disk_quota.refusal(state, on_disk, left, what, _disk_advice(state))
    state.bytes_used += need
    return None


def claim_setting(state: State, need: int, *, what: str, cause: tuple[str, ...]) -> Refused | None:
    """Like `claim_bytes`, for a record that a deployment needs. Protected tasks do not count."""
    left = _left(state, _PARTS_UNENDED, state.protected.memory)
    if need > left and need > 0:
        return _refusal(state, need, left, what, _advice(state), cause)
    refused = disk_quota.refuse(state, need, 0, _PARTS_UNENDED, what, disk_quota.protected(state))
    if refused is None:
        state.bytes_used += need
    return refused


def _refusal(
    state: State, need: int, left: int, what: str, advice: str, cause: tuple[str, ...]
) -> Refused:
    bytes_max = state.memory_bytes_max
    return Refused(
        Refusal.CLUSTER_FULL,
        f"{what} {need:,} bytes, and {max(0, left):,} are left of the {bytes_max:,} that "
        f"all tasks may take (memory_bytes_max): {advice}",
        (*cause, need, max(0, left), bytes_max),
    )


def _disk_advice(state: State) -> str:
    dead = disk_quota.need_of(state.protected.dead.memory, state.protected.dead.stored)
    protected = disk_quota.protected(state)
    advice = _protected_advice(dead, protected - dead, disk_quota.unended(state) + protected)
    return advice or disk_quota.TRY_AGAIN


def _protected_advice(dead: int, kept: int, taken: int) -> str | None:
    """What to do if dead letters and kept tasks take much of the *taken* bytes."""
    if (dead + kept) * _NAMED_PARTS <= taken:
        return None
    children = f"the ended children of uncompleted workflows take {kept:,} bytes"
    if not dead:
        return f"{children}; try again when those have ended, or give the children a retention"
    return (
        f"dead letters take {dead:,} bytes{', and ' + children if kept else ''}; resume them with "
        "`quorate resume --all`, or delete them with `quorate delete --status failed`"
    )


def _advice(state: State) -> str:
    """What to do when the memory is full. Keys are named if they take much of it."""
    unended = state.bytes_used - state.bytes_ended
    keys, periods = len(state.of(Keys)), len(state.of(UniqueTasks))
    size = sizes.KEY_BYTES * max(keys, periods)
    if state.machine_version < KEY_RETENTION_FROM or size * _NAMED_PARTS <= unended:
        return "try again when some have ended"
    if keys >= periods:
        what, remedy = f"{keys:,} idempotency keys", shorter_retention(state)
    else:
        what, remedy = f"the periods of {periods:,} unique tasks", "use shorter periods"
    return f"{what} take {size:,} bytes; try again when some have expired, or {remedy}"


def shorter_retention(state: State) -> str:
    """The advice for a cluster that has too many idempotency keys."""
    seconds = state.of(Keys).retention_ms // 1_000
    return f"keep keys for less than {seconds:,} s (--idempotency-seconds)"


def unended_bytes_max(bytes_max: int) -> int:
    """How much of the memory or the disk space for tasks the unfinished ones may use."""
    return bytes_max // _PARTS * _PARTS_UNENDED


def is_left(state: State, size: int) -> bool:
    """Whether existing data may grow by *size* bytes."""
    return state.bytes_used + size <= state.memory_bytes_max


def is_left_for_details(state: State, size: int, stored: int) -> bool:
    """Whether a task may grow by *size* bytes for optional data, such as exceptions.

    The limit is lower than for other data, so that many failing tasks do not use up the memory for
    submissions.
    """
    fits_disk = disk_quota.need_of(size, stored) <= disk_quota.left(state, _PARTS_DETAILED)
    return fits_disk and size <= _left(state, _PARTS_DETAILED)


def left_for_details(state: State) -> int:
    """By how many bytes optional data may grow. It is negative if there is too much already."""
    return min(_left(state, _PARTS_DETAILED), disk_quota.left(state, _PARTS_DETAILED))


def left_for_output(state: State) -> int:
    """By how many bytes the output of tasks may grow. It leaves the headroom free."""
    return min(_left(state, _PARTS_KEPT), disk_quota.left(state, _PARTS_KEPT))


def is_left_for_copy(state: State, size: int) -> bool:
    """Whether a step may keep *size* bytes of an ended task, which could otherwise be evicted."""
    return state.bytes_used - state.bytes_ended + size <= state.memory_bytes_max


def refuse_progress(state: State, need: int, stored: int) -> Refused | None:
    """A refusal unless the disk has space for a progress report."""
    return disk_quota.refuse(state, need, stored, _PARTS, "the progress needs")


def refuse_steps(
    state: State, need: int, stored: int, what: str, disk_parts: int = _PARTS_KEPT
) -> Refused | None:
    """A refusal unless *need* bytes are left for steps and children. Nothing is reserved.

    They may use more than submissions, so that started work can end when the cluster is full.
    """
    left = max(0, _left(state, _PARTS_KEPT, state.protected.memory))
    if need <= left:
        return disk_quota.refuse(state, need, stored, disk_parts, what, disk_quota.protected(state))
    return Refused(
        Refusal.CLUSTER_FULL,
        f"{what} {need:,} bytes, and {left:,} are left of the {state.memory_bytes_max:,} that "
        "all tasks may take (memory_bytes_max): try again when some have ended",
    )


def refuse_children(state: State) -> Refused | None:
    """A refusal of new children if the kept ones have taken all the space.

    Nothing else limits the children of running workflows, because they are protected once they end.
    """
    kept = state.protected.kept
    if not kept.memory:
        return None
    if state.bytes_used - state.bytes_ended + kept.memory > state.memory_bytes_max:
        size, setting = kept.memory, "memory_bytes_max"
    else:
        size, setting = disk_quota.need_of(kept.memory, kept.stored), "disk_bytes_max"
        if disk_quota.unended(state) + size <= state.disk.capacity:
            return None
    return Refused(
        Refusal.CLUSTER_FULL,
        f"no space is left for new children ({setting}): the ended children of uncompleted "
        f"workflows take {size:,} bytes; delete some of them, or raise the quota",
    )


def has_space_to_resume(state: State) -> bool:
    """Whether a further ended task may become unfinished, however large it is."""
    return (
        state.bytes_used - state.bytes_ended <= state.memory_bytes_max // 32 * _RESUME_32NDS
        and disk_quota.unended(state) <= state.disk.capacity // 32 * _RESUME_32NDS
    )


def is_half_protected(state: State) -> bool:
    """Whether protected tasks take over half of the memory or disk that submissions may fill."""
    if 2 * state.protected.memory > unended_bytes_max(state.memory_bytes_max):
        return True
    return 2 * disk_quota.protected(state) > unended_bytes_max(state.disk.capacity)


def is_disk_tight(state: State) -> bool:
    """Whether less than one part of the disk is left for submissions."""
    return disk_quota.left(state, _PARTS_UNENDED - 1) < disk_quota.protected(state)


def _left(state: State, parts_unended: int, ignored: int = 0) -> int:
    """Like `disk_quota.left`, for the memory."""
    bytes_max = state.memory_bytes_max
    within = bytes_max // _PARTS * parts_unended - (state.bytes_used - state.bytes_ended)
    return min(within, bytes_max - state.bytes_used + ignored)


def is_memory_short(state: State) -> bool:
    """Whether ended tasks must be evicted to free memory."""
    return state.bytes_used > state.memory_bytes_max // _PARTS * _PARTS_KEPT


def is_disk_short(state: State) -> bool:
    """Whether ended tasks must be evicted to free disk space."""
    return disk_quota.excess(state) > 0


def is_archive_too_large(state: State) -> bool:
    """Whether the archive's summaries leave less than half a part for recently ended tasks."""
    half = state.memory_bytes_max // _PARTS // 2
    summaries = state.of(Archive).task_memory - state.protected.archived.memory
    if summaries <= half:
        return False
    taken = state.bytes_used - state.bytes_ended + state.protected.memory
    return taken + summaries > half * (2 * _PARTS_KEPT - 1)


def next_evicted(state: State) -> Task | None:
    """The next task to evict, or None if memory and disk are within the eviction threshold."""
    if is_memory_short(state):
        # While the quota itself holds, wait for the leader to evict blocks of the archive instead.
        return None if is_archive_too_large(state) and is_left(state, 0) else _oldest(state)
    if not is_disk_short(state) or disk_quota.evicted_archive(state) is not None:
        return None
    oldest = _oldest(state)
    return None if oldest is None else disk_quota.next_evicted(state, oldest)


def _oldest(state: State) -> Task | None:
    """The unprotected task that ended first. Earlier rules take dead letters after all others."""
    first = state.tables.ended.first
    return first if first is not None or state.protected.is_on else state.tables.dead.first()


def share(state: State, plain: TaskSpec, count: int) -> SharedSpec:
    """Return the `SharedSpec` for *count* new tasks.

    If these are the first tasks to use this record or the current `EntryStamp`, add the size of
    that record to `bytes_used`.
    """
    spec = _use_spec(state, plain, count)
    now = state.now
    if not now.tasks:
        state.bytes_used += sizes.STAMP_BYTES
    now.tasks += count
    return spec


def change_spec(state: State, task: Task, plain: TaskSpec) -> None:
    """Give a task another spec with the same queue and type.

    The task must not be pending. If it is running, the limits must be the same too.
    """
    _leave_spec(state, task.spec)
    task.spec = _use_spec(state, plain, 1)


def _use_spec(state: State, plain: TaskSpec, count: int) -> SharedSpec:
    spec = state.specs.find(plain) or state.open_spec(plain)
    if not spec.tasks:
        state.bytes_used += sizes.spec_bytes(plain)
    spec.tasks += count
    return spec


def _leave_spec(state: State, spec: SharedSpec) -> None:
    spec.tasks -= 1
    if not spec.tasks:
        state.specs.remove(spec)
        state.bytes_used -= sizes.spec_bytes(spec.plain)


def count_in(state: State, task: Task) -> None:
    """Add the memory of an ended task that is about to use its shared records again."""
    size = sizes.task_bytes(task)
    state.count_ended(task, size)
    size += 0 if task.spec.tasks else sizes.spec_bytes(task.spec.plain)
    state.bytes_used += size + (0 if task.created.tasks else sizes.STAMP_BYTES)


def count_out(state: State, task: Task) -> None:
    """Subtract a removed task from `bytes_used`, with any shared records that only it used."""
    state.disk.count_task(task, -1)
    size = sizes.task_bytes(task)
    if task.status.is_final:
        state.count_ended(task, -size)
    _leave_spec(state, task.spec)
    task.created.tasks -= 1
    if not task.created.tasks:
        size += sizes.STAMP_BYTES
    state.bytes_used -= size
