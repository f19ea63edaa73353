"""Checks what the disk quota accepts, refuses and evicts.

The checker measures the tasks by a full scan, and takes the members' quotas from the commands. The
*capacity* is what the smallest quota leaves for tasks, and *history* is what may be evicted.
Dead letters and kept tasks are neither that nor unfinished.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.events import Event
from quorate.base.values.step_values import FIFTH_REPLAY
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.codec import pack_command
from quorate.cluster.state_machine.archive.records import DEAD, KEPT, Archive
from quorate.cluster.state_machine.archive.rows import task_class
from quorate.cluster.state_machine.archiving.removals import RemoveArchived
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.memory.disk_quota import EVICTED
from quorate.cluster.state_machine.model import FINAL, PROCESSING
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.records import disk_use
from quorate.cluster.state_machine.records.sizes import task_bytes
from quorate.cluster.state_machine.records.tasks import Task, is_dead_letter
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Report, Submit
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.uploads.changes import AddChunk
from quorate.cluster.state_machine.uploads.records import Uploads
from quorate.cluster.state_machine.workflows.commands import AddSteps, Restart, Signal
from quorate.cluster.state_machine.workflows.records import Workflows

# Up to how many eighths of the capacity each command may fill with the data of unfinished tasks.
_EIGHTHS: dict[type, int] = {
    KeepLogs: 4, Fail: 4, Submit: 6, AddSteps: 7, Restart: 7, Signal: 7, Emit: 7, Report: 8,
    AddChunk: 6,
}  # fmt: skip
_SMALL_SIGNAL_BYTES = 1_024
_RECORD_BYTES_MAX = 10_000  # More than a task needs beside its data and its texts.
_CHARACTER_BYTES_MAX = 24  # With its share of a string's overhead, and in two snapshots.


class _TaskUsage(NamedTuple):
    queue: str
    size: int  # Of its stored bodies.
    memory: int
    has_ended: bool
    is_dead: bool
    is_kept: bool
    streams: tuple[tuple[int, int], ...]  # The lease token and the size of its output and logs.


class _Scan:
    """The tasks between two entries, and the disk space that they take."""

    def __init__(self, state: State) -> None:
        self.tasks = {task.id: _usage_of(task) for task in state.all_tasks()}
        self.ended = {key: task for key, task in self.tasks.items() if task.has_ended}
        # What is in memory counts twice, because the disk has it in two snapshots.
        self.used = 2 * state.bytes_used + sum(task.size for task in self.tasks.values())
        self.uploaded = sum(map(uploads.disk_bytes, state.of(Uploads)))
        self.used += self.uploaded
        self.other_history = 2 * state.bytes_ended  # All but the bodies of `ended`.
        for shared in state.of(Workflows).shared.values():
            size = disk_use.outcome_bytes(shared.outcome)
            self.used += size
            self.other_history += 0 if shared.unfinished else size
        for item in state.of(Store):
            size = payloads.stored_size(item.payload)
            self.used += size
            self.other_history += size if item.is_evictable else 0
        history = self.other_history + sum(task.size for task in self.ended.values())
        self.unended = self.used - history + state.of(Archive).key_bytes  # Cannot be evicted.
        self.used += state.of(Archive).task_bytes + state.of(Archive).key_bytes
        self.dead = self.kept = 0  # The space of the ended tasks that are never evicted.
        self._set_protected_aside(state)
        # How many characters a task may get from the options of its type.
        self.options = max((len(repr(options)) for options in state.of(OptionsByType)), default=0)
        self.undoing = {  # The workflows that may have to compensate.
            task.id
            for task in state.all_tasks()
            if task.run and task.run.steps and (task.run.steps.failed or task.run.cancel_requested)
        }
        self.resuming = {
            task.id
            for task in state.all_tasks()
            if task.run and task.run.steps and task.run.steps.resumable
        }
        self.notifying = {  # The running tasks with `notify`.
            task.id for task in state.all_tasks() if task.spec.notify and task.status is PROCESSING
        }
        self.obeying = {  # The running tasks whose workers begin no step if they are told so.
            task_id
            for worker in state.sessions.values()
            if worker.replay >= FIFTH_REPLAY
            for task_id in worker.leases.values()
        }
        self.suspects = {task.id for task in state.all_tasks() if task.run and task.run.is_suspect}

    def _set_protected_aside(self, state: State) -> None:
        self.dead, self.kept = _archived(state, DEAD), _archived(state, KEPT)
        for task_id, task in list(self.ended.items()):
            if task.is_dead or task.is_kept:
                del self.ended[task_id]
                self.other_history -= 2 * task.memory
                self.dead += task.is_dead * (task.size + 2 * task.memory)
                self.kept += task.is_kept * (task.size + 2 * task.memory)


def _archived(state: State, number: int) -> int:
    section = state.of(Archive).sections.get(number)
    if section is None:
        return 0
    blocks = sum(sum(block.sizes.values()) + 2 * block.memory for block in section.blocks)
    return blocks + sum(index.stored + 2 * index.memory for index in section.indexes)


class DiskPromises:
    """Compares the tasks before and after each entry. It does nothing without a quota."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._quotas: dict[str, int | None] = {}
        self._capacity = 0
        self._scan: _Scan | None = None
        # Whether the disk was nearly full since the last eviction. The leader decides earlier.
        self._was_full = False

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        before, capacity = self._scan, self._capacity
        for command, reply in replies:
            if isinstance(command, SetDiskQuota):
                self._quotas[command.node] = command.bytes_max
            elif isinstance(command, Complete) and _is_full(reply):
                yield "results are accepted on a full disk", reply.detail
            elif _saves_results(command, before) and _is_full(reply):
                yield "a full cluster accepts a step's result", reply.detail
        state = self._machine.state
        self._capacity = disk_use.capacity_of(min(filter(None, self._quotas.values()), default=0))
        after = self._scan = _Scan(state) if self._capacity else None
        yield from self._check_archive_evictions(replies)
        nearly_full = self._capacity // 8 * 7  # Above this, history must be evicted.
        if after is not None and after.used > nearly_full:
            self._was_full = True
        if before is None or after is None:
            return
        if state.disk.capacity != self._capacity:
            yield "the smallest disk quota applies", f"{state.disk.capacity} from {self._quotas}"
        due_ms = self._machine.next_deadline().cluster_ms
        is_idle = due_ms is None or due_ms > state.now.cluster_ms
        is_idle &= not state.of(Archive).tasks  # `Judge.unsettled` waits for the leader to evict.
        is_idle &= state.of(Maintenance).mode is None
        if after.ended and after.used > nearly_full and is_idle:
            yield "history makes room on the disk", f"{after.used} of {self._capacity} are used"
        # If a task ends within the entry, neither scan shows the state that the rules have seen.
        if not any(event.kind in FINAL for event in events):
            yield from _check_evictions(before, after, events)
            if len(replies) == 1:
                yield from _check_admission(before, after, capacity, *replies[0])
                yield from _check_notifying_starts(before, after, max(capacity, self._capacity))

    def _check_archive_evictions(self, replies: Replies) -> Iterator[Finding]:
        """Check each eviction against `_was_full`, and reset that."""
        for command, reply in replies:
            if not (isinstance(command, RemoveArchived) and command.why and reply.is_news):
                continue
            was_full, self._was_full = self._was_full, False
            gone = [task_class(*of[0]) for change in command.changes for of in change.removed or ()]
            if not was_full:
                yield "archived tasks are evicted only from a full disk", f"{gone}"
            elif any(of.is_dead for of in gone):
                yield "only history is evicted", f"{gone}"


def _check_admission(
    before: _Scan, after: _Scan, capacity: int, command: Any, reply: Any
) -> Iterator[Finding]:
    """Check that an entry's only command was refused only if needed, and took only free space."""
    lets_end = isinstance(command, Signal) and len(command.payload) <= _SMALL_SIGNAL_BYTES
    lets_end |= isinstance(command, AddSteps | Restart) and command.task_id in before.obeying
    if type(command) not in _EIGHTHS or lets_end:
        return
    may_undo = isinstance(command, AddSteps) and command.task_id in before.undoing
    taken = before.unended
    taken += before.dead + before.kept if isinstance(command, Submit | AddChunk) else 0
    left = max(0, capacity // 8 * (8 if may_undo else _EIGHTHS[type(command)]) - taken)
    if isinstance(command, AddSteps):
        yield from _check_steps(before, after, capacity - before.unended - before.kept, command)
        if _is_full(reply) and _has_space_for_steps(before, capacity, left, command):
            yield "dead letters hold up no steps", reply.detail
    if isinstance(command, Submit) and _is_full(reply) and before.used <= capacity:
        need = sum(len(new.payload) + _RECORD_BYTES_MAX for new in command.tasks)
        texts = sum(len(repr((new.spec, new.extras))) + before.options for new in command.tasks)
        need += _CHARACTER_BYTES_MAX * texts
        if need <= left:
            yield "history goes before a submission is refused", reply.detail
    if (grown := _growth(before, after, command)) > left:
        yield f"the disk quota limits {command.op}", f"{grown} bytes were added, {left} were left"


def _check_steps(before: _Scan, after: _Scan, left: int, command: AddSteps) -> Iterator[Finding]:
    added = ({new.id for new in command.tasks} & after.tasks.keys()) - before.tasks.keys()
    if added and before.kept and left < 0:
        yield "kept children limit new ones", f"{min(added)} is {-left} bytes beyond the quota"


def _has_space_for_steps(before: _Scan, capacity: int, left: int, command: AddSteps) -> bool:
    """Whether the steps certainly fit. Children that are resumed may need any amount."""
    if before.used - before.dead - before.kept > capacity or command.task_id in before.resuming:
        return False
    if command.tasks and before.unended + before.kept > capacity:
        return False
    need = len(pack_command(command)) + _RECORD_BYTES_MAX * len(command.steps)
    return need + _CHARACTER_BYTES_MAX * before.options * len(command.tasks) <= left


def _check_notifying_starts(before: _Scan, after: _Scan, capacity: int) -> Iterator[Finding]:
    started = after.notifying - before.notifying - after.suspects
    running = len(started | (before.notifying & after.notifying))
    need = min(before.unended, after.unended) + running * notification_space.DISK_BYTES
    if started and running > 1 and need > capacity // 16 * notification_space.SIXTEENTHS:
        yield (
            "a task starts only if its notification has room",
            f"{need} of {capacity}: {min(started)}",
        )


def _growth(before: _Scan, after: _Scan, command: Any) -> int:
    """A lower bound of the space that *command* has taken."""
    if isinstance(command, Submit):
        added = {new.id: new for new in command.tasks if new.id not in before.tasks}.values()
        return sum(payloads.new_stored_size(new.payload) for new in added if new.id in after.tasks)
    if isinstance(command, AddChunk):
        return 0 if command.result_of else after.uploaded - before.uploaded
    old, new = before.tasks.get(command.task_id), after.tasks.get(command.task_id)
    if old is None or new is None:
        return 0
    if isinstance(command, Emit | KeepLogs):
        pairs = zip(old.streams, new.streams, strict=True)
        return sum(
            size - old_size
            for (old_token, old_size), (token, size) in pairs
            if old_token in (0, token)
        )
    # These may replace small values, which were in memory and so in two snapshots.
    freed = 2 * old.memory if isinstance(command, Report | Restart | Fail) else 0
    return new.size - old.size - freed


def _check_evictions(before: _Scan, after: _Scan, events: Sequence[Event]) -> Iterator[Finding]:
    for event in events:
        if event.kind != "removed" or event.error != EVICTED:
            continue
        gone = before.ended.get(event.task_id or "")
        if gone is None and event.status in FINAL and event.task_id not in before.tasks:
            continue  # It was archived.
        if gone is None:
            if not _is_released(before, event):
                yield "only history is evicted", f"{event.task_id}"
            continue
        queue_bytes, kept = _by_queue(before, gone)[gone.queue], _by_queue(after, gone)
        if max(kept.values(), default=0) > queue_bytes + before.other_history:
            yield "the queue that uses most loses its history first", f"{gone}, not of {kept}"


def _is_released(before: _Scan, event: Event) -> bool:
    """Whether the entry may have released the task first. `dead_letters/` judges such tasks."""
    task = before.tasks.get(event.task_id or "")
    return task is not None and task.is_kept


def _by_queue(scan: _Scan, like: _TaskUsage) -> Counter[str]:
    sizes: Counter[str] = Counter()
    for task in scan.ended.values():
        if task.is_dead == like.is_dead:
            sizes[task.queue] += task.size
    return sizes


def _usage_of(task: Task) -> _TaskUsage:
    streams = (task.run.output, task.run.logs) if task.run else (None, None)
    return _TaskUsage(
        queue=task.spec.queue,
        size=disk_use.task_bytes(task),
        memory=task_bytes(task),
        has_ended=task.status.is_final,
        is_dead=is_dead_letter(task),
        is_kept=task.status.is_final and task.run is not None and task.run.is_kept,
        streams=tuple((0, 0) if log is None else (log.lease_token, log.size) for log in streams),
    )


def _saves_results(command: Any, before: _Scan | None) -> bool:
    is_plain = isinstance(command, AddSteps) and not command.tasks
    return is_plain and before is not None and command.task_id in before.obeying


def _is_full(reply: Any) -> bool:
    return isinstance(reply, Refused) and reply.refusal is Refusal.CLUSTER_FULL
